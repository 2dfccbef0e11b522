//! Delays writes briefly under high concurrency, so that they share a batch.
//!
//! Each batch costs every member a message and a sync, however small it is. Hundreds of clients would make dozens of small
//! batches that queue behind each other. The rules resemble Nagle's algorithm (RFC 896):
//!
//! - G1  A write does not wait if this node has none in flight, or if recent concurrency is low.
//! - G2  Otherwise writes wait until they number half the recent concurrency.
//! - G3  No write waits longer than [`WAIT_MAX`]: with a long round trip, waiting would cost more than it saves.

use std::time::Duration;

use types::Time;

/// G1.
const FEW: usize = 32;

/// G3.
const WAIT_MAX: Duration = Duration::from_millis(5);

/// What "lately" means: with each batch, one of so many writes is forgotten.
const DECAY: usize = 16;

/// Writes that wait, in the order in which they came.
#[derive(Debug)]
pub(crate) struct WriteBatcher<W> {
    writes: Vec<W>,
    /// When the first of them has waited long enough.
    deadline: Option<Time>,
    /// The most that have lately waited or been under way at a time. Those who were just answered are about to come back.
    concurrency: usize,
}

impl<W> Default for WriteBatcher<W> {
    fn default() -> WriteBatcher<W> {
        WriteBatcher { writes: Vec::new(), deadline: None, concurrency: 0 }
    }
}

impl<W> WriteBatcher<W> {
    pub(crate) fn add(&mut self, now: Time, write: W) {
        self.deadline.get_or_insert(now + WAIT_MAX);
        self.writes.push(write);
    }

    pub(crate) fn len(&self) -> usize {
        self.writes.len()
    }

    /// When [`due`](WriteBatcher::due) must be asked again at the latest, if any wait.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    /// Those that go on now, where so many are `under_way`: all, or none.
    pub(crate) fn due(&mut self, now: Time, under_way: usize) -> impl Iterator<Item = W> {
        let waiting = self.writes.len();
        self.concurrency = self.concurrency.max(under_way + waiting);
        let may_go = under_way == 0 || self.concurrency < FEW || 2 * waiting >= self.concurrency;
        let are_due = self.deadline.take_if(|deadline| may_go || *deadline <= now).is_some();
        if are_due {
            self.concurrency -= self.concurrency.div_ceil(DECAY);
        }
        self.writes.drain(..if are_due { waiting } else { 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Time = Time(0);

    /// A hundred writes have just gone on, and so many wait.
    fn under_load(waiting: usize) -> WriteBatcher<usize> {
        let mut write_batcher = WriteBatcher::default();
        (0..100).for_each(|write| write_batcher.add(START, write));
        assert_eq!(write_batcher.due(START, 0).count(), 100);
        (0..waiting).for_each(|write| write_batcher.add(START, write));
        write_batcher
    }

    /// G1.
    #[test]
    fn a_write_does_not_wait_among_few_or_where_none_is_under_way() {
        let goes_on = |mut write_batcher: WriteBatcher<usize>, under_way| {
            write_batcher.add(START, 0);
            write_batcher.due(START, under_way).count() == 1
        };
        assert!(goes_on(WriteBatcher::default(), FEW - 2));
        assert!(!goes_on(WriteBatcher::default(), FEW - 1));
        assert!(goes_on(under_load(0), 0));
        assert!(!goes_on(under_load(0), 1));
    }

    /// G1.
    #[test]
    fn a_crowd_that_has_left_is_forgotten() {
        let mut write_batcher = under_load(0);
        let waits = |write: &usize| {
            write_batcher.add(START, *write);
            let has_waited = write_batcher.due(START, 1).count() == 0;
            write_batcher.due(START, 0).for_each(drop);
            has_waited
        };
        assert_eq!((0..100).take_while(waits).count(), 15);
    }

    /// G2.
    #[test]
    fn writes_go_on_together_and_in_order_once_they_are_half_of_the_crowd() {
        let mut write_batcher = under_load(46);
        assert_eq!(write_batcher.due(START, 10).count(), 0);
        write_batcher.add(START, 46);
        assert!(write_batcher.due(START, 10).eq(0..47));
        assert_eq!((write_batcher.len(), write_batcher.deadline()), (0, None));
    }

    /// G3.
    #[test]
    fn later_writes_do_not_make_the_first_wait_longer() {
        let mut write_batcher = under_load(1);
        write_batcher.add(START + WAIT_MAX / 2, 1);
        assert_eq!(write_batcher.deadline(), Some(START + WAIT_MAX));
        assert_eq!(write_batcher.due(START + WAIT_MAX / 2, 100).count(), 0);
        assert_eq!(write_batcher.due(START + WAIT_MAX, 100).count(), 2);
    }
}
