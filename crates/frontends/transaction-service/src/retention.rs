//! For how long each part of a finished transaction is kept.
//!
//! ```text
//!   its end ── records ──▶ │ ── results ──▶ │ ── ids ──▶ │
//!     every record, listed   the record of    the id and
//!     and audited            a client's id    its outcome
//! ```

use std::time::Duration;

use transaction_recovery::{Bugs, Clocks, Horizon, Retention};

/// A repetition gets the first result for this long. A result can be 300 times as large as its id, so it is not kept for as long.
const RESULT_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// How long finished transactions are remembered. Both times count from a transaction's end.
#[derive(Clone, Copy, Debug)]
pub struct RetentionTimes {
    /// For the record of every transaction.
    pub records: Duration,
    /// For an id that a client has chosen. It is never forgotten before its record.
    pub ids: Duration,
}

/// One value for each stage.
#[derive(Clone, Copy)]
pub struct Stages<T> {
    pub records: T,
    pub results: T,
    pub ids: T,
}

impl RetentionTimes {
    pub(crate) fn stages(self) -> Stages<Duration> {
        let ids = self.ids.max(self.records);
        Stages { records: self.records, results: RESULT_RETENTION.clamp(self.records, ids), ids }
    }
}

impl Stages<Retention> {
    /// For a leader that takes over `now`, at this `position` of the log.
    pub fn new(times: RetentionTimes, now: Clocks, position: u64) -> Stages<Retention> {
        let Stages { records, results, ids } = times.stages();
        let start = |keep_for| Retention::new(keep_for, now, position, Bugs::default());
        Stages { records: start(records), results: start(results), ids: start(ids) }
    }

    /// All go by one reading, so stages of equal length end together.
    pub fn horizons(&mut self, now: Clocks, position: u64) -> Stages<Horizon> {
        Stages {
            records: self.records.horizon(now, position),
            results: self.results.horizon(now, position),
            ids: self.ids.horizon(now, position),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_stage_ends_before_the_one_that_it_follows() {
        let hours = |count: u64| Duration::from_secs(count * 3600);
        for (records, ids, expected) in
            [(1, 168, [1, 24, 168]), (48, 168, [48, 48, 168]), (1, 2, [1, 2, 2]), (720, 168, [720; 3])]
        {
            let stages = RetentionTimes { records: hours(records), ids: hours(ids) }.stages();
            assert_eq!([stages.records, stages.results, stages.ids], expected.map(hours));
        }
    }
}
