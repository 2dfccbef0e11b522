//! Decides which waiting call is made next.
//!
//! ```text
//!   enqueue ──▶ the lane of its user and destination: begun work, then new work ──poll──▶ running ──▶ finish
//! ```
//!
//! Invariants:
//!   WithinLimits  no more calls run than the [`Limits`] allow
//!   BegunGoFirst  in a lane, work that has begun goes before new work, but the oldest new call advances in the end
//!   NoHoldUp      where lanes compete, the one with the fewest running calls goes first, so a slow one delays only itself
//!
//! A record can change while its call waits. So the driver asks [`Transaction::is_due`](crate::Transaction::is_due) when the turn comes.

mod lane;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use types::Time;

use self::lane::{Lane, Rank};
use crate::admission::Estimate;
use crate::progress::Answer;

/// An unused lane keeps the duration of its calls for this long, so that the next burst is estimated from its start.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// The calls that wait or run on one member.
#[derive(Debug)]
pub struct Scheduler {
    limits: Limits,
    calls: BTreeMap<Ticket, Entry>,
    lanes: BTreeMap<Arc<Destination>, Lane>,
    /// Those with a call that runs, or that only waits for a limit above its lane.
    users: BTreeMap<Option<String>, User>,
    running: usize,
    /// The running calls that began while their lane was failing.
    running_failing: usize,
    last_ticket: Ticket,
    swept_at: Time,
}

/// How many calls may run at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// So that a takeover of many transactions does not use up the member's sockets.
    all: usize,
    /// Leaves room for the other users.
    user: usize,
    /// Of one user to one host and port.
    destination: usize,
    /// To all destinations together whose last call failed.
    failing: usize,
}

/// Names a lane.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Destination {
    /// Whose calls they are, if authentication is on.
    pub user: Option<String>,
    /// The host and port, or the name of a service.
    pub address: String,
}

/// The more urgent one comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// Services hold something for the transaction until it ends.
    Begun,
    /// Nothing is known to be done yet.
    New,
}

/// What the scheduler knows of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// Its lane.
    pub destination: Destination,
    /// Its place in the lane.
    pub priority: Priority,
    /// This call, and those of its transaction that will follow it in the same lane.
    pub calls_left: u32,
}

/// Names a call from [`Scheduler::enqueue`] until [`Scheduler::finish`]. A later one is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// The calls that wait in one lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backlog<'s> {
    /// The lane.
    pub destination: &'s Destination,
    /// How many wait.
    pub calls: usize,
    /// How long the oldest has waited.
    pub age: Duration,
}

#[derive(Debug)]
struct Entry {
    destination: Arc<Destination>,
    state: State,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Waiting,
    Running { since: Time, is_failing: bool },
}

#[derive(Debug, Default)]
struct User {
    running: usize,
    /// The lanes that have room for their next call.
    ready: BTreeMap<Rank, Arc<Destination>>,
    /// The same for lanes whose last call failed.
    ready_failing: BTreeMap<Rank, Arc<Destination>>,
}

impl Scheduler {
    /// Without any calls.
    pub fn new(limits: Limits) -> Scheduler {
        Scheduler {
            limits,
            calls: BTreeMap::new(),
            lanes: BTreeMap::new(),
            users: BTreeMap::new(),
            running: 0,
            running_failing: 0,
            last_ticket: Ticket(0),
            swept_at: Time(0),
        }
    }

    /// Queues a call. [`poll`](Scheduler::poll) afterwards.
    pub fn enqueue(&mut self, now: Time, call: Call) -> Ticket {
        if now.since(self.swept_at) > IDLE_MAX {
            self.lanes.retain(|_, lane| lane.idle_for(now) <= IDLE_MAX);
            self.swept_at = now;
        }
        let Call { destination, priority, calls_left } = call;
        let destination = Arc::new(destination);
        let ticket = Ticket(self.last_ticket.0 + 1);
        self.last_ticket = ticket;
        self.lanes.entry(destination.clone()).or_default();
        self.change_lane(&destination, |lane| lane.push(now, ticket, priority, calls_left));
        self.calls.insert(ticket, Entry { destination, state: State::Waiting });
        ticket
    }

    /// The next call whose turn has come. It runs from now on.
    pub fn poll(&mut self, now: Time) -> Option<Ticket> {
        let destination = self.next_lane()?.clone();
        let (ticket, is_failing) =
            self.change_lane(&destination, |lane| (lane.begin(now), lane.is_failing()));
        self.calls.insert(ticket, Entry { destination, state: State::Running { since: now, is_failing } });
        self.running += 1;
        self.running_failing += usize::from(is_failing);
        Some(ticket)
    }

    /// Ends a call that runs or waits. `answer` is `None` if it was not made. [`poll`](Scheduler::poll) afterwards.
    pub fn finish(&mut self, now: Time, ticket: Ticket, answer: Option<&Answer>) {
        let Entry { destination, state } = self.calls.remove(&ticket).expect("a call is finished once");
        match state {
            State::Waiting => self.change_lane(&destination, |lane| lane.withdraw(ticket)),
            State::Running { since, is_failing } => {
                self.running -= 1;
                self.running_failing -= usize::from(is_failing);
                self.change_lane(&destination, |lane| lane.end(now, since, answer));
            }
        }
    }

    /// Whether any call waits for its turn.
    pub fn has_backlog(&self) -> bool {
        self.calls.len() > self.running
    }

    /// The lanes in which calls wait.
    pub fn backlogs(&self, now: Time) -> impl Iterator<Item = Backlog<'_>> {
        self.lanes.iter().filter_map(move |(destination, lane)| {
            Some(Backlog { destination, calls: lane.waiting(), age: lane.age(now)? })
        })
    }

    /// What a new transaction can expect of a lane.
    pub fn estimate(&self, now: Time, destination: &Destination) -> Estimate {
        self.lanes.get(destination).map(|lane| lane.estimate(now)).unwrap_or_default()
    }

    /// The same for every lane that has calls.
    pub fn estimates(&self, now: Time) -> impl Iterator<Item = (&Destination, Estimate)> {
        let busy = self.lanes.iter().filter(|(_, lane)| lane.running() + lane.waiting() > 0);
        busy.map(move |(destination, lane)| (&**destination, lane.estimate(now)))
    }

    fn next_lane(&self) -> Option<&Arc<Destination>> {
        if self.running >= self.limits.all {
            return None;
        }
        let has_room_for_failing = self.running_failing < self.limits.failing;
        // Without authentication all calls are of one user, and nobody else needs room.
        let users =
            self.users.iter().filter(|(name, user)| name.is_none() || user.running < self.limits.user);
        let candidates = users.flat_map(|(_, user)| {
            let failing = user.ready_failing.first_key_value().filter(|_| has_room_for_failing);
            user.ready.first_key_value().into_iter().chain(failing)
        });
        candidates.min_by_key(|(rank, _)| **rank).map(|(_, destination)| destination)
    }

    /// Every change of a lane goes through here, so that its user's count and index follow it.
    fn change_lane<T>(&mut self, destination: &Arc<Destination>, change: impl FnOnce(&mut Lane) -> T) -> T {
        let lane = self.lanes.get_mut(&**destination).expect("a lane with calls is kept");
        let user = self.users.entry(destination.user.clone()).or_default();
        if let Some(rank) = lane.rank(self.limits.destination) {
            user.index_of(lane).remove(&rank);
        }
        user.running -= lane.running();
        let result = change(lane);
        user.running += lane.running();
        if let Some(rank) = lane.rank(self.limits.destination) {
            user.index_of(lane).insert(rank, destination.clone());
        }
        if user.running == 0 && user.ready.is_empty() && user.ready_failing.is_empty() {
            self.users.remove(&destination.user);
        }
        result
    }
}

impl User {
    fn index_of(&mut self, lane: &Lane) -> &mut BTreeMap<Rank, Arc<Destination>> {
        if lane.is_failing() { &mut self.ready_failing } else { &mut self.ready }
    }
}

impl Limits {
    /// For one destination, unless a setting says otherwise.
    pub const DESTINATION_DEFAULT: usize = 64;

    /// The other limits rise with that for a destination, so that one destination cannot take all calls.
    pub fn for_destination(calls_max: usize) -> Limits {
        assert!(calls_max > 0, "a destination gets at least one call");
        let unit = calls_max.max(Limits::DESTINATION_DEFAULT);
        Limits { all: 8 * unit, user: 6 * unit, destination: calls_max, failing: 3 * unit }
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::for_destination(Limits::DESTINATION_DEFAULT)
    }
}
