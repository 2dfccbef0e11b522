//! Decides whether a batch of records waits for the decisions of other transactions.
//!
//! A log write costs every member far more than one more record in it does. So under load a record waits for others, but only for a
//! part of the time that its transaction has taken so far. Waiting is useless if the others are idle, or wait for this transaction's
//! locks. So a wait that gains nothing is followed by writes that do not wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// With fewer undecided transactions, nothing waits.
const UNDECIDED_MIN: usize = 3;
/// Larger groups save almost nothing.
const GROUP_MAX: usize = 32;
pub const DELAY_MAX: Duration = Duration::from_millis(20);
const SKIPS_MAX: u32 = 64;

/// Counts the transactions that will write a decision.
#[derive(Clone, Default)]
pub struct Undecided(Arc<AtomicUsize>);

/// One of them. Drop it before the transaction's next write is queued.
pub struct ExpectedDecision(Undecided);

pub struct GroupCommit {
    undecided: Undecided,
    /// How many writes the last useless wait has cost their wait; 0 after a useful one.
    backoff: u32,
    skips_left: u32,
}

/// How long the record of a transaction of this age may wait.
pub fn delay_for(age: Duration) -> Duration {
    DELAY_MAX.min(age / 2)
}

impl Undecided {
    pub fn add(&self) -> ExpectedDecision {
        self.0.fetch_add(1, Ordering::Relaxed);
        ExpectedDecision(self.clone())
    }

    fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

impl Drop for ExpectedDecision {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl GroupCommit {
    pub fn new(undecided: Undecided) -> GroupCommit {
        GroupCommit { undecided, backoff: 0, skips_left: 0 }
    }

    /// Call it once for each write, with the number of records that are ready.
    pub fn should_wait(&mut self, ready: usize) -> bool {
        let is_skipped = self.skips_left > 0;
        self.skips_left = self.skips_left.saturating_sub(1);
        !is_skipped && self.undecided.count() >= UNDECIDED_MIN && !self.is_complete(ready)
    }

    /// Half of the transactions are enough. The others keep the databases busy meanwhile.
    pub fn is_complete(&self, ready: usize) -> bool {
        ready >= self.undecided.count().min(GROUP_MAX)
    }

    /// A wait has ended, with so many more records than it began with.
    pub fn note_gain(&mut self, records: usize) {
        self.backoff = if records == 0 { (self.backoff * 2).clamp(1, SKIPS_MAX) } else { 0 };
        self.skips_left = self.backoff;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_waits_only_among_others_and_seldom_in_vain() {
        let undecided = Undecided::default();
        let mut group = GroupCommit::new(undecided.clone());
        assert!(!group.should_wait(1));

        let _others: Vec<_> = (0..8).map(|_| undecided.add()).collect();
        assert!(group.should_wait(7) && !group.should_wait(8));

        let mut waits_of_1000 = |gain| {
            (0..1000).filter(|_| group.should_wait(1).then(|| group.note_gain(gain)).is_some()).count()
        };
        assert_eq!(waits_of_1000(1), 1000);
        assert!(waits_of_1000(0) < 25);
        assert!(waits_of_1000(1) >= 1000 - SKIPS_MAX as usize);
    }
}
