//! Simulated time and the queue of future events.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use types::Time;

/// Future events. Events of the same moment come out in the order in which they were scheduled, so that a run
/// depends on nothing but its seed.
#[derive(Debug)]
pub(crate) struct Queue<E> {
    now: Time,
    scheduled: u64,
    /// The moment, the order, and the place in `events`: a heap moves what it holds again and again, and events are large.
    heap: BinaryHeap<Reverse<(Time, u64, usize)>>,
    events: Vec<Option<E>>,
    /// Places in `events` that are empty.
    free: Vec<usize>,
}

impl<E> Queue<E> {
    pub(crate) fn new() -> Queue<E> {
        Queue { now: Time(0), scheduled: 0, heap: BinaryHeap::new(), events: Vec::new(), free: Vec::new() }
    }

    /// The moment of the event that came out last: time since the run began.
    pub(crate) fn now(&self) -> Time {
        self.now
    }

    /// Schedules `event`; a moment in the past means now.
    pub(crate) fn at(&mut self, at: Time, event: E) {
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
    pub(crate) fn next_before(&mut self, limit: Time) -> Option<E> {
        if self.heap.peek().is_none_or(|Reverse((at, ..))| *at >= limit) {
            self.now = self.now.max(limit);
            return None;
        }
        let Reverse((at, _, place)) = self.heap.pop()?;
        self.now = at;
        self.free.push(place);
        self.events[place].take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_in_time_order_and_ties_in_the_order_they_were_scheduled() {
        let mut queue = Queue::new();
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
