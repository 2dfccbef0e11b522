//! Restores at random, and compares each result with what its cluster has really done.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use recovery_core::archive::{
    Ancestry, Cause, Choice, ChoiceError, FileName, Holdings, Index, Label, Moment, Origin, Piece,
    Preference, Reader, Refusal, Route, When,
};
use sim_kernel::Violation;
use sim_kernel::random::millis_between;
use types::{NodeId, Time};

use super::cluster::{Cluster, States, Taken};
use super::excuse::Excuse;
use super::moments::{is_in_ancestry, is_last_cut};
use super::operator::Action;
use super::store::{Object, Store, Timeline};
use super::succession::Succession;
use super::{Archive, Env, PRODUCTION, STORE, Timer};

const OWN_HISTORY: &str = "RestoreIsOwnHistory";
const CAUSE: &str = "RefusalHasACause";
pub(super) const INTERVAL: &str = "IntervalIsKept";
const KNOWN_DESTINATION: &str = "DestinationIsKnown";
const NO_NEEDLESS_FORK: &str = "NoNeedlessFork";
const FEW_FILES: &str = "RequestsFollowData";
pub(super) const BYTES: &str = "BytesFollowData";
pub(super) const BACKLOG: &str = "BacklogDrains";
pub(super) const NO_OLD_FILE: &str = "NeedsNoOldFile";
pub(super) const NO_OVERWRITE: &str = "NeedsNoOverwrite";
pub(crate) const INVARIANTS: [&str; 10] = [
    OWN_HISTORY,
    CAUSE,
    INTERVAL,
    KNOWN_DESTINATION,
    NO_NEEDLESS_FORK,
    FEW_FILES,
    BYTES,
    BACKLOG,
    NO_OLD_FILE,
    NO_OVERWRITE,
];

/// A cut's label may be so much later than its clock was, after small steps back.
const LABEL_TOLERANCE_MS: i64 = 2500;
/// Besides the store's latency: the network, and the reads from the replicas.
const UPLOAD_OVERHEAD: Duration = Duration::from_millis(50);
/// Small steps of the clock count as time that has passed.
const RETENTION_MARGIN: Duration = Duration::from_secs(3);
/// Two levels of files that wait for a merge, and those on their way.
const PIECES_MAX: usize = 40;

#[derive(Default)]
pub(super) struct Oracle {
    pub violation: Option<Violation>,
    /// By cluster, the cuts that its writers have reported as stored.
    promises: BTreeMap<u64, Vec<Promise>>,
    pub succession: Succession,
    lost: BTreeSet<(String, FileName)>,
    lost_timelines: BTreeSet<String>,
}

#[derive(Clone)]
pub(super) struct Promise {
    timeline: String,
    /// It ends with the cut.
    index: Arc<Index>,
    pub taken: Arc<Taken>,
}

/// A restore of a promised moment into its own cluster, which has chosen its timeline.
pub(crate) struct Restore {
    promise: Promise,
    /// Whether the cluster's ancestry in the destination still has the promised cut.
    is_kept: bool,
    label: Label,
    history: Vec<Arc<Taken>>,
    timeline: String,
    index: Arc<Index>,
    until_ms: i64,
    /// Files that its index names may be deleted from then on.
    expires: Time,
}

/// What a new cluster begins with.
pub(super) struct Restored {
    pub ancestry: Ancestry,
    pub history: Vec<Arc<Taken>>,
}

/// A moment, with the states of the groups that it has in full.
struct Outcome {
    moment: Moment,
    states: States,
}

impl Oracle {
    pub fn newest(&self, cluster: u64) -> Option<&Promise> {
        self.promises.get(&cluster)?.last()
    }

    /// An index without a new segment may be overwritten by a late copy of the one before it, so that promises nothing new.
    pub fn note_stored(&mut self, cluster: &Cluster, index: &Arc<Index>) {
        let Some(own) = cluster.own() else { return };
        let promises = self.promises.entry(cluster.id).or_default();
        let is_new = promises.last().is_none_or(|last| {
            last.timeline != own.timeline || last.index.next_segment != index.next_segment
        });
        let is_last = |taken: &&Arc<Taken>| {
            Some(taken.id) == index.last_cut_id
                && index.handovers.last().is_some_and(|it| index.end_ms > it.from_ms)
        };
        if let Some(taken) = cluster.history.iter().rfind(is_last).filter(|_| is_new) {
            promises.push(Promise { timeline: own.timeline, index: index.clone(), taken: taken.clone() });
        }
    }

    pub fn note_lost(&mut self, timeline: String, file: FileName) {
        self.lost.insert((timeline, file));
    }

    pub fn note_lost_timeline(&mut self, timeline: String) {
        self.lost_timelines.insert(timeline);
    }

    pub fn check_mount(&mut self, store: &Store) {
        if let Some(name) = store.mount_point.timelines.keys().next() {
            self.fail(
                KNOWN_DESTINATION,
                format!("{name} was begun on a mount point without its file system"),
            );
        }
    }

    pub fn check_fork(&mut self, origin: &Origin, done: &BTreeSet<Action>) {
        let reasons: &[Action] = match origin.cause {
            // A late upload looks like another cluster's once the clock has been set back.
            Cause::Foreign => &[Action::StartCopy, Action::StepClock],
            Cause::Diverged => &[Action::StartCopy, Action::Repair],
            Cause::Lost => &[Action::LoseFile, Action::LoseTimeline, Action::Unmount],
            _ => &[],
        };
        if !reasons.iter().any(|action| done.contains(action)) {
            self.fail(NO_NEEDLESS_FORK, format!("a timeline forks as {:?} after {done:?}", origin.cause));
        }
    }

    fn fail(&mut self, check: &'static str, detail: String) {
        self.violation.get_or_insert(Violation { check, detail });
    }

    /// Whether a file is lost that the promised moment may need: a base, or a segment from its bases up to the next cut.
    fn is_damaged(&self, Promise { timeline: name, index, .. }: &Promise, store: &Store) -> bool {
        let Some(timeline) = store.share.timelines.get(name).filter(|_| !self.lost_timelines.contains(name))
        else {
            return true;
        };
        // The segments of a copy of the cluster, and a deposed writer's late ones, are no part of this history.
        let cluster = index.handovers.last().and_then(|it| self.succession.cluster_of(&it.writer));
        let is_own = |piece: &Piece| {
            index.runs.iter().rfind(|run| run.first <= piece.first).is_none_or(|run| {
                piece.writer == run.writer
                    || piece.writer > run.writer && self.succession.cluster_of(&piece.writer) == cluster
            })
        };
        let with_cut = |is_wanted: &dyn Fn(i64) -> bool| -> Vec<_> {
            let pieces = timeline.files.iter().filter_map(|entry| match entry {
                (FileName::Log(piece), Object::Log(segment, _)) if is_own(piece) => Some((piece, segment)),
                _ => None,
            });
            pieces
                .filter(|(_, it)| it.cuts.iter().any(|cut| is_wanted(cut.time_ms)))
                .map(|(piece, _)| piece)
                .collect()
        };
        let last_needed = with_cut(&|time_ms| time_ms > index.end_ms).iter().map(|piece| piece.last).min();
        let last_cut = with_cut(&|time_ms| time_ms <= index.end_ms).iter().map(|piece| piece.first).max();
        let bases = index
            .streams
            .values()
            .filter_map(|it| it.restorable.and_then(|(lineage, slot)| it.base_for(lineage, slot)));
        // If the index file is late or lost, the index's copy needs all segments that were on their way (`NamedMeansStored`).
        let first_needed = bases
            .map(|base| base.segment)
            .chain([index.stored_segments])
            .fold(last_cut.unwrap_or(0), u64::min);
        self.lost.iter().filter(|(timeline, _)| timeline == name).any(|(_, file)| match file {
            FileName::Log(piece) => {
                piece.last >= first_needed && last_needed.is_none_or(|last| piece.first <= last)
            }
            FileName::Base(_) => true,
            FileName::Index(_) => false,
        })
    }
}

impl Archive {
    /// Begins a restore into a running cluster, and tries one for a lost production.
    pub(super) fn begin_restore(&mut self, env: &mut Env) {
        let holdings = self.store.share.survey(self.settings.bugs);
        self.check_new_cluster(env, &holdings);
        let nodes: Vec<_> = self.clusters.keys().copied().collect();
        let Some(&node) = self.rng.pick(&nodes) else { return };
        let (Some(promise), Some(preference)) = (self.pick_promise(env, node), self.preference(node)) else {
            return;
        };
        let label = label_of(&promise);
        match holdings.choose(&When::At(label), &preference, self.settings.bugs) {
            Ok(Choice { holding, until_ms }) => {
                let Some(index) = holding.head().map(|head| head.index.clone()) else { return };
                let history = self.clusters[&node].history.clone();
                let (timeline, expires) = (holding.name.clone(), env.now() + self.settings.deletion_delay);
                let is_kept = self.clusters[&node]
                    .own()
                    .is_some_and(|own| is_in_ancestry(&holdings, &own, &promise.timeline, &promise.index));
                let restore =
                    Restore { promise, is_kept, label, history, timeline, index, until_ms, expires };
                // A restore takes time, and retention goes on meanwhile.
                let delay =
                    millis_between(&mut self.rng, 0, self.settings.deletion_delay.as_millis() as u64 / 2);
                env.set_timer(STORE, env.now() + delay, Timer::Restore(restore.into()));
            }
            Err(_) if self.may_be_ambiguous() => Excuse::Ambiguous.grant(env),
            Err(_) if self.oracle.is_damaged(&promise, &self.store) => Excuse::Damaged.grant(env),
            Err(error) => self
                .oracle
                .fail(CAUSE, format!("{node:?} cannot choose a timeline for {label:?}: {}", kind_of(&error))),
        }
    }

    pub(super) fn finish_restore(&mut self, env: &mut Env, restore: &Restore) {
        let Restore { promise, label, history, index, until_ms, .. } = restore;
        let timeline = self.store.share.timelines.get(&restore.timeline);
        let Some(timeline) = timeline.filter(|_| env.now() < restore.expires) else { return };
        let reader = || Reader::new(index.clone(), *until_ms, self.settings.bugs);
        let results = match replay(&mut reader(), timeline, &When::At(*label)) {
            Err(Refusal::Repeated(count)) if self.operator.done.contains(&Action::StepClock) => {
                let occurrences = (1..=count).map(|it| When::At(Label { occurrence: Some(it), ..*label }));
                occurrences.map(|when| replay(&mut reader(), timeline, &when)).collect()
            }
            result => vec![result],
        };
        let mut faults = Vec::new();
        for result in &results {
            match result {
                Ok(outcome) if position_in(history, outcome).is_none() => {
                    faults.push((OWN_HISTORY, "is not of its cluster"))
                }
                Ok(outcome) if !is_last_cut(&outcome.moment, *label, index, timeline) => {
                    faults.push((OWN_HISTORY, "is not the last stored cut up to that time"));
                }
                Err(Refusal::Damaged(time_ms)) => {
                    let Ok(nearest) = reader().nearest(&mut &*timeline, *time_ms, None);
                    let is_sound = |label| replay(&mut reader(), timeline, &When::At(label)).is_ok();
                    if ![nearest.before, nearest.after].into_iter().flatten().all(is_sound) {
                        faults.push((CAUSE, "is refused, and so is the nearest one"));
                    }
                }
                _ => {}
            }
        }
        let is_promised =
            |outcome: &Outcome| has_states(&promise.taken, outcome) && outcome.moment.gap.is_none();
        if results.iter().flatten().any(is_promised) {
            env.statistics.increase("restored", 1);
        } else if results.iter().any(Result::is_err) {
            match self.excuse_for(restore) {
                Some(excuse) => excuse.grant(env),
                None => faults.push((CAUSE, "is refused")),
            }
        } else if restore.is_kept || !self.may_have_dropped(promise) {
            faults.push((OWN_HISTORY, "is another moment"));
        } else if results
            .iter()
            .flatten()
            .any(|it| it.moment.gap.is_none() && !was_state_at(history, it, *label))
        {
            faults.push((OWN_HISTORY, "lacks writes up to that time, and names no gap"));
        } else {
            env.statistics.increase("restored", 1);
        }
        if let Some((check, what)) = faults.first() {
            let refusals: Vec<_> = results.iter().filter_map(|result| result.as_ref().err()).collect();
            self.oracle.fail(
                check,
                format!(
                    "{label:?} of {} {what} {refusals:?}, after {:?}",
                    restore.timeline, self.operator.done
                ),
            );
        }
    }

    /// Why a restore may refuse the promised moment.
    fn excuse_for(&self, restore: &Restore) -> Option<Excuse> {
        if self.oracle.is_damaged(&restore.promise, &self.store) {
            return Some(Excuse::Damaged);
        }
        let is_ambiguous =
            self.may_be_ambiguous() && (restore.timeline != restore.promise.timeline || self.has_copies());
        is_ambiguous.then_some(Excuse::Ambiguous)
    }

    /// A stored cut leaves its cluster's ancestry only with a lost file, a copy that takes over the timeline, or a fork.
    fn may_have_dropped(&self, promise: &Promise) -> bool {
        let is_current =
            self.clusters.values().filter_map(Cluster::own).any(|own| own.timeline == promise.timeline);
        self.oracle.is_damaged(promise, &self.store)
            || self.has_copies()
            || self.may_be_ambiguous() && !is_current
    }

    /// A new cluster that is given only the destination must get the one history that nothing has superseded, or a refusal.
    fn check_new_cluster(&mut self, env: &mut Env, holdings: &Holdings) {
        let production = &self.clusters[&PRODUCTION];
        let Some(promise) = self.oracle.newest(production.id) else { return };
        let Ok(Choice { holding, .. }) =
            holdings.choose(&When::Newest, &Preference::Unique, self.settings.bugs)
        else {
            let is_alone = self.oracle.succession.has_only(production.id)
                && !self.may_be_ambiguous()
                && !has_revived_timeline(holdings);
            return match (is_alone, self.oracle.is_damaged(promise, &self.store)) {
                (false, _) => Excuse::Ambiguous.grant(env),
                (true, true) => Excuse::Damaged.grant(env),
                (true, false) => {
                    self.oracle.fail(CAUSE, "the only cluster's newest moment is refused".to_owned())
                }
            };
        };
        let current = self.oracle.succession.current(&self.store);
        let chosen = holding.head().map(|head| (holding.name.as_str(), head.writer.clone()));
        if current != chosen.as_slice() {
            let detail = format!(
                "a new cluster gets {chosen:?}, but {current:?} are not superseded, after {:?}",
                self.operator.done
            );
            self.oracle.fail(OWN_HISTORY, detail);
        }
    }

    /// Restores a moment of production, whose timeline the operator names.
    pub(super) fn restore_production(&mut self, env: &Env) -> Option<Restored> {
        let promise = self.pick_promise(env, PRODUCTION)?;
        let when = if self.rng.below(2) == 0 { When::Newest } else { When::At(label_of(&promise)) };
        let holdings = self.store.share.survey(self.settings.bugs);
        let Choice { holding, until_ms } =
            holdings.choose(&when, &self.preference(PRODUCTION)?, self.settings.bugs).ok()?;
        let index = holding.head()?.index.clone();
        let mut reader = Reader::new(index.clone(), until_ms, self.settings.bugs);
        let outcome = replay(&mut reader, self.store.share.timelines.get(&holding.name)?, &when).ok()?;
        let history = &self.clusters[&PRODUCTION].history;
        let history = history[..=position_in(history, &outcome)?].to_vec();
        Some(Restored { ancestry: Ancestry::restored_from(holding, Some(&outcome.moment)), history })
    }

    /// Checks that production's newest moment has every write that is older than the interval and one upload.
    pub(super) fn check_interval(&self, env: &Env) -> Result<(), Violation> {
        let fail = |detail: String| Violation { check: INTERVAL, detail };
        let holdings = self.store.share.survey(self.settings.bugs);
        let preference =
            self.preference(PRODUCTION).ok_or_else(|| fail("production has no timeline".to_owned()))?;
        let chosen = holdings.choose(&When::Newest, &preference, self.settings.bugs);
        let Choice { holding, until_ms } = chosen
            .map_err(|error| fail(format!("production's timeline is not chosen: {}", kind_of(&error))))?;
        let index = holding.head().map(|head| head.index.clone()).unwrap_or_default();
        let mut reader = Reader::new(index, until_ms, self.settings.bugs);
        let outcome = replay(&mut reader, &self.store.share.timelines[&holding.name], &When::Newest);
        let outcome =
            outcome.map_err(|refusal| fail(format!("the newest moment is refused: {refusal:?}")))?;
        let history = &self.clusters[&PRODUCTION].history;
        let is_restored = |taken: &&Arc<Taken>| taken.states == outcome.states;
        let lag = env.now().since(history.iter().rfind(is_restored).map_or(Time(0), |taken| taken.at));
        match lag <= self.settings.interval + self.store.latency + UPLOAD_OVERHEAD {
            true => Ok(()),
            false => {
                Err(fail(format!("{lag:?} are not restorable, with uploads of {:?}", self.store.latency)))
            }
        }
    }

    /// Checks that small segments have been merged.
    pub(super) fn check_files(&self) -> Result<(), Violation> {
        let promise = self.oracle.newest(self.clusters[&PRODUCTION].id);
        let pieces = promise.map_or(0, |promise| promise.index.pieces(0..u64::MAX).len());
        match pieces <= PIECES_MAX || !self.oracle.lost.is_empty() {
            true => Ok(()),
            false => {
                Err(Violation { check: FEW_FILES, detail: format!("a few kilobytes are in {pieces} files") })
            }
        }
    }

    /// What a verification finds.
    pub(super) fn is_newest_sound(&self, node: NodeId, index: Arc<Index>) -> bool {
        let timeline =
            self.clusters[&node].own().and_then(|own| self.store.share.timelines.get(&own.timeline));
        let mut reader = Reader::new(index, i64::MAX, self.settings.bugs);
        timeline.is_some_and(|timeline| replay(&mut reader, timeline, &When::Newest).is_ok())
            && reader.damaged().is_empty()
    }

    /// One that the retention must still have.
    fn pick_promise(&mut self, env: &Env, node: NodeId) -> Option<Promise> {
        let promises = self.oracle.promises.get(&self.clusters[&node].id)?;
        let is_old = |promise: &Promise| {
            env.now().since(promise.taken.at) + RETENTION_MARGIN > self.settings.retention
        };
        self.rng.pick(&promises[promises.partition_point(is_old)..]).cloned()
    }

    fn has_copies(&self) -> bool {
        self.operator.done.contains(&Action::StartCopy)
    }

    fn has_stepped(&self) -> bool {
        self.operator.done.contains(&Action::StepClock)
    }

    /// Whether a cluster may not know which history is its own. Drills alone never cause that.
    fn may_be_ambiguous(&self) -> bool {
        self.has_copies() || self.has_stepped() || self.operator.done.contains(&Action::Repair)
    }
}

/// Whether late uploads have brought back a timeline that was given up as lost. A copy of the cluster could have stored them.
fn has_revived_timeline(holdings: &Holdings) -> bool {
    let origins = holdings.all().iter().filter_map(|holding| holding.index()?.origin.as_ref());
    let mut lost =
        origins.filter(|origin| origin.cause == Cause::Lost).filter_map(|origin| origin.parent.as_ref());
    lost.any(|parent| holdings.all().iter().any(|holding| holding.name == parent.name))
}

/// The wall clock at the promised cut, as its user has seen it.
fn label_of(Promise { index, taken, .. }: &Promise) -> Label {
    let wall_ms = index.wall_ms(index.end_ms);
    Label::at(if (wall_ms - taken.wall_ms).abs() <= LABEL_TOLERANCE_MS { wall_ms } else { taken.wall_ms })
}

fn replay(reader: &mut Reader, mut timeline: &Timeline, when: &When) -> Result<Outcome, Refusal> {
    let Ok(moment) = reader.moment(&mut timeline, when, None);
    let moment = moment?;
    let mut states = States::new();
    for (group, position) in &moment.positions {
        let replay = |timeline: &mut &Timeline, route: &Route| Ok(timeline.replay(route));
        let Ok(state) = reader.rebuild(&mut timeline, position.place, moment.last_segment, replay);
        let state = state.ok_or(Refusal::Damaged(moment.time_ms))?;
        states.extend((!position.is_stale).then_some((*group, state)));
    }
    Ok(Outcome { moment, states })
}

/// The name of its variant, without the indexes that it refers to.
fn kind_of(error: &ChoiceError<'_>) -> String {
    format!("{error:?}").chars().take_while(char::is_ascii_alphabetic).collect()
}

fn has_states(taken: &Taken, outcome: &Outcome) -> bool {
    outcome.states.iter().all(|(group, state)| taken.states.get(group) == Some(state))
}

/// The cut that has the restored states, and was taken at the reported time.
fn position_in(history: &[Arc<Taken>], outcome: &Outcome) -> Option<usize> {
    let is_at_time = |taken: &Taken| (taken.wall_ms - outcome.moment.wall_ms).abs() <= LABEL_TOLERANCE_MS;
    history.iter().rposition(|taken| is_at_time(taken) && has_states(taken, outcome))
}

/// Whether the cluster had the restored states while its clock showed `label`.
fn was_state_at(history: &[Arc<Taken>], outcome: &Outcome, label: Label) -> bool {
    history.iter().enumerate().any(|(position, taken)| {
        has_states(taken, outcome)
            && taken.wall_ms <= label.wall_ms
            && history.get(position + 1).is_none_or(|next| label.wall_ms < next.wall_ms)
    })
}
