//! Decides from listings of a destination whether a scheduled backup is due, and which ones to delete.
//!
//! A backup names the cluster's disks, and its *runs*: a random id for each member's process. A copy of the disks has other runs.
//!
//! ```text
//!   other disks ─────────────────────────────────────────────────────▶ foreign: a predecessor, or a drill that was restored
//!   our disks ──┬── a run of ours ───────────────────────────────────▶ own
//!               └── other runs ──┬── there before us, and older ─────▶ inherited: from before all members restarted, or were copied
//!                                └── written while we ran ───────────▶ rival: a copy of this cluster runs, or this one is the copy
//! ```
//!
//! Invariants, asserted by [`Schedule::review`]:
//! - `OnlyOursIsDeleted`: no foreign or rival backup is deleted, or counts as the cluster's.
//! - `InheritedKeepsItsTerm`: an inherited backup stays for as long as its writer would have kept it, and while there is a rival.
//! - `NewestAreKept`: the newest `keep` complete backups stay.
//!
//! A backup is due at once after a fork. The last one of a history that a fork has left behind stays, since only it has the lost writes.
//!
//! A partial backup is due for a retry, which counts only if it is complete. [`Attempts`] says how often a member may try.
//!
//! Ages are measured in elapsed time. The wall clock only dates a backup when it is first listed, so a step of it makes no backup due
//! and deletes none.

mod attempts;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{ColdSort, Now, Time, WallTime, assert_invariant};

pub use attempts::{ATTEMPTS_PER_INTERVAL, Attempts};

/// A backup without a manifest may be being written if one of its files has changed within this time.
pub const WRITER_SILENCE_MAX: Duration = Duration::from_secs(60);
/// After this long without a change it is deleted.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);
/// A member deletes nothing during its first interval, or this long: its first listing was dated by the wall clock alone.
const FIRST_DELETION_MAX: Duration = Duration::from_secs(60 * 60);
/// A backup is due this much early, so that it does not miss its turn by a moment.
const EARLY_MAX: Duration = Duration::from_secs(1);

/// One member's knowledge of a destination.
#[derive(Clone, Debug)]
pub struct Schedule {
    interval: Duration,
    keep: usize,
    /// `None` before the first listing.
    listings: Option<Listings>,
    /// By the backup's name.
    sightings: BTreeMap<String, Sighting>,
    /// Of every member that has answered so far.
    runs: BTreeSet<String>,
}

/// The cluster, as one member has just found it.
#[derive(Clone, Debug, Default)]
pub struct Members {
    /// The ids of all members' disks.
    pub disks: Vec<String>,
    /// The runs of the members that have answered.
    pub runs: Vec<String>,
    /// Whether one of those is writing a backup.
    pub is_writing: bool,
    /// Whether a member has not answered, and so may be writing one.
    pub has_silent: bool,
    /// The id of its history. A later fork has a greater one.
    pub history: u64,
}

/// One backup of a listing.
#[derive(Clone, Debug)]
pub struct Listed {
    /// Its directory.
    pub name: String,
    /// By its writer's clock.
    pub begun: WallTime,
    /// When a file of it was last written, by the store's clock.
    pub modified: WallTime,
    /// What it holds.
    pub contents: Contents,
}

/// What a backup's manifest says.
#[derive(Clone, Debug)]
pub enum Contents {
    /// It has none yet.
    Unfinished,
    /// It cannot be read, so nobody knows whose it is.
    Damaged,
    /// It is finished.
    Finished(Finished),
}

/// A backup with a manifest.
#[derive(Clone, Debug)]
pub struct Finished {
    /// Whether it has no gaps.
    pub is_complete: bool,
    /// The ids of its cluster's disks.
    pub disks: Vec<String>,
    /// Empty if release 0.4.0 or an earlier one wrote it.
    pub runs: Vec<String>,
    /// Its writer's [`term`](Schedule::term), if that is recorded.
    pub term: Option<Duration>,
    /// The id of its history.
    pub history: u64,
    /// Whether it may have writes that a fork has taken from the cluster.
    pub has_lost_writes: bool,
}

/// What follows from a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Review {
    /// The backup that this member should take now.
    pub due: Option<Due>,
    /// The cluster's newest complete backup.
    pub newest: Option<Newest>,
    /// Whether its newest backup has gaps.
    pub is_degraded: bool,
    /// Whether another cluster with the same disks is writing here.
    pub has_live_rival: bool,
    /// The backups to delete.
    pub expired: Vec<String>,
}

/// Why a backup should be taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Due {
    /// An interval has passed, or the cluster has forked. A partial backup is better than none.
    Scheduled,
    /// The newest backup is partial. Another partial one would only shorten the time that the kept ones cover.
    Retry {
        /// The name of that backup.
        partial: String,
    },
}

/// A complete backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Newest {
    /// By its writer's clock.
    pub begun: WallTime,
    /// In elapsed time.
    pub age: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Listings {
    first: Time,
    last: Time,
}

#[derive(Clone, Copy, Debug)]
struct Sighting {
    /// Whether an earlier listing lacked it.
    has_appeared: bool,
    /// `None` while the first listing's date for it is in the future: a clock far ahead must not hold up the schedule.
    begun: Option<Age>,
    modified: WallTime,
    /// When this member first saw that value of `modified`.
    unchanged_since: Time,
}

/// Something was `then` old at the time `at`.
#[derive(Clone, Copy, Debug)]
struct Age {
    then: Duration,
    at: Time,
}

/// A finished backup of the cluster's disks.
#[derive(Clone, Copy)]
struct Related<'a> {
    listed: &'a Listed,
    finished: &'a Finished,
    age: Duration,
    kinship: Kinship,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kinship {
    Own,
    Inherited,
    Rival,
}

impl Schedule {
    /// Takes a backup every `interval`, and keeps `keep` complete ones.
    pub fn new(interval: Duration, keep: usize) -> Schedule {
        Schedule { interval, keep, listings: None, sightings: BTreeMap::new(), runs: BTreeSet::new() }
    }

    /// How long a backup lasts at most under this schedule. Each may be a quarter of an interval late.
    pub fn term(&self) -> Duration {
        let intervals = u32::try_from(self.keep).unwrap_or(u32::MAX).saturating_add(1);
        self.interval.saturating_add(self.interval / 4).saturating_mul(intervals)
    }

    /// Takes the next listing.
    pub fn review(&mut self, now: Now, members: &Members, listing: &[Listed]) -> Review {
        self.runs.extend(members.runs.iter().cloned());
        let first_listing = self.record(now, listing);
        let related = self.related(now.mono, members, listing);
        let (rivals, ours): (Vec<Related<'_>>, Vec<_>) =
            related.iter().partition(|it| it.kinship == Kinship::Rival);
        let mut expired = Vec::new();
        if now.mono.since(first_listing) >= self.interval.min(FIRST_DELETION_MAX) {
            expired = self.surplus(&ours, !rivals.is_empty());
            self.check(&related, &expired);
            expired.extend(self.abandoned(now.mono, listing));
        }
        let early = EARLY_MAX.min(self.interval / 16);
        // A partial backup counts too: a cluster that is in trouble must not be asked for more backups than a healthy one.
        let is_stale = ours.first().is_none_or(|newest| newest.age + early >= self.interval);
        let has_forked = ours.iter().all(|it| it.finished.history < members.history);
        let newest = ours.iter().find(|it| it.finished.is_complete);
        let partial = ours.first().filter(|it| !it.finished.is_complete);
        let due = if self.is_being_written(now, members, listing) {
            None
        } else if is_stale || has_forked {
            Some(Due::Scheduled)
        } else {
            partial.map(|it| Due::Retry { partial: it.listed.name.clone() })
        };
        Review {
            due,
            newest: newest.map(|it| Newest { begun: it.listed.begun, age: it.age }),
            is_degraded: partial.is_some(),
            has_live_rival: rivals.iter().any(|it| it.age < self.interval.saturating_mul(2)),
            expired,
        }
    }

    /// Returns the time of the first listing.
    fn record(&mut self, now: Now, listing: &[Listed]) -> Time {
        let previous = self.listings;
        let mut known = std::mem::take(&mut self.sightings);
        for listed in listing {
            let by_clock = between(listed.begun, now.wall);
            let mut sighting = known.remove(&listed.name).unwrap_or_else(|| Sighting {
                has_appeared: previous.is_some(),
                begun: previous.map(|it| Age { then: by_clock.min(now.mono.since(it.last)), at: now.mono }),
                modified: listed.modified,
                unchanged_since: now.mono,
            });
            if sighting.begun.is_none() && between(now.wall, listed.begun) <= WRITER_SILENCE_MAX {
                sighting.begun = Some(Age { then: by_clock, at: now.mono });
            }
            if sighting.modified != listed.modified {
                sighting = Sighting { modified: listed.modified, unchanged_since: now.mono, ..sighting };
            }
            self.sightings.insert(listed.name.clone(), sighting);
        }
        let first = previous.map_or(now.mono, |it| it.first);
        self.listings = Some(Listings { first, last: now.mono });
        first
    }

    /// Newest first. Members are replaced and restarted one at a time, so disks and runs are followed back from backup to backup.
    fn related<'a>(&self, now: Time, members: &Members, listing: &'a [Listed]) -> Vec<Related<'a>> {
        let dated = |listed: &'a Listed| {
            let Contents::Finished(finished) = &listed.contents else { return None };
            let begun = self.sightings[&listed.name].begun?;
            Some(Related {
                listed,
                finished,
                age: begun.then + now.since(begun.at),
                kinship: Kinship::Inherited,
            })
        };
        let mut all: Vec<_> = listing.iter().filter_map(dated).collect();
        all.cold_sort_by_key(|it| (it.age, std::cmp::Reverse(&it.listed.name)));
        let mut disks = BTreeSet::from_iter(members.disks.iter().cloned());
        all.retain(|it| follow(&mut disks, &it.finished.disks));
        let mut runs = self.runs.clone();
        for related in &mut all {
            if follow(&mut runs, &related.finished.runs) {
                related.kinship = Kinship::Own;
            }
        }
        let oldest_own = all.iter().rposition(|it| it.kinship == Kinship::Own);
        for (place, related) in all.iter_mut().enumerate() {
            let is_concurrent = self.sightings[&related.listed.name].has_appeared || Some(place) < oldest_own;
            if related.kinship != Kinship::Own && is_concurrent {
                related.kinship = Kinship::Rival;
            }
        }
        all
    }

    /// All but the newest `keep` complete backups, and as many partial ones that are newer than those.
    fn surplus(&self, ours: &[Related<'_>], has_rival: bool) -> Vec<String> {
        let (complete, partial): (Vec<&Related<'_>>, Vec<_>) =
            ours.iter().partition(|it| it.finished.is_complete);
        let newer_partial = ours.iter().take_while(|it| !it.finished.is_complete).count();
        let surplus = complete
            .into_iter()
            .skip(self.keep)
            .chain(partial.into_iter().skip(newer_partial.min(self.keep)));
        let is_last_copy = |backup: &Related<'_>| {
            let kind = |it: &Related<'_>| (it.finished.history, it.finished.is_complete);
            backup.finished.has_lost_writes
                && ours.iter().all(|it| kind(it) != kind(backup) || it.age >= backup.age)
        };
        surplus
            .filter(|it| !is_last_copy(it))
            .filter(|it| it.kinship == Kinship::Own || !has_rival && self.has_served_its_term(it))
            .map(|it| it.listed.name.clone())
            .collect()
    }

    fn has_served_its_term(&self, backup: &Related<'_>) -> bool {
        backup.age >= backup.finished.term.unwrap_or(self.term())
    }

    fn abandoned(&self, now: Time, listing: &[Listed]) -> Vec<String> {
        let is_silent = |it: &&Listed| now.since(self.sightings[&it.name].unchanged_since) >= ABANDONED_AFTER;
        unfinished(listing).filter(is_silent).map(|it| it.name.clone()).collect()
    }

    /// An unfinished backup may be another cluster's, so it counts only if a member cannot say whether it is writing.
    fn is_being_written(&self, now: Now, members: &Members, listing: &[Listed]) -> bool {
        let is_fresh = |it: &Listed| {
            let sighting = &self.sightings[&it.name];
            let is_recent =
                between(it.modified, now.wall).max(between(now.wall, it.modified)) < WRITER_SILENCE_MAX;
            now.mono.since(sighting.unchanged_since) < WRITER_SILENCE_MAX
                && (sighting.has_appeared || is_recent)
        };
        members.is_writing || (members.has_silent && unfinished(listing).any(is_fresh))
    }

    fn check(&self, related: &[Related<'_>], expired: &[String]) {
        let has_rival = related.iter().any(|it| it.kinship == Kinship::Rival);
        for name in expired {
            let place = related.iter().position(|it| it.listed.name == *name && it.kinship != Kinship::Rival);
            assert_invariant!(place.is_some(), OnlyOursIsDeleted, "{name} is another cluster's");
            let Some((newer, [backup, ..])) = place.map(|place| related.split_at(place)) else { continue };
            let is_free = backup.kinship == Kinship::Own || !has_rival && self.has_served_its_term(backup);
            assert_invariant!(is_free, InheritedKeepsItsTerm, "{name} is {:?} old", backup.age);
            let kept =
                newer.iter().filter(|it| it.finished.is_complete && it.kinship != Kinship::Rival).count();
            let is_surplus = !backup.finished.is_complete || kept >= self.keep;
            assert_invariant!(
                is_surplus,
                NewestAreKept,
                "only {kept} complete backups are newer than {name}"
            );
        }
    }
}

/// Adds `ids` to `known` if they have one in common.
fn follow(known: &mut BTreeSet<String>, ids: &[String]) -> bool {
    let is_shared = ids.iter().any(|id| known.contains(id));
    if is_shared {
        known.extend(ids.iter().cloned());
    }
    is_shared
}

fn unfinished(listing: &[Listed]) -> impl Iterator<Item = &Listed> {
    listing.iter().filter(|it| matches!(it.contents, Contents::Unfinished))
}

/// Zero unless `later` is later.
fn between(earlier: WallTime, later: WallTime) -> Duration {
    Duration::from_millis(u64::try_from(later.0.saturating_sub(earlier.0)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const HOUR: Duration = Duration::from_secs(3600);
    const YEAR_MS: i64 = 365 * 24 * 3_600_000;

    #[test]
    fn a_backup_is_taken_every_interval_and_the_newest_are_kept() {
        let (mut site, mut production) = (Site::default(), Cluster::new("a", "p", HOUR, 3));
        site.run(10 * 60 + 1, &mut [&mut production]);
        assert_eq!(site.minutes_of("p"), [480, 540, 600]);
    }

    #[test]
    fn retention_follows_replaced_and_restarted_members_and_spares_another_cluster() {
        let (mut site, mut predecessor) = (Site::default(), Cluster::new("xyz", "o", HOUR, 2));
        site.run(1, &mut [&mut predecessor]);
        let mut production = Cluster::new("abc", "pqr", HOUR, 2);
        for (disks, runs) in [("abc", "pqr"), ("cde", "rst"), ("efg", "tuv"), ("ghi", "vwx")] {
            production.members = members(disks, runs);
            site.run(60, &mut [&mut production]);
        }
        assert_eq!(site.minutes(), [0, 121, 181]);
    }

    #[test]
    fn a_cluster_that_restarts_as_a_whole_keeps_its_rhythm_and_deletes_its_earlier_backups() {
        let mut site = Site::default();
        for run in ["p", "q", "r", "s", "t", "u", "v"] {
            site.run(90, &mut [&mut Cluster::new("a", run, HOUR, 2)]);
        }
        assert_eq!(site.minutes(), [420, 480, 540, 600]);
    }

    #[test]
    fn a_backup_follows_a_fork_at_once_and_the_last_one_with_lost_writes_stays() {
        let (mut site, mut production) = (Site::default(), Cluster::new("a", "p", HOUR, 2));
        site.run(70, &mut [&mut production]);
        production.members.history = 7;
        for listed in &mut site.listing {
            if let Contents::Finished(finished) = &mut listed.contents {
                finished.has_lost_writes = true;
            }
        }
        site.run(5, &mut [&mut production]);
        assert_eq!(site.minutes(), [60, 70]);
        site.run(3 * 60, &mut [&mut production]);
        assert_eq!(site.minutes(), [60, 190, 250]);
    }

    #[test]
    fn a_member_that_is_cut_off_is_no_rival() {
        let (mut site, mut member) = (Site::default(), Cluster::new("ab", "pq", HOUR, 2));
        member.members.is_writing = true;
        site.run(1, &mut [&mut member]);
        member.members = members("ab", "p");
        site.run(2, &mut [&mut Cluster::new("ab", "q", HOUR, 2), &mut member]);
        assert_eq!(site.minutes(), [1]);
        assert!(!member.last.has_live_rival);
    }

    #[test]
    fn partial_backups_never_push_out_a_complete_one() {
        let (mut site, mut production) = (Site::default(), Cluster::new("a", "p", HOUR, 2));
        site.run(60, &mut [&mut production]);
        production.is_complete = false;
        site.run(5 * 60, &mut [&mut production]);
        assert_eq!(site.minutes(), [0, 240, 300]);
        assert!(production.last.is_degraded);

        production.is_complete = true;
        site.run(2, &mut [&mut production]);
        assert_eq!(site.minutes(), [0, 360]);
    }

    #[test]
    fn a_partial_backup_is_replaced_as_soon_as_one_can_be_complete() {
        let (mut site, mut production) = (Site::default(), Cluster::new("a", "p", HOUR, 3));
        production.is_complete = false;
        site.run(70, &mut [&mut production]);
        assert_eq!(production.last.due, Some(Due::Retry { partial: site.listing[1].name.clone() }));

        production.is_complete = true;
        production.members.is_writing = true;
        site.run(1, &mut [&mut production]);
        assert_eq!(site.minutes(), [0, 60], "another member is at it");

        production.members.is_writing = false;
        site.run(60, &mut [&mut production]);
        assert_eq!((site.minutes(), production.last.due), (vec![71], None));
    }

    #[test]
    fn a_step_of_the_clock_takes_no_backup_and_deletes_none() {
        for step_ms in [YEAR_MS, -YEAR_MS] {
            let (mut site, mut production) = (Site::default(), Cluster::new("a", "p", HOUR, 3));
            site.run(3 * 60 + 10, &mut [&mut production]);
            site.listing.push(unfinished_at(site.minute));
            let before = site.minutes();
            production.clock_error_ms = step_ms;
            site.run(30, &mut [&mut production]);
            assert_eq!(site.minutes(), before);
            assert_eq!(production.last.newest.map(|newest| newest.age), Some(39 * MINUTE));

            // The backup that is named by the wrong clock takes its turn like any other.
            site.run(30, &mut [&mut production]);
            production.clock_error_ms = 0;
            site.run(3 * 60, &mut [&mut production]);
            assert_eq!(site.minutes_of("p"), [300, 360, 420]);
        }
    }

    #[test]
    fn a_member_that_starts_with_its_clock_ahead_deletes_nothing_for_an_interval() {
        let mut site = Site::default();
        site.run(3 * 60, &mut [&mut Cluster::new("a", "p", HOUR, 3)]);
        site.run(59, &mut [&mut Cluster { clock_error_ms: YEAR_MS, ..Cluster::new("a", "q", HOUR, 3) }]);
        assert_eq!(site.minutes_of("p"), [0, 60, 120]);

        // Nor does what it has written hold up the next run.
        site.run(1, &mut [&mut Cluster::new("a", "r", HOUR, 3)]);
        assert_eq!(site.minutes_of("r"), [239]);
    }

    #[test]
    fn a_drill_neither_deletes_nor_delays_the_backups_of_production() {
        // A copy has the same disks, and a restored cluster others.
        for disks in ["a", "z"] {
            for (interval, keep) in [(HOUR, 3), (MINUTE, 1), (MINUTE, 100)] {
                let (mut site, mut production) = (Site::default(), Cluster::new("a", "p", HOUR, 3));
                site.run(3 * 60 + 5, &mut [&mut production]);
                let mut drill = Cluster::new(disks, "d", interval, keep);
                for _ in 0..6 * 60 {
                    site.run(1, &mut [&mut drill, &mut production]);
                    let newest = (site.minute - 1) / 60 * 60;
                    assert_eq!(
                        site.minutes_of("p"),
                        [newest - 120, newest - 60, newest],
                        "{disks} {interval:?}"
                    );
                }
                assert_eq!(production.last.has_live_rival, disks == "a");
            }
        }
    }

    #[test]
    fn a_copy_spares_the_backups_of_a_production_that_can_only_take_partial_ones() {
        let (mut site, mut production) = (Site::default(), Cluster::new("a", "p", HOUR, 2));
        site.run(61, &mut [&mut production]);
        production.is_complete = false;
        site.run(24 * 60, &mut [&mut Cluster::new("a", "d", MINUTE, 1), &mut production]);
        assert_eq!(site.minutes_of("p")[..2], [0, 60]);
    }

    #[test]
    fn an_unfinished_backup_holds_up_the_next_only_if_a_member_may_be_writing_it() {
        // The backup was last written to at minute 5.
        for (is_writing, has_silent, minute, is_due) in [
            (false, false, 5, true),
            (true, false, 9, false),
            (false, true, 5, false),
            (false, true, 6, true),
            (false, true, 1, true),
        ] {
            let members = Members { is_writing, has_silent, ..members("a", "p") };
            let review = Schedule::new(HOUR, 1).review(now(minute, 0), &members, &[unfinished_at(5)]);
            assert_eq!(review.due.is_some(), is_due, "{members:?} at minute {minute}");
        }
    }

    #[test]
    fn an_unfinished_backup_is_deleted_after_a_day_without_a_change() {
        let mut schedule = Schedule::new(HOUR, 1);
        let mut expired = |minute, modified| {
            let listing = [Listed { modified: now(modified, 0).wall, ..unfinished_at(0) }];
            schedule.review(now(minute, 0), &members("a", "p"), &listing).expired.len()
        };
        assert_eq!([expired(0, 0), expired(100, 99), expired(1539, 99), expired(1540, 99)], [0, 0, 0, 1]);
    }

    /// A destination, and the true time.
    #[derive(Default)]
    struct Site {
        listing: Vec<Listed>,
        minute: u32,
    }

    struct Cluster {
        schedule: Schedule,
        members: Members,
        is_complete: bool,
        clock_error_ms: i64,
        last: Review,
    }

    impl Site {
        /// Each cluster lists the destination once a minute, and again after it has taken a backup.
        fn run(&mut self, minutes: u32, clusters: &mut [&mut Cluster]) {
            for _ in 0..minutes {
                for cluster in clusters.iter_mut() {
                    if self.review(cluster) {
                        self.listing.push(cluster.backup(self.minute));
                        self.review(cluster);
                    }
                }
                self.minute += 1;
            }
        }

        fn review(&mut self, cluster: &mut Cluster) -> bool {
            let now = now(self.minute, cluster.clock_error_ms);
            cluster.last = cluster.schedule.review(now, &cluster.members, &self.listing);
            self.listing.retain(|listed| !cluster.last.expired.contains(&listed.name));
            match cluster.last.due {
                Some(Due::Scheduled) => true,
                Some(Due::Retry { .. }) => cluster.is_complete,
                None => false,
            }
        }

        /// When each backup was truly taken.
        fn minutes(&self) -> Vec<u32> {
            self.minutes_of("")
        }

        fn minutes_of(&self, run: &str) -> Vec<u32> {
            let written = self.listing.iter().filter(|listed| listed.name.ends_with(run));
            written.map(|listed| (listed.modified.0 / 60_000) as u32).collect()
        }
    }

    impl Cluster {
        fn new(disks: &str, runs: &str, interval: Duration, keep: usize) -> Cluster {
            let schedule = Schedule::new(interval, keep);
            Cluster {
                schedule,
                members: members(disks, runs),
                is_complete: true,
                clock_error_ms: 0,
                last: Review::default(),
            }
        }

        fn backup(&self, minute: u32) -> Listed {
            let Members { disks, runs, history, .. } = self.members.clone();
            let begun = now(minute, self.clock_error_ms).wall;
            let name = format!("{:020}-{}", begun.0 + YEAR_MS, runs.concat());
            let finished = Finished {
                is_complete: self.is_complete,
                disks,
                runs,
                term: Some(self.schedule.term()),
                history,
                has_lost_writes: false,
            };
            Listed { name, begun, modified: now(minute, 0).wall, contents: Contents::Finished(finished) }
        }
    }

    /// Each letter is an id.
    fn members(disks: &str, runs: &str) -> Members {
        let ids = |letters: &str| letters.chars().map(String::from).collect();
        Members { disks: ids(disks), runs: ids(runs), ..Members::default() }
    }

    fn unfinished_at(minute: u32) -> Listed {
        let time = now(minute, 0).wall;
        Listed { name: "unfinished".to_owned(), begun: time, modified: time, contents: Contents::Unfinished }
    }

    fn now(minute: u32, clock_error_ms: i64) -> Now {
        Now { mono: Time(0) + minute * MINUTE, wall: WallTime(i64::from(minute) * 60_000 + clock_error_ms) }
    }
}
