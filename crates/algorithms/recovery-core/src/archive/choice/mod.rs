//! Chooses the timeline or backup that a restore takes.
//!
//! Invariants:
//! - `OwnAncestry`: a cluster that archives to the destination restores from its own timeline, or from what that shares with its parents.
//! - `DataStaysOwn`: a cluster that holds data gets only its own ancestry, or what was written from its members' disks.
//! - `OneHistory`: any other cluster gets the one history that fits. If several do, none is chosen.
//! - `NoEmptySuccessor`: a cluster that is started with the flags of a lost one is empty at first. Nothing is taken from a cluster that
//!   is empty while an earlier one is not, or that has less than half of its predecessor's keys.

mod holdings;
#[cfg(test)]
mod tests;

use types::{assert_invariant, planted};

pub use self::holdings::{Backup, Contents, Holding, Holdings};
use super::{Bugs, Parent, When, WriterId};

/// Between the machine that restores and those that took the backups.
const CLOCK_SKEW_MAX_MS: i64 = 10 * 60 * 1000;

/// The timeline of the cluster that is restored into.
#[derive(Clone, Debug)]
pub struct Own {
    /// Its name.
    pub timeline: String,
    /// As [`Home::writers`](super::Home::writers). Empty if the cluster does not record them.
    pub writers: Vec<WriterId>,
    /// Whether this is known to be the destination that the cluster archives to.
    pub is_here: bool,
}

/// The running cluster that is restored into.
#[derive(Clone, Debug)]
pub struct Target {
    /// `None` if it has no timeline.
    pub own: Option<Own>,
    /// As [`Index::disks`](super::Index::disks).
    pub disks: Vec<String>,
    /// False only if the cluster is known to be empty.
    pub may_hold_data: bool,
}

/// What is known about the wanted history.
#[derive(Clone, Debug, Default)]
pub enum Preference {
    /// Nothing.
    #[default]
    Unique,
    /// It is that of this cluster.
    Target(Target),
    /// The operator wants whichever was written last.
    Latest,
}

/// The history to restore.
#[derive(Clone, Copy, Debug)]
pub struct Choice<'a> {
    /// Where it is.
    pub holding: &'a Holding,
    /// The timeline's later moments belong to another history.
    pub until_ms: i64,
}

/// Why nothing is chosen.
#[derive(Clone, Debug)]
pub enum ChoiceError<'a> {
    /// The destination has no moment at all.
    Nothing,
    /// No timeline has the event.
    NoSuchEvent,
    /// The time is before this backup, which is the oldest.
    BeforeOldest(&'a Holding),
    /// All of these fit, and none has taken the place of another.
    Ambiguous(Vec<&'a Holding>),
    /// Only these fit, and they are not known to be the cluster's own history.
    NotOwn(Vec<&'a Holding>),
    /// The choice would be a cluster that has less than half of the keys of an earlier one.
    Shrunk {
        /// What would be chosen.
        chosen: &'a Holding,
        /// The earlier cluster's last holding.
        predecessor: &'a Holding,
    },
}

type Chosen<'a> = Result<Choice<'a>, ChoiceError<'a>>;

impl Holdings {
    /// The history that has the wanted moment. If none has, it may be one whose window explains why.
    ///
    /// # Errors
    /// There is none, or the choice is not safe to make.
    pub fn choose(&self, when: &When, preference: &Preference, bugs: Bugs) -> Chosen<'_> {
        let takes_latest = matches!(preference, Preference::Latest);
        planted!(LastUploaderWins in bugs => let takes_latest = true);
        planted!(IgnoresNewForks in bugs => if matches!(preference, Preference::Unique) {
            let restorable = self.all().iter().filter(|it| it.start_ms().is_some());
            return self.choose_among(restorable.collect(), when, false);
        });
        let any = || self.choose_among(self.all().iter().collect(), when, takes_latest);
        let (Preference::Target(target), false) = (preference, takes_latest) else { return any() };
        let line = target.own.as_ref().map(|own| self.line_of(own)).unwrap_or_default();
        let is_new = !target.may_hold_data;
        planted!(IgnoresOwnData in bugs => let is_new = true);
        let allowed = if is_new { self.all().iter().collect() } else { self.written_from(&target.disks) };
        let choice = match (&target.own, &line[..]) {
            (Some(own), []) if own.is_here => Err(ChoiceError::NotOwn(vec![any()?.holding])),
            (None, _) | (_, []) => match self.choose_among(allowed.clone(), when, false) {
                Err(ChoiceError::Nothing) => Err(ChoiceError::NotOwn(vec![any()?.holding])),
                chosen => chosen,
            },
            (_, [only]) if is_new && only.holding.awaits_restore() => {
                // The cluster itself has said that it is empty, so its uncounted entries hold no keys.
                let is_in_doubt = only.holding.was_empty_successor && !only.holding.is_empty_successor;
                let others = self.all().iter().filter(|it| !(is_in_doubt && std::ptr::eq(*it, only.holding)));
                self.choose_among(others.collect(), when, false)
            }
            (Some(own), line) => self.choose_own(when, own, line, &allowed),
        }?;
        let is_own = choice.holding.is_among(&allowed)
            || line.iter().any(|it| std::ptr::eq(it.holding, choice.holding));
        assert_invariant!(is_own, DataStaysOwn, "{} is another cluster's", choice.holding.name);
        Ok(choice)
    }

    /// If the backup `chosen` is dated in the future, its clock was wrong, and the last backup that is not may be the newer one.
    pub fn rival_by_clock(&self, chosen: &Holding, now_ms: i64) -> Option<&Holding> {
        let is_ahead = |holding: &Holding| holding.end_ms() > now_ms + CLOCK_SKEW_MAX_MS;
        let rival = self
            .all()
            .iter()
            .rfind(|it| it.start_ms().is_some() && it.cluster == chosen.cluster && !is_ahead(it));
        rival.filter(|_| chosen.head().is_none() && is_ahead(chosen))
    }

    /// The other histories that compete with the timeline `name`, if that were the one to restore.
    pub fn rivals_of(&self, name: &str) -> Vec<&Holding> {
        let restorable: Vec<_> =
            self.all().iter().filter(|it| it.start_ms().is_some() && !it.is_empty_successor).collect();
        let mut rivals = current(&restorable);
        rivals.retain(|rival| rival.name != name && restorable.iter().any(|own| own.name == name));
        rivals
    }

    /// The cluster's timeline and its ancestors, newest first. Empty if it has none here.
    fn line_of(&self, own: &Own) -> Vec<Choice<'_>> {
        let shared = self.all().iter().filter(|holding| holding.name == own.timeline).filter_map(|holding| {
            let head = holding.head()?;
            let is_own = own.writers.is_empty() || own.writers.contains(&head.writer);
            let until_ms = if is_own { i64::MAX } else { head.shared_until(&own.writers)? };
            Some(Choice { holding, until_ms })
        });
        let first =
            shared.max_by_key(|choice| (choice.until_ms, choice.holding.head().map(|head| &head.writer)));
        let parent = |child: &Choice<'_>| {
            let Parent { name, writer, until_ms } = child.holding.origin()?.parent.as_ref()?;
            let heads = self.all().iter().filter(|holding| holding.name == *name).filter_map(|holding| {
                let shared_ms = holding.head()?.shared_until(writer.as_slice());
                Some(Choice { holding, until_ms: shared_ms.min(*until_ms).unwrap_or(i64::MIN) })
            });
            heads.max_by_key(|choice| choice.until_ms)
        };
        // A destination is not trusted, so its links may form a circle.
        std::iter::successors(first, parent).take(self.all().len()).collect()
    }

    /// For a time before its `line`, the cluster may get one of the `allowed` holdings.
    fn choose_own<'a>(
        &'a self,
        when: &When,
        own: &Own,
        line: &[Choice<'a>],
        allowed: &[&Holding],
    ) -> Chosen<'a> {
        let (first, root) = (line[0], line[line.len() - 1].holding);
        assert_invariant!(
            first.holding.name == own.timeline,
            OwnAncestry,
            "{} is not its own",
            first.holding.name
        );
        // A cluster without a parent follows whatever had ended before it began.
        let has_parent = root.origin().is_some_and(|origin| origin.parent.is_some());
        let mut earlier: Vec<_> =
            self.all().iter().filter(|it| !has_parent && it.is_followed_by(root)).collect();
        if *when == When::Newest {
            if first.until_ms != i64::MAX {
                return Err(ChoiceError::NotOwn(vec![first.holding]));
            }
            return check_size(first.holding, if line.len() == 1 { &earlier } else { &[] }).map(|_| first);
        }
        match &best_fits(line.to_vec(), when)[..] {
            [] => {}
            [only] => return Ok(*only),
            several => return Err(ChoiceError::Ambiguous(several.iter().map(|it| it.holding).collect())),
        }
        if matches!(when, When::At(label) if label.wall_ms > first.holding.end_ms())
            && first.until_ms == i64::MAX
        {
            return Ok(first);
        }
        let others: Vec<_> =
            best_fits(self.all().iter().map(whole).collect(), when).iter().map(|it| it.holding).collect();
        earlier.retain(|holding| holding.is_among(allowed));
        if !others.is_empty() && !others.iter().any(|holding| holding.is_among(&earlier)) {
            return Err(ChoiceError::NotOwn(others));
        }
        match (self.choose_among(earlier, when, false), when) {
            (Err(ChoiceError::Nothing), When::At(_)) => Ok(first),
            (chosen, _) => chosen,
        }
    }

    fn choose_among<'a>(
        &'a self,
        mut candidates: Vec<&'a Holding>,
        when: &When,
        takes_latest: bool,
    ) -> Chosen<'a> {
        let is_event = matches!(when, When::Before(_));
        let all = candidates.clone();
        candidates.retain(|it| it.start_ms().is_some() && (is_event || !it.is_empty_successor));
        let fitting = best_fits(candidates.iter().copied().map(whole).collect(), when);
        let mut fitting: Vec<_> = fitting.iter().map(|choice| choice.holding).collect();
        if fitting.is_empty() {
            fitting = nearest(&candidates, when)?;
        }
        let newest = match &current(&fitting)[..] {
            [only] => *only,
            [.., last] if takes_latest => *last,
            [] => return Err(ChoiceError::Ambiguous(fitting)),
            several => return Err(ChoiceError::Ambiguous(several.to_vec())),
        };
        if let Some(rival) = all.into_iter().find(|it| it.contests(newest, when)).filter(|_| !takes_latest) {
            return Err(ChoiceError::Ambiguous(vec![rival, newest]));
        }
        let is_same_and_complete = |it: &&&Holding| it.cluster == newest.cluster && it.is_complete();
        let chosen = if newest.is_complete() {
            newest
        } else {
            *fitting.iter().rfind(is_same_and_complete).unwrap_or(&newest)
        };
        let is_only = takes_latest
            || fitting.iter().all(|it| {
                std::ptr::eq(*it, newest) || fitting.iter().any(|later| it.is_superseded_by(later))
            });
        assert_invariant!(is_only, OneHistory, "{} is not the only history that fits", newest.name);
        if let When::At(label) = when {
            candidates.retain(|holding| holding.start_ms() <= Some(label.wall_ms));
        }
        candidates.retain(|holding| !is_event && holding.is_superseded_by(newest));
        check_size(chosen, &candidates)
    }
}

fn whole(holding: &Holding) -> Choice<'_> {
    Choice { holding, until_ms: i64::MAX }
}

/// The timelines that have the event or the time. One that has only a gap there counts if no other has a cut.
fn best_fits<'a>(mut choices: Vec<Choice<'a>>, when: &When) -> Vec<Choice<'a>> {
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    enum Fit {
        Gap,
        Exact,
    }
    let fit = |Choice { holding, until_ms }: &Choice<'_>| {
        let index = holding.index()?;
        match when {
            When::Newest => None,
            When::Before(id) => index
                .events
                .iter()
                .find(|it| it.event.id == *id && it.before_ms < *until_ms)
                .map(|_| Fit::Exact),
            When::At(label) => {
                let readings = index.readings(label.wall_ms).into_iter().filter(|it| it.time_ms <= *until_ms);
                readings.map(|reading| if reading.gap.is_some() { Fit::Gap } else { Fit::Exact }).max()
            }
        }
    };
    let best = choices.iter().filter_map(fit).max();
    choices.retain(|choice| best.is_some() && fit(choice) == best);
    choices
}

/// No timeline has the moment. So it is the last backup before it, or else a timeline explains what its window is.
fn nearest<'a>(candidates: &[&'a Holding], when: &When) -> Result<Vec<&'a Holding>, ChoiceError<'a>> {
    let wall_ms = match when {
        When::Newest => i64::MAX,
        When::At(label) => label.wall_ms,
        When::Before(_) => return Err(ChoiceError::NoSuchEvent),
    };
    let earlier: Vec<_> = candidates.iter().copied().filter(|it| it.start_ms() <= Some(wall_ms)).collect();
    match candidates.iter().copied().min_by_key(|holding| holding.start_ms()) {
        None => Err(ChoiceError::Nothing),
        Some(_) if !earlier.is_empty() => Ok(earlier),
        Some(oldest) if oldest.head().is_none() => Err(ChoiceError::BeforeOldest(oldest)),
        Some(oldest) => Ok(vec![oldest]),
    }
}

/// Those whose place no other has taken.
fn current<'a>(holdings: &[&'a Holding]) -> Vec<&'a Holding> {
    holdings.iter().copied().filter(|it| !holdings.iter().any(|later| it.is_superseded_by(later))).collect()
}

/// Checks `NoEmptySuccessor` against the holdings that `chosen` supersedes.
fn check_size<'a>(chosen: &'a Holding, earlier: &[&'a Holding]) -> Chosen<'a> {
    let is_predecessor =
        |it: &&&Holding| it.cluster != chosen.cluster && it.start_ms().is_some() && !it.was_empty_successor;
    match earlier.iter().rfind(is_predecessor) {
        Some(predecessor)
            if chosen
                .keys()
                .zip(predecessor.keys())
                .is_some_and(|(now, before)| now < before.div_ceil(2)) =>
        {
            Err(ChoiceError::Shrunk { chosen, predecessor })
        }
        _ => Ok(whole(chosen)),
    }
}
