//! Where many clients write at once, their writes wait for company.
//!
//! A batch costs every member a message and a sync, however little is in it. Left alone, hundreds of clients make dozens of small
//! batches, which then stand in line behind each other. So, much as in Nagle's algorithm (RFC 896):
//!
//! - G1  No write waits while none of this node is under way, or while there have lately been few at a time.
//! - G2  Else writes wait until they are half as many as there have lately been at a time.
//! - G3  None waits longer than [`WAIT_MAX`]: where the way is long, to wait for answers would cost more than it saves.

use std::time::Duration;

use types::Time;

/// G1.
const FEW: usize = 32;

/// G3.
const WAIT_MAX: Duration = Duration::from_millis(5);

/// What "lately" means: with each batch, one of so many writes is forgotten.
const MEMORY: usize = 16;

/// Writes that wait, in the order in which they came.
#[derive(Debug)]
pub(crate) struct Gathering<W> {
    writes: Vec<W>,
    /// When the first of them has waited long enough.
    deadline: Option<Time>,
    /// The most that have lately waited or been under way at a time. Those who were just answered are about to come back.
    crowd: usize,
}

impl<W> Default for Gathering<W> {
    fn default() -> Gathering<W> {
        Gathering { writes: Vec::new(), deadline: None, crowd: 0 }
    }
}

impl<W> Gathering<W> {
    pub(crate) fn add(&mut self, now: Time, write: W) {
        self.deadline.get_or_insert(now + WAIT_MAX);
        self.writes.push(write);
    }

    pub(crate) fn len(&self) -> usize {
        self.writes.len()
    }

    /// When [`due`](Gathering::due) must be asked again at the latest, if any wait.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    /// Those that go on now, where so many are `under_way`: all, or none.
    pub(crate) fn due(&mut self, now: Time, under_way: usize) -> impl Iterator<Item = W> {
        let waiting = self.writes.len();
        self.crowd = self.crowd.max(under_way + waiting);
        let may_go = under_way == 0 || self.crowd < FEW || 2 * waiting >= self.crowd;
        let are_due = self.deadline.take_if(|deadline| may_go || *deadline <= now).is_some();
        if are_due {
            self.crowd -= self.crowd.div_ceil(MEMORY);
        }
        self.writes.drain(..if are_due { waiting } else { 0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Time = Time(0);

    /// A hundred writes have just gone on, and so many wait.
    fn in_a_crowd(waiting: usize) -> Gathering<usize> {
        let mut gathering = Gathering::default();
        (0..100).for_each(|write| gathering.add(START, write));
        assert_eq!(gathering.due(START, 0).count(), 100);
        (0..waiting).for_each(|write| gathering.add(START, write));
        gathering
    }

    /// G1.
    #[test]
    fn a_write_does_not_wait_among_few_or_where_none_is_under_way() {
        let goes_on = |mut gathering: Gathering<usize>, under_way| {
            gathering.add(START, 0);
            gathering.due(START, under_way).count() == 1
        };
        assert!(goes_on(Gathering::default(), FEW - 2));
        assert!(!goes_on(Gathering::default(), FEW - 1));
        assert!(goes_on(in_a_crowd(0), 0));
        assert!(!goes_on(in_a_crowd(0), 1));
    }

    /// G1.
    #[test]
    fn a_crowd_that_has_left_is_forgotten() {
        let mut gathering = in_a_crowd(0);
        let waits = |write: &usize| {
            gathering.add(START, *write);
            let has_waited = gathering.due(START, 1).count() == 0;
            gathering.due(START, 0).for_each(drop);
            has_waited
        };
        assert_eq!((0..100).take_while(waits).count(), 15);
    }

    /// G2.
    #[test]
    fn writes_go_on_together_and_in_order_once_they_are_half_of_the_crowd() {
        let mut gathering = in_a_crowd(46);
        assert_eq!(gathering.due(START, 10).count(), 0);
        gathering.add(START, 46);
        assert!(gathering.due(START, 10).eq(0..47));
        assert_eq!((gathering.len(), gathering.deadline()), (0, None));
    }

    /// G3.
    #[test]
    fn later_writes_do_not_make_the_first_wait_longer() {
        let mut gathering = in_a_crowd(1);
        gathering.add(START + WAIT_MAX / 2, 1);
        assert_eq!(gathering.deadline(), Some(START + WAIT_MAX));
        assert_eq!(gathering.due(START + WAIT_MAX / 2, 100).count(), 0);
        assert_eq!(gathering.due(START + WAIT_MAX, 100).count(), 2);
    }
}
