//! Decides what a new leader does with its cluster's timeline: go on with it, fork it, or wait.
//!
//! Invariants:
//! - `OneWriterCluster`: a cluster goes on only with a head that one of its own writers has stored. It never outranks another's.
//! - `DestinationIsKnown`: a timeline that is missing is replaced only in the destination that held it, or in one that the operator has
//!   named since. An empty mount point is neither.
//!
//! A copy of the cluster's disks knows the same writers as the original. It is recognised here if the original keeps writing, and by
//! the [`Writer`](super::writer::Writer) if its logs are behind the archive.

use std::time::Duration;

use types::{assert_invariant, planted};

use super::writer::{Settings, Stop};
use super::{Cause, Head, Home, Inspection, Origin, Parent};

/// One attempt to become the writer.
#[derive(Clone, Debug)]
pub struct Opening {
    settings: Settings,
    /// The wall clock when it began.
    wall_ms: i64,
    /// Whether this process has heard from a writer of its cluster. After a start on copied disks it has not.
    has_met_writer: bool,
    /// Why this leader's last writer has stopped.
    stop: Option<Stop>,
    /// The head's end when the watch began.
    watched_ms: Option<i64>,
}

/// What a leader knows of its cluster, besides the record.
#[derive(Clone, Debug, Default)]
pub struct Situation {
    /// Its `--backup-to`.
    pub location: String,
    /// As [`Index::disks`](super::Index::disks).
    pub disks: Vec<String>,
    /// If the cluster has been a mirror, a number that is different after each promotion.
    pub promotion: Option<u64>,
    /// The `History::log` of its history. A timeline holds the entries of only one.
    pub log: u64,
}

/// What to do.
#[derive(Clone, Debug)]
pub enum Decision {
    /// Record a new writer, and go on from this head.
    Continue(Head),
    /// Inspect the timeline again after this time, and ask again.
    Watch(Duration),
    /// Begin a new timeline.
    Fork(Origin),
    /// The destination is not the one that holds the timeline. Write nothing, and try again later.
    WrongDestination,
}

impl Situation {
    /// Whether this cluster has some of the members that wrote `head`, but no majority of them, as after a quorum repair.
    fn has_lost_quorum_of(&self, head: &Head) -> bool {
        let kept = head.index.disks.iter().filter(|disk| self.disks.contains(disk)).count();
        (1..=head.index.disks.len() / 2).contains(&kept)
    }
}

impl Opening {
    /// Begins at the wall-clock time `wall_ms`, when this member already leads.
    pub fn new(settings: Settings, wall_ms: i64, has_met_writer: bool, stop: Option<Stop>) -> Opening {
        Opening { settings, wall_ms, has_met_writer, stop, watched_ms: None }
    }

    /// What [`Writer::new`](super::writer::Writer::new) takes as the time of the handover.
    pub fn wall_ms(&self) -> i64 {
        self.wall_ms
    }

    /// `found` is what this member sees of the timeline of `home`.
    pub fn decide(&mut self, home: &Home, situation: &Situation, found: &Inspection) -> Decision {
        let creates_missing = self.settings.creates_missing;
        let is_known = home.destination.is_none() || home.destination == found.destination;
        let may_create = is_known || creates_missing;
        planted!(MissingMountIsFirstStart in self.settings.bugs => let may_create = true);
        let is_moved = situation.location != home.location;
        let Some(head) = found.heads.first() else {
            return match (is_moved && !is_known, may_create) {
                (true, _) => self.fork(home, Cause::Moved, found),
                (false, true) => self.fork(home, Cause::Lost, found),
                (false, false) => Decision::WrongDestination,
            };
        };
        // A writer whose file system was unmounted may have left its last few files on the mount point.
        if !may_create && !is_moved && head.index.named().iter().any(|file| !found.listing.contains_key(file))
        {
            return Decision::WrongDestination;
        }
        planted!(OutranksRivals in self.settings.bugs => return Decision::Continue(head.clone()));
        let has_gone_on =
            self.watched_ms.is_some_and(|watched_ms| head.index.has_cuts_after(watched_ms, self.wall_ms));
        let is_unknown = !home.writers.contains(&head.writer);
        if found.heads.len() > 1 || is_unknown && !situation.has_lost_quorum_of(head) || has_gone_on {
            return self.fork(home, Cause::Foreign, found);
        }
        // The record of this writer was among the writes that a quorum repair has lost, unless the writer still runs.
        if is_unknown {
            return match self.watched_ms.replace(head.index.end_ms) {
                None => Decision::Watch(self.settings.longest_silence()),
                Some(_) => self.fork(home, Cause::Diverged, found),
            };
        }
        if situation.promotion.is_some() && situation.promotion != home.promotion {
            return self.fork(home, Cause::Promoted, found);
        }
        if self.stop == Some(Stop::Diverged) {
            return self.fork(home, Cause::Diverged, found);
        }
        if !self.has_met_writer && self.watched_ms.replace(head.index.end_ms).is_none() {
            return Decision::Watch(self.settings.longest_silence());
        }
        // Even if no entry differs: those that would show it may have been compacted.
        if situation.log != home.log {
            return self.fork(home, Cause::Diverged, found);
        }
        assert_invariant!(
            home.writers.contains(&head.writer),
            OneWriterCluster,
            "{} is foreign",
            head.writer
        );
        Decision::Continue(head.clone())
    }

    /// Whether a fork for this `cause` shows that the cluster was started from copied disks, and has not recorded that. Of two clusters in
    /// one timeline, the one that has written it since its start is the original.
    pub fn has_found_copy(&self, home: &Home, situation: &Situation, cause: Cause) -> bool {
        let was_promoted = situation.promotion.is_some() && situation.promotion != home.promotion;
        let is_explained = self.has_met_writer || was_promoted || situation.log != home.log;
        matches!(cause, Cause::Foreign | Cause::Diverged) && !is_explained
    }

    fn fork(&self, home: &Home, cause: Cause, found: &Inspection) -> Decision {
        // The cluster is the same, so it supersedes no other timeline than it did before.
        let mut seen = home.origin.as_ref().map(|origin| origin.seen.clone()).unwrap_or_default();
        let own = found.heads.iter().find(|head| home.writers.contains(&head.writer));
        if let Some(head) = own.or(found.heads.first().filter(|_| cause == Cause::Diverged)) {
            seen.insert(
                format!("{}@{}", home.timeline, head.writer),
                self.watched_ms.unwrap_or(head.index.end_ms),
            );
        }
        let until_ms = found.heads.first().and_then(|main| self.shared_until(home, main, own, cause));
        let writer = found.heads.first().map(|main| main.writer.clone());
        let parent = Some(Parent { name: home.timeline.clone(), writer, until_ms });
        Decision::Fork(Origin { cause, parent, wall_ms: self.wall_ms, seen })
    }

    /// A copy of the disks was made at an unknown time, so it shares only what its last writer had taken over.
    fn shared_until(&self, home: &Home, main: &Head, own: Option<&Head>, cause: Cause) -> Option<i64> {
        let is_in_main = |own: &Head| main.index.handovers.iter().any(|it| it.writer == own.writer);
        if cause == Cause::Promoted || self.has_met_writer && own.is_none_or(is_in_main) {
            return main.shared_until(&home.writers);
        }
        let last_own = main.index.handovers.iter().rfind(|handover| home.writers.contains(&handover.writer));
        last_own.map(|handover| handover.from_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::index::{Handover, Run};
    use crate::archive::testing::writer;
    use crate::archive::{Index, Piece};

    const NOW_MS: i64 = 1000;

    /// The cluster's writers 1 and 2 took over at the times 100 and 200; a foreign writer 3 at 300.
    fn head(generation: u32, end_ms: i64) -> Head {
        let handover = |it| Handover { writer: writer(it), from_ms: 100 * i64::from(it), wall_ms: 0 };
        let runs = vec![Run { first: 0, writer: writer(1) }];
        let handovers = (1..=generation).map(handover).collect();
        let index = Index { end_ms, handovers, runs, next_segment: 1, ..Index::default() };
        Head { writer: writer(generation), index: index.into(), is_rebuilt: false }
    }

    fn at(location: &str) -> Situation {
        Situation { location: location.into(), ..Situation::default() }
    }

    fn home() -> Home {
        let (home, _) = Home::begin(&at("/share"), "t".into(), None, 0);
        Home { destination: Some("id".into()), writers: vec![writer(1), writer(2)], ..home }
    }

    fn found(destination: Option<&str>, heads: Vec<Head>) -> Inspection {
        let listing = heads.iter().map(|_| (Piece::segment(0, writer(1)).file(), 1)).collect();
        Inspection { destination: destination.map(str::to_owned), listing, heads }
    }

    fn opening(has_met_writer: bool, stop: Option<Stop>) -> Opening {
        Opening::new(Settings::example(), NOW_MS, has_met_writer, stop)
    }

    fn describe(decision: Decision) -> String {
        match decision {
            Decision::Continue(head) => format!("continue at {}", head.index.end_ms),
            Decision::Watch(_) => "watch".to_owned(),
            Decision::Fork(origin) => {
                format!("{:?} until {:?}", origin.cause, origin.parent.unwrap().until_ms)
            }
            Decision::WrongDestination => "wait".to_owned(),
        }
    }

    #[test]
    fn a_timeline_is_begun_anew_only_in_a_known_or_newly_named_destination() {
        let stray_files = Inspection { listing: [].into(), ..found(None, vec![head(2, 500)]) };
        for (what, location, found, expected) in [
            ("in place", "/share", found(Some("id"), vec![head(2, 500)]), "continue at 500"),
            ("another path to the share", "/mnt", found(Some("id"), vec![head(2, 500)]), "continue at 500"),
            ("the marker is gone", "/share", found(None, vec![head(2, 500)]), "continue at 500"),
            ("the timeline is gone", "/share", found(Some("id"), vec![]), "Lost until None"),
            ("not mounted", "/share", found(None, vec![]), "wait"),
            ("another disk is mounted", "/share", found(Some("other"), vec![]), "wait"),
            ("unmounted while in use", "/share", stray_files, "wait"),
            ("a new destination", "/new", found(None, vec![]), "Moved until None"),
        ] {
            assert_eq!(
                describe(opening(true, None).decide(&home(), &at(location), &found)),
                expected,
                "{what}"
            );
        }
        let mut creating = opening(true, None);
        creating.settings.creates_missing = true;
        assert_eq!(
            describe(creating.decide(&home(), &at("/share"), &found(None, vec![]))),
            "Lost until None"
        );
    }

    #[test]
    fn a_cluster_forks_where_its_history_and_the_timeline_part() {
        for (what, has_met_writer, stop, heads, expected) in [
            ("a copy has taken over", true, None, vec![head(3, 900)], "Foreign until Some(300)"),
            ("and both write", true, None, vec![head(3, 900), head(2, 950)], "Foreign until Some(300)"),
            ("this is the copy", false, None, vec![head(3, 900)], "Foreign until Some(200)"),
            ("a repair", true, Some(Stop::Diverged), vec![head(2, 900)], "Diverged until Some(900)"),
            ("an old copy", false, Some(Stop::Diverged), vec![head(2, 900)], "Diverged until Some(200)"),
        ] {
            let decision =
                opening(has_met_writer, stop).decide(&home(), &at("/share"), &found(Some("id"), heads));
            assert_eq!(describe(decision), expected, "{what}");
        }
        let promoted = Situation { promotion: Some(7), ..at("/share") };
        let decision =
            opening(false, None).decide(&home(), &promoted, &found(Some("id"), vec![head(2, 900)]));
        assert_eq!(describe(decision), "Promoted until Some(900)");
    }

    #[test]
    fn a_recorded_fork_ends_the_timeline_and_only_an_unexplained_one_shows_a_copy() {
        let repaired = Situation { log: 7, ..at("/share") };
        let decision = opening(true, None).decide(&home(), &repaired, &found(Some("id"), vec![head(2, 900)]));
        assert_eq!(describe(decision), "Diverged until Some(900)");
        for (what, has_met_writer, situation, cause, is_copy) in [
            ("beside its original", false, at("/share"), Cause::Foreign, true),
            ("on old disks", false, at("/share"), Cause::Diverged, true),
            ("the original", true, at("/share"), Cause::Foreign, false),
            ("after a repair", false, repaired, Cause::Diverged, false),
            ("without its files", false, at("/share"), Cause::Lost, false),
        ] {
            assert_eq!(
                opening(has_met_writer, None).has_found_copy(&home(), &situation, cause),
                is_copy,
                "{what}"
            );
        }
    }

    #[test]
    fn a_repaired_cluster_supersedes_a_writer_that_it_has_forgotten() {
        let disks = |names: &str| Vec::from_iter(names.chars().map(String::from));
        for (what, own_disks, later_ms, expected) in [
            ("a survivor", "a", 900, (Cause::Diverged, vec![900])),
            ("a repaired copy beside its original", "a", NOW_MS + 1, (Cause::Foreign, vec![])),
            ("a copy of all disks", "abc", 900, (Cause::Foreign, vec![])),
        ] {
            let mut opening = opening(false, None);
            let situation = Situation { disks: disks(own_disks), ..at("/share") };
            let origin = [900, later_ms].into_iter().find_map(|end_ms| {
                let mut head = head(3, end_ms);
                std::sync::Arc::make_mut(&mut head.index).disks = disks("abc");
                match opening.decide(&home(), &situation, &found(Some("id"), vec![head])) {
                    Decision::Fork(origin) => Some(origin),
                    _ => None,
                }
            });
            assert_eq!(
                origin.map(|it| (it.cause, it.seen.into_values().collect())),
                Some(expected),
                "{what}"
            );
        }
    }

    #[test]
    fn after_a_start_a_cluster_watches_whether_its_last_writer_still_runs() {
        for (what, later_ms, expected) in [
            ("a restart", 900, "continue at 900"),
            ("an upload that arrives late", NOW_MS - 1, "continue at 999"),
            ("a copy beside its original", NOW_MS + 1, "Foreign until Some(200)"),
        ] {
            let mut opening = opening(false, None);
            let mut decide =
                |end_ms| opening.decide(&home(), &at("/share"), &found(Some("id"), vec![head(2, end_ms)]));
            assert_eq!([decide(900), decide(later_ms)].map(describe), ["watch", expected], "{what}");
        }
    }
}
