//! Simulated time and the queue of future events.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use types::Time;

use crate::violation::Violation;

/// More events than this at one instant are a livelock.
const SAME_MOMENT_MAX: u64 = 100_000;
/// More events than this in one run mean that messages multiply without bound.
const EVENTS_MAX: u64 = 5_000_000;

/// Future events. Events of the same moment come out in the order in which they were scheduled, so that a run
/// depends on nothing but its seed.
#[derive(Debug)]
pub struct Queue<E> {
    now: Time,
    scheduled: u64,
    /// The moment, the order, and the place in `events`: a heap moves what it holds again and again, and events are large.
    heap: BinaryHeap<Reverse<(Time, u64, usize)>>,
    events: Vec<Option<E>>,
    /// Places in `events` that are empty.
    free: Vec<usize>,
    taken: u64,
    /// The time of the last event that was taken, and how many were taken at that time.
    same_moment: (Time, u64),
}

impl<E> Default for Queue<E> {
    fn default() -> Queue<E> {
        Queue {
            now: Time(0),
            scheduled: 0,
            heap: BinaryHeap::new(),
            events: Vec::new(),
            free: Vec::new(),
            taken: 0,
            same_moment: (Time(0), 0),
        }
    }
}

impl<E> Queue<E> {
    /// The moment of the event that came out last: time since the run began.
    pub fn now(&self) -> Time {
        self.now
    }

    /// Schedules `event`; a moment in the past means now.
    pub fn at(&mut self, at: Time, event: E) {
        let at = at.max(self.now);
        self.scheduled += 1;
        let place = self.free.pop().unwrap_or(self.events.len());
        match self.events.get_mut(place) {
            Some(empty) => *empty = Some(event),
            None => self.events.push(Some(event)),
        }
        self.heap.push(Reverse((at, self.scheduled, place)));
    }

    /// Takes the next event that comes before `limit` and moves time to it; or moves time to `limit`.
    pub fn next_before(&mut self, limit: Time) -> Option<E> {
        if self.heap.peek().is_none_or(|Reverse((at, ..))| *at >= limit) {
            self.now = self.now.max(limit);
            return None;
        }
        let Reverse((at, _, place)) = self.heap.pop()?;
        self.now = at;
        self.free.push(place);
        self.taken += 1;
        self.same_moment = (at, if self.same_moment.0 == at { self.same_moment.1 + 1 } else { 1 });
        self.events[place].take()
    }

    /// The number of events taken so far.
    pub fn taken(&self) -> u64 {
        self.taken
    }

    /// Fails a run that would never end.
    pub(crate) fn check_progress(&self) -> Result<(), Violation> {
        let ((now, at_once), taken) = (self.same_moment, self.taken);
        if at_once <= SAME_MOMENT_MAX && taken <= EVENTS_MAX {
            return Ok(());
        }
        let detail = format!("{at_once} things happened at {now:?}, {taken} so far");
        Err(Violation { check: "time goes on", detail })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_in_time_order_and_ties_in_the_order_they_were_scheduled() {
        let mut queue = Queue::default();
        for (at, event) in [(5, 'c'), (1, 'a'), (5, 'd'), (2, 'b'), (9, 'z')] {
            queue.at(Time(at), event);
        }
        let seen: String = std::iter::from_fn(|| queue.next_before(Time(9))).collect();
        assert_eq!(seen, "abcd");
        assert_eq!(queue.now(), Time(9), "time moves to the limit");
        queue.at(Time(3), 'y');
        assert_eq!(queue.next_before(Time(20)), Some('z'));
        assert_eq!(queue.next_before(Time(20)), Some('y'), "the past is now, behind what was there");
    }
}
