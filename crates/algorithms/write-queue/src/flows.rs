//! The waiting writes, in flows that take turns, so that a flood of one kind does not starve a lock's renewal.

use std::collections::{VecDeque, vec_deque};

use types::Time;

use crate::queue::Arrival;
use crate::windows::LARGE_BYTES;

/// Further flows share a queue. Otherwise a flood in which each write is of its own kind would get a turn for each write.
const FLOWS_MAX: usize = 32;
const OVERFLOW: u64 = u64::MAX;

#[derive(Debug)]
pub(crate) struct Waiting<W> {
    pub(crate) arrival: Arrival,
    pub(crate) write: W,
}

/// Large writes and scripts wait for more than others do, so they are never in front of others in one flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Key {
    flow: u64,
    pub(crate) is_large: bool,
    pub(crate) may_hold: bool,
}

/// Which write of a flow is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Oldest,
    Newest,
}

/// Writes of one kind, in their order of arrival. Never empty.
#[derive(Debug)]
pub(crate) struct Flow<W> {
    pub(crate) key: Key,
    /// How many newer writes have been taken since the oldest was.
    pub(crate) overtaken: u32,
    /// Since when it has waited for its turn.
    in_line_since: Time,
    writes: VecDeque<Waiting<W>>,
}

/// In the order of their turns.
#[derive(Debug)]
pub(crate) struct Flows<W>(VecDeque<Flow<W>>);

impl<W> Flow<W> {
    pub(crate) fn peek(&self, end: End) -> &Arrival {
        let waiting = if end == End::Oldest { self.writes.front() } else { self.writes.back() };
        &waiting.expect("an empty flow is removed").arrival
    }

    pub(crate) fn since(&self) -> Time {
        self.peek(End::Oldest).since
    }
}

impl<W> Flows<W> {
    pub(crate) fn new() -> Flows<W> {
        Flows(VecDeque::new())
    }

    pub(crate) fn push(&mut self, arrival: Arrival, write: W) {
        let mut key =
            Key { flow: arrival.flow, is_large: arrival.bytes >= LARGE_BYTES, may_hold: arrival.may_hold };
        if self.0.len() >= FLOWS_MAX && self.0.iter().all(|flow| flow.key != key) {
            key.flow = OVERFLOW;
        }
        let waiting = Waiting { arrival, write };
        match self.0.iter_mut().find(|flow| flow.key == key) {
            Some(flow) => {
                // A write that a script has turned away returns to its old place.
                let place = flow.writes.partition_point(|other| other.arrival.since <= arrival.since);
                flow.writes.insert(place, waiting);
            }
            None => {
                // So does its flow. Otherwise a lock's renewal that claims each of its member's turns would leave them all to other scripts.
                let place = self.0.partition_point(|other| other.in_line_since <= arrival.since);
                let flow = Flow { key, overtaken: 0, in_line_since: arrival.since, writes: [waiting].into() };
                self.0.insert(place, flow);
            }
        }
    }

    pub(crate) fn iter(&self) -> vec_deque::Iter<'_, Flow<W>> {
        self.0.iter()
    }

    /// Takes a write of the flow at `position`, whose next turn then comes after those of all others.
    pub(crate) fn take(&mut self, now: Time, position: usize, end: End) -> Waiting<W> {
        let mut flow = self.0.remove(position).expect("the position is that of a flow");
        let (taken, overtaken) = match end {
            End::Oldest => (flow.writes.pop_front(), 0),
            End::Newest => (flow.writes.pop_back(), flow.overtaken + 1),
        };
        if !flow.writes.is_empty() {
            self.0.push_back(Flow { overtaken, in_line_since: now, ..flow });
        }
        taken.expect("an empty flow is removed")
    }

    /// Removes the writes that `is_unwanted` chooses.
    pub(crate) fn extract(&mut self, mut is_unwanted: impl FnMut(&Waiting<W>) -> bool) -> Vec<Waiting<W>> {
        let mut unwanted = Vec::new();
        self.0.retain_mut(|flow| {
            for waiting in std::mem::take(&mut flow.writes) {
                if is_unwanted(&waiting) { unwanted.push(waiting) } else { flow.writes.push_back(waiting) }
            }
            !flow.writes.is_empty()
        });
        unwanted
    }

    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|flow| flow.writes.len()).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
