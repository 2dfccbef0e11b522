//! The archive's settings, and how its interval is divided.
//!
//! ```text
//!   a write ──▶ next cut ──▶ next upload begins ──▶ it hangs, and is repeated ──▶ stored
//!               ≤ 1/4         ≤ 1/2                  1/4 of the interval          one upload
//! ```

use std::time::Duration;

use types::planted;

use crate::archive::{Bugs, millis};

/// Between two cuts, at most. A restore to a time is this exact.
const CUT_PERIOD_MAX: Duration = Duration::from_secs(1);

/// A member does not know how long an upload takes. It allows half the interval for one, and at least this.
const UPLOAD_ALLOWANCE_MIN: Duration = Duration::from_secs(3);
/// The archive is far behind after this many intervals, and never sooner than the minimum.
const INTERVALS_BEHIND: u32 = 6;
const BEHIND_MIN: Duration = Duration::from_secs(60);

/// What the operator and the cluster's version have decided.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How far the archive may be behind the cluster, besides one upload.
    pub interval: Duration,
    /// The least time between two bases of a shard.
    pub base_interval: Duration,
    /// How far back it reaches.
    pub retention: Duration,
    /// Between two verifications.
    pub verify_interval: Duration,
    /// How long a file stays after the index has ceased to name it, for restores that have read an earlier index.
    pub deletion_delay: Duration,
    /// Whether a timeline that is missing is begun anew in any destination.
    pub creates_missing: bool,
    /// For the simulator.
    pub bugs: Bugs,
}

/// How the age of the newest stored cut compares with the interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lag {
    /// The promise holds.
    Kept,
    /// It is broken.
    Late,
    /// It has been broken for several intervals.
    FarBehind,
}

impl Settings {
    /// Between two cuts.
    pub fn cut_period(&self) -> Duration {
        CUT_PERIOD_MAX.min(self.interval / 4)
    }

    /// Judges the age of the newest cut that is stored.
    pub fn judge(&self, lag: Duration) -> Lag {
        if lag > BEHIND_MIN.max(INTERVALS_BEHIND * self.interval) {
            Lag::FarBehind
        } else if lag > self.interval + UPLOAD_ALLOWANCE_MIN.max(self.interval / 2) {
            Lag::Late
        } else {
            Lag::Kept
        }
    }

    /// Between the starts of two uploads.
    pub(super) fn flush_period(&self) -> Duration {
        self.interval / 2
    }

    /// How long an upload or a read may be without progress before something else is tried.
    pub(super) fn patience(&self) -> Duration {
        self.interval / 4
    }

    /// A file that is still needed is stored anew at this age. The old one is then needed for one more retention (`NeedsNoOldFile`).
    pub(super) fn renewal_age_ms(&self) -> i64 {
        planted!(NeverRenews in self.bugs => return i64::MAX);
        millis(self.retention / 2).max(1)
    }

    /// Within this time a running writer begins to upload a cut from after now.
    pub(in crate::archive) fn longest_silence(&self) -> Duration {
        self.flush_period() + self.cut_period()
    }

    #[cfg(test)]
    pub(in crate::archive) fn example() -> Settings {
        Settings {
            interval: Duration::from_secs(4),
            base_interval: Duration::from_secs(3600),
            retention: Duration::from_secs(86_400),
            verify_interval: Duration::from_secs(3600),
            deletion_delay: Duration::from_secs(60),
            creates_missing: false,
            bugs: Bugs::default(),
        }
    }
}
