//! The one queue in which requests wait for room: before a shard's log, an eventual keyspace's core, a member's limit on writes, or a
//! saturated thread. Its caller says only whether there is room.
//!
//! Requests wait in *flows*, which take turns. Serving a request advances its flow's start tag by the request's cost. The flow with the
//! lowest tag is next, and among equal tags the one that has waited longest for its turn. So flows without costs simply alternate.
//! An empty flow keeps its tag until the others have caught up, so a client gains nothing by leaving and coming back at once.
//!
//! Within a flow the oldest request is next, unless clients have just left (`order`).
//!
//! # Source
//! Goyal, Vin and Cheng, "Start-time Fair Queuing" (SIGCOMM 1996).

mod order;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use types::{Time, planted};

use self::order::Order;
use crate::planted::Bugs;

/// How often all requests are looked at. Otherwise a departure would be noticed only at its turn, too late to change the order.
const SWEEP_INTERVAL: Duration = Duration::from_millis(50);

/// A request as its caller stores it.
pub trait Waiter {
    /// Whether nobody wants it to run any more.
    fn has_left(&self) -> bool;

    /// When it must leave the queue.
    fn deadline(&self) -> Time {
        Time(u64::MAX)
    }

    /// How far serving it sets its flow back, relative to the other flows.
    fn cost(&self) -> u64 {
        0
    }
}

/// Requests of type `T`, in flows that are named by `F`.
#[derive(Debug)]
pub struct WaitQueue<T, F = ()> {
    flows: BTreeMap<F, Flow<T>>,
    /// Every flow, the next one first.
    turns: BTreeMap<Turn, F>,
    /// The start tag of the request that was served last. New flows begin with it.
    virtual_time: u64,
    order: Order,
    /// How many requests the flows have.
    len: usize,
    /// What the last sweep has removed, and the caller has not been given yet.
    departed: VecDeque<T>,
    sweep_at: Time,
    /// Makes places and turns unique, and breaks their ties.
    last_number: u64,
    pub(crate) bugs: Bugs,
}

/// Where a request stands in its flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// When the request first arrived.
    pub since: Time,
    number: u64,
}

/// How a request leaves the queue.
#[derive(Debug)]
pub(crate) enum Exit<T> {
    Served(T, Place),
    /// Its client has left, or its deadline has passed.
    Departed(T),
}

#[derive(Debug)]
struct Flow<T> {
    turn: Turn,
    /// How many newer requests have been served since the oldest was.
    overtaken: u32,
    waiters: BTreeMap<Place, T>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    start_tag: u64,
    /// Since when the flow has waited for this turn.
    since: Time,
    number: u64,
}

impl<T, F> Default for WaitQueue<T, F> {
    fn default() -> WaitQueue<T, F> {
        WaitQueue {
            flows: BTreeMap::new(),
            turns: BTreeMap::new(),
            virtual_time: 0,
            order: Order::default(),
            len: 0,
            departed: VecDeque::new(),
            sweep_at: Time(0),
            last_number: 0,
            bugs: Bugs::default(),
        }
    }
}

impl<T: Waiter, F: Ord + Clone> WaitQueue<T, F> {
    /// Adds a request that first arrived at `since`. One that was turned away and comes back so returns to its old place, and so does
    /// its flow.
    pub fn push(&mut self, flow: F, since: Time, waiter: T) -> Place {
        let number = self.next_number();
        let flow = self.flows.entry(flow).or_insert_with_key(|key| {
            let turn = Turn { start_tag: self.virtual_time, since, number };
            self.turns.insert(turn, key.clone());
            Flow { turn, overtaken: 0, waiters: BTreeMap::new() }
        });
        let place = Place { since, number };
        flow.waiters.insert(place, waiter);
        self.len += 1;
        place
    }

    /// Removes the request that must run now, and drops those whose clients have left.
    ///
    /// `has_room` is asked about the next request of each flow, in the order of their turns. A flow that is passed over keeps its turn.
    pub fn pop(&mut self, now: Time, mut has_room: impl FnMut(&T) -> bool) -> Option<(T, Place)> {
        loop {
            if let Exit::Served(waiter, place) = self.poll(now, &mut has_room)? {
                return Some((waiter, place));
            }
        }
    }

    /// Removes a request whose client has left, sooner than a sweep would. Returns whether it was still waiting.
    pub fn withdraw(&mut self, now: Time, flow: &F, place: Place) -> bool {
        self.remove_departed(now, flow, place).is_some()
    }

    /// A client that arrived at `since` has left while its request was not in the queue.
    pub fn note_departure(&mut self, now: Time, since: Time) {
        self.order.note_departure(now, now.since(since));
    }

    /// Whether [`pop`](WaitQueue::pop) would find a request with room.
    pub fn is_ready(&self, now: Time, has_room: impl FnMut(&T) -> bool) -> bool {
        self.next(now, has_room).is_some()
    }

    /// Whether a client has left lately, so that the newest requests go first.
    pub fn has_recent_departure(&self, now: Time) -> bool {
        self.order.has_recent_departure(now)
    }

    /// Whether a request that arrived at `since` has waited clearly longer than every client that has left lately, if there is any.
    pub fn has_outlasted(&self, now: Time, since: Time) -> bool {
        self.order.has_outlasted(now, since)
    }

    /// The flows that have requests, in the order of their turns, each with the arrival of its oldest.
    pub fn flows(&self) -> impl DoubleEndedIterator<Item = (&F, Time)> {
        self.turns.values().filter_map(|key| Some((key, self.flows[key].waiters.first_key_value()?.0.since)))
    }

    /// How many requests wait.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether no request waits.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// As [`pop`](WaitQueue::pop), but it first returns each request whose client has left. Call it until it returns `None`.
    pub(crate) fn poll(&mut self, now: Time, has_room: impl FnMut(&T) -> bool) -> Option<Exit<T>> {
        self.sweep(now);
        if let Some(waiter) = self.departed.pop_front() {
            return Some(Exit::Departed(waiter));
        }
        let (flow, place) = self.next(now, has_room)?;
        self.take(now, &flow, place)
    }

    /// Removes the newest request of a flow, out of turn.
    pub(crate) fn take_newest(&mut self, now: Time, flow: &F) -> Option<Exit<T>> {
        let place = *self.flows.get(flow)?.waiters.last_key_value()?.0;
        self.take(now, flow, place)
    }

    /// Removes all requests.
    pub(crate) fn take_all(&mut self) -> Vec<T> {
        self.turns.clear();
        self.len = 0;
        let waiting =
            std::mem::take(&mut self.flows).into_values().flat_map(|flow| flow.waiters.into_values());
        self.departed.drain(..).chain(waiting).collect()
    }

    fn next(&self, now: Time, mut has_room: impl FnMut(&T) -> bool) -> Option<(F, Place)> {
        self.turns.values().find_map(|key| {
            let flow = &self.flows[key];
            let oldest = flow.waiters.first_key_value()?;
            let serves_oldest = self.order.serves_oldest(now, oldest.0.since, flow.overtaken);
            planted!(NewestAlwaysWins in self.bugs => let serves_oldest = false);
            let (place, waiter) = if serves_oldest { oldest } else { flow.waiters.last_key_value()? };
            has_room(waiter).then(|| (key.clone(), *place))
        })
    }

    /// A request whose client has left costs its flow no turn.
    fn take(&mut self, now: Time, key: &F, place: Place) -> Option<Exit<T>> {
        let number = self.next_number();
        let flow = self.flows.get_mut(key)?;
        if is_over(now, flow.waiters.get(&place)?, self.bugs) {
            return self.remove_departed(now, key, place).map(Exit::Departed);
        }
        let waiter = flow.waiters.remove(&place)?;
        let has_overtaken = flow.waiters.first_key_value().is_some_and(|(oldest, _)| *oldest < place);
        flow.overtaken = if has_overtaken { flow.overtaken + 1 } else { 0 };

        // A flow that was passed over has saved up no turns.
        self.virtual_time = self.virtual_time.max(flow.turn.start_tag);
        self.turns.remove(&flow.turn);
        flow.turn = Turn { start_tag: self.virtual_time.saturating_add(waiter.cost()), since: now, number };
        self.turns.insert(flow.turn, key.clone());
        self.note_removal(key);
        Some(Exit::Served(waiter, place))
    }

    fn sweep(&mut self, now: Time) {
        if now < self.sweep_at {
            return;
        }
        self.sweep_at = now + SWEEP_INTERVAL;
        let mut over = Vec::new();
        for (key, flow) in &self.flows {
            let waiters = flow.waiters.iter().filter(|(_, waiter)| is_over(now, *waiter, self.bugs));
            over.extend(waiters.map(|(place, _)| (key.clone(), *place)));
        }
        for (key, place) in over {
            let waiter = self.remove_departed(now, &key, place);
            self.departed.extend(waiter);
        }
    }

    fn remove_departed(&mut self, now: Time, key: &F, place: Place) -> Option<T> {
        let waiter = self.flows.get_mut(key)?.waiters.remove(&place)?;
        self.note_departure(now, place.since);
        self.note_removal(key);
        Some(waiter)
    }

    /// Counts a request that has left the flow `key`, and forgets the empty flows that owe the others nothing.
    fn note_removal(&mut self, key: &F) {
        self.len -= 1;
        self.forget_if_settled(key);
        while let Some(first) = self.turns.values().next().cloned()
            && self.forget_if_settled(&first)
        {}
    }

    /// Returns whether it has forgotten the flow. Once nothing waits, no flow is owed anything.
    fn forget_if_settled(&mut self, key: &F) -> bool {
        let Flow { turn, waiters, .. } = &self.flows[key];
        let is_settled = waiters.is_empty() && (turn.start_tag <= self.virtual_time || self.len == 0);
        if is_settled {
            self.turns.remove(turn);
            self.flows.remove(key);
        }
        is_settled
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

/// The only reasons for which a request is dropped (PatientIsServed).
fn is_over(now: Time, waiter: &impl Waiter, bugs: Bugs) -> bool {
    planted!(AbandonedIsAdmitted in bugs => return waiter.deadline() <= now);
    waiter.has_left() || waiter.deadline() <= now
}
