//! How far a restore raises revisions and zxids, so that clients never see them go back.
//!
//! No keyspace takes a million writes in a second. So the last revision that a destination knows, plus one for each microsecond since
//! then, exceeds all that were given out. That bound does not depend on the moment that is restored, and grows faster than any keyspace.
//! So it also exceeds what an earlier restore from the destination has led to.
//!
//! Where no revision is known, the clock in microseconds has the same properties, but is a far larger number.

use types::ColdSort;

/// Where that clock starts: 2026-01-01. Revisions stay exact in JSON for centuries.
const CLOCK_START_MS: i64 = 1_767_225_600_000;
const WRITES_PER_MS_MAX: i64 = 1000;
/// How far the clock of a restore may be behind the cluster's.
const CLOCK_ERROR_MS: i64 = 10_000;
/// How far ahead of the clock a repair or a forced promotion sets revisions (`keyspaces::fork`).
const FORK_MARGIN: i64 = 1 << 32;

/// What a timeline or a backup says that a keyspace has reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownRevision {
    /// The keyspace's name.
    pub keyspace: String,
    /// Its revision or zxid.
    pub revision: i64,
    /// The last time at which that was current, in milliseconds since 1970.
    pub time_ms: i64,
}

/// How one keyspace is raised.
#[derive(Clone, Copy)]
pub struct Bump {
    /// What is added at least.
    pub by: i64,
    floor: i64,
}

/// How the keyspaces of one restore are raised.
#[derive(Clone, Copy)]
pub enum Bumps<'a> {
    /// By the operator's number.
    Given(i64),
    /// Above all that clients can have seen, at a million writes a second.
    Estimated {
        /// What the destination knows.
        known: &'a [KnownRevision],
        /// The moment that is restored.
        moment_ms: i64,
        /// The wall clock when the restore began.
        now_ms: i64,
    },
}

impl Bump {
    /// By exactly this much.
    pub fn given(by: i64) -> Bump {
        Bump { by, floor: 0 }
    }

    /// The revision at which a keyspace goes on that was saved at `revision`.
    pub fn raise(self, revision: i64) -> i64 {
        revision.saturating_add(self.by).max(self.floor)
    }
}

impl Bumps<'_> {
    /// What a restore records, to go on with the same bumps when it is [`resumed`](Bumps::resumed).
    pub(super) fn record(self) -> i64 {
        match self {
            Bumps::Given(by) => by,
            Bumps::Estimated { now_ms, .. } => now_ms,
        }
    }

    pub(super) fn resumed(mut self, record: i64) -> Self {
        // A smaller number is the `--bump-revision` of another command.
        if let Bumps::Estimated { now_ms, .. } = &mut self
            && record > CLOCK_START_MS
        {
            *now_ms = record;
        }
        self
    }

    /// The bump of one keyspace.
    pub fn of(self, keyspace: &str) -> Bump {
        let (known, moment_ms, now_ms) = match self {
            Bumps::Given(by) => return Bump::given(by),
            Bumps::Estimated { known, moment_ms, now_ms } => (known, moment_ms, now_ms),
        };
        let writes_since = |time_ms: i64| {
            now_ms
                .saturating_sub(time_ms)
                .max(0)
                .saturating_add(CLOCK_ERROR_MS)
                .saturating_mul(WRITES_PER_MS_MAX)
        };
        let mut known: Vec<_> = known.iter().filter(|it| it.keyspace == keyspace).collect();
        known.cold_sort_by_key(|it| std::cmp::Reverse(it.time_ms));
        let Some(latest) = known.first() else {
            let passing = |time_ms| writes_since(time_ms).saturating_add(FORK_MARGIN);
            return Bump { by: passing(moment_ms), floor: passing(CLOCK_START_MS) };
        };
        // An earlier revision counts only if no later one has passed it: an empty successor's has not.
        let (mut highest, mut floor) = (i64::MIN, 0);
        for it in &known {
            if it.revision > highest {
                (highest, floor) =
                    (it.revision, it.revision.saturating_add(writes_since(it.time_ms)).max(floor));
            }
        }
        Bump { by: writes_since(latest.time_ms), floor }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOST_MS: i64 = 1_800_000_000_000;
    const MINUTE_MS: i64 = 60_000;
    const DAY_MS: i64 = 86_400_000;

    /// The revision after a restore of `(revision, moment_ms)`.
    fn raised(known: &[(i64, i64)], (revision, moment_ms): (i64, i64), now_ms: i64) -> i64 {
        let of_default =
            |&(revision, time_ms)| KnownRevision { keyspace: "default".to_owned(), revision, time_ms };
        let known: Vec<_> = known.iter().map(of_default).collect();
        Bumps::Estimated { known: &known, moment_ms, now_ms }.of("default").raise(revision)
    }

    #[test]
    fn a_revision_rises_by_what_can_have_been_lost_whichever_moment_is_restored() {
        for moment in [(5000, LOST_MS), (100, LOST_MS - DAY_MS)] {
            assert_eq!(raised(&[(5000, LOST_MS)], moment, LOST_MS + MINUTE_MS), 70_005_000);
        }
    }

    #[test]
    fn a_second_restore_goes_on_above_the_first_and_its_writes() {
        for known in [&[(200, LOST_MS)][..], &[]] {
            let first = raised(known, (100, LOST_MS - DAY_MS), LOST_MS + MINUTE_MS);
            assert!(raised(known, (200, LOST_MS), LOST_MS + 2 * MINUTE_MS) >= first + 60_000_000);
        }
    }

    #[test]
    fn only_a_successor_that_went_on_takes_the_place_of_its_predecessor() {
        let (old, later_ms) = ((5000, LOST_MS), LOST_MS + DAY_MS);
        assert_eq!(raised(&[old, (80_000_000, later_ms)], old, later_ms), 90_000_000);
        assert_eq!(raised(&[old, (1, later_ms)], old, later_ms), raised(&[old], old, later_ms));
    }

    #[test]
    fn a_resumed_restore_keeps_its_bumps() {
        let at = |now_ms| Bumps::Estimated { known: &[], moment_ms: LOST_MS, now_ms };
        let (first, second) = (at(LOST_MS + MINUTE_MS), at(LOST_MS + DAY_MS));
        assert_eq!(second.resumed(first.record()).of("a").raise(7), first.of("a").raise(7));
        assert_eq!(Bumps::Given(5).resumed(9).of("a").raise(100), 105);
    }
}
