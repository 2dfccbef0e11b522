//! The writes of a keyspace's clients on this member that will enter the logs together.
//!
//! ```text
//!   ports ───append, or join───▶ the open round ──closed──▶ each shard's core, run as one scheduler round
//!                                      ▲                                        │
//!                                      └──────── its writes are answered ───────┘
//! ```
//!
//! The [`RoundRule`] says when it is due. Whoever finds it due closes it: the client that completes it, the core that has answered the last
//! round, or its timer. All shards of a keyspace have one round, so they share a message to each peer, and a sync of the journal.
//!
//! Invariants:
//! - `WaitingRoundIsWatched`: while a write waits here, the timer is set, or the [`dispatcher`] is about to look at the round.
//! - `RoundsInOrder`: a core gets its commands in the order in which they entered the round.

#[cfg(test)]
mod tests;

use std::any::Any;
use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use scheduler::{Alarm, Scheduler, Timer};
use tokio::sync::oneshot;
use types::Time;
use types::sync::lock;
use write_queue::{ClosedRound, RoundRule};

use crate::dispatcher::{self, Dispatch};
use crate::inputs::ClientPort;
use crate::mailbox::Rejected;
use crate::merged::{AnyShared, Merged, SharedCommand};
use crate::replies::{Applied, ProposeError};

/// Where the writes of one keyspace wait on one member.
pub(crate) struct OpenRound {
    state: Mutex<State>,
    timer: Timer,
    /// Keeps the timer's thread alive.
    _scheduler: Arc<Scheduler>,
}

#[derive(Default)]
struct State {
    rule: RoundRule,
    parts: Vec<Part>,
    /// Whether the round was due with its first write, and now waits for the other ready tasks.
    is_gathering: bool,
    /// When the timer rings. It may be before the round is due, because moving a timer for each round would cost more.
    alarm: Option<Time>,
}

/// The writes for one shard.
struct Part {
    port: Arc<dyn ClientPort>,
    writes: Vec<RoundWrite>,
}

/// A command in a round. A [`SharedCommand`] gets its `body` and `merged` when it [departs](RoundWrite::depart).
pub(crate) struct RoundWrite {
    pub(crate) body: Bytes,
    pub(crate) timeout: Duration,
    pub(crate) recipient: Recipient,
    pub(crate) merged: Option<Merged>,
}

/// Who gets the outcome of a client's command.
pub(crate) struct Recipient {
    clients: Clients,
    /// `None` until a core has taken the command.
    flight: Option<Flight>,
}

enum Clients {
    One(oneshot::Sender<Result<Applied, ProposeError>>),
    Several(Box<dyn AnyShared>),
}

/// A command's share in a closed round.
struct Flight {
    next: Arc<OpenRound>,
    round: ClosedRound,
    requests: usize,
}

/// How many of a shard's latest commands a request is offered to. A round may have hundreds, of clients with different rights.
const CANDIDATES_MAX: usize = 16;

/// The ready tasks of a thread take far less, unless one of them blocks it.
const GATHERING_MAX: Duration = Duration::from_millis(10);

thread_local! {
    /// Whether this thread runs the cores of a round that it has closed.
    static IS_CLOSING: Cell<bool> = const { Cell::new(false) };
}

impl OpenRound {
    pub(crate) fn new(scheduler: Arc<Scheduler>) -> Arc<OpenRound> {
        Arc::new_cyclic(|round: &Weak<OpenRound>| OpenRound {
            state: Mutex::default(),
            timer: scheduler.timer(round.clone()),
            _scheduler: scheduler,
        })
    }

    /// Adds a command for the core behind `port`.
    pub(crate) fn append(self: &Arc<Self>, port: &Arc<dyn ClientPort>, write: RoundWrite) {
        let (requests, bytes) = (write.requests(), write.body.len());
        let mut state = lock(&self.state);
        state.writes_for(port).push(write);
        self.count_in(state, requests, bytes);
    }

    /// See [`MachineHandle::join_round`](crate::MachineHandle::join_round).
    pub(crate) fn join<S: SharedCommand, Seat>(
        self: &Arc<Self>,
        port: &Arc<dyn ClientPort>,
        bytes: usize,
        timeout: Duration,
        append: impl FnMut(&mut S) -> Option<Seat>,
        start: impl FnOnce() -> (S, Seat),
    ) -> Seat {
        let mut state = lock(&self.state);
        let writes = state.writes_for(port);
        let candidates = writes.iter_mut().rev().take(CANDIDATES_MAX);
        let seat = candidates.filter_map(RoundWrite::as_shared::<S>).find_map(append);
        let seat = seat.unwrap_or_else(|| {
            let (command, seat) = start();
            let recipient = Recipient { clients: Clients::Several(Box::new(command)), flight: None };
            writes.push(RoundWrite { body: Bytes::new(), timeout, recipient, merged: None });
            seat
        });
        self.count_in(state, 1, bytes);
        seat
    }

    /// Closes the round if it is due. A core calls it after it has answered writes.
    pub(crate) fn poll(&self) {
        self.close_if_due(lock(&self.state), now());
    }

    /// Closes the round without waiting, so that a replica that stops still runs what it has accepted.
    pub(crate) fn close_now(&self) {
        let state = lock(&self.state);
        if !state.rule.is_empty() {
            close(state, now());
        }
    }

    fn count_in(self: &Arc<Self>, mut state: MutexGuard<'_, State>, requests: usize, bytes: usize) {
        let (now, is_first) = (now(), state.rule.is_empty());
        state.rule.add(now, requests, bytes);
        if state.is_gathering {
            dispatcher::note_company();
            // This write must not depend on the first one's thread, which may be held up.
            self.set_alarm(&mut state, now, now + GATHERING_MAX);
        } else if is_first && state.rule.is_due(now) {
            // The rule knows nothing of the clients whose requests this thread is about to read.
            state.is_gathering = true;
            drop(state);
            dispatcher::soon(self.clone());
        } else {
            self.close_if_due(state, now);
        }
    }

    fn close_if_due(&self, mut state: MutexGuard<'_, State>, now: Time) {
        let Some(due_at) = state.rule.due_at() else { return };
        // A core that answers at once could close the next round from within this one's, and so on until the stack ends.
        if due_at <= now && !IS_CLOSING.get() {
            return close(state, now);
        }
        self.set_alarm(&mut state, now, due_at);
    }

    /// Has the timer ring at `at`, unless it rings before that anyway.
    fn set_alarm(&self, state: &mut State, now: Time, at: Time) {
        if state.alarm.is_none_or(|alarm| at < alarm) {
            state.alarm = Some(at);
            self.timer.set(Instant::now() + at.since(now));
        }
    }
}

/// Hands each shard its writes, and runs the cores that are idle.
fn close(mut state: MutexGuard<'_, State>, now: Time) {
    let round = state.rule.close(now);
    state.is_gathering = false;
    // Under the lock, so that another thread's round cannot overtake this one (`RoundsInOrder`).
    let offer = |mut part: Part| (part.port.offer_round(round, &mut part.writes), part);
    let offered = Vec::from_iter(state.parts.drain(..).map(offer));
    drop(state);
    let was_closing = IS_CLOSING.replace(true);
    scheduler::round(|| {
        for (offer, part) in offered {
            match offer {
                Ok(true) => part.port.dispatch(),
                Ok(false) => {}
                Err(Rejected::Full) => part.refuse(ProposeError::Busy),
                Err(Rejected::Closed) => part.refuse(ProposeError::Stopped),
            }
        }
    });
    IS_CLOSING.set(was_closing);
}

/// The clock of a round, which cannot be that of one replica.
fn now() -> Time {
    Time(0) + os::since_boot()
}

impl Dispatch for OpenRound {
    fn dispatch(&self) {
        let mut state = lock(&self.state);
        state.is_gathering = false;
        self.close_if_due(state, now());
    }
}

impl Alarm for OpenRound {
    fn ring(self: Arc<Self>) {
        let mut state = lock(&self.state);
        state.alarm = None;
        self.close_if_due(state, now());
    }
}

impl State {
    fn writes_for(&mut self, port: &Arc<dyn ClientPort>) -> &mut Vec<RoundWrite> {
        let position = self.parts.iter().position(|part| Arc::ptr_eq(&part.port, port));
        let position = position.unwrap_or_else(|| {
            self.parts.push(Part { port: port.clone(), writes: Vec::new() });
            self.parts.len() - 1
        });
        &mut self.parts[position].writes
    }
}

impl Part {
    fn refuse(self, error: ProposeError) {
        for write in self.writes {
            write.recipient.send(Err(error));
        }
    }
}

impl RoundWrite {
    fn requests(&self) -> usize {
        self.merged.as_ref().map_or(1, |merged| merged.requests)
    }

    fn as_shared<S: SharedCommand>(&mut self) -> Option<&mut S> {
        let Clients::Several(command) = &mut self.recipient.clients else { return None };
        let command: &mut dyn Any = &mut **command;
        command.downcast_mut()
    }

    /// Completes a shared command, and makes the outcome count as an answer of `round`, for which the `next` one waits.
    pub(crate) fn depart(&mut self, round: ClosedRound, next: &Arc<OpenRound>) {
        if let Clients::Several(command) = &self.recipient.clients {
            let (body, merged) = command.encode();
            self.body = body;
            self.merged = Some(merged);
        }
        self.recipient.flight = Some(Flight { next: next.clone(), round, requests: self.requests() });
    }
}

impl Recipient {
    pub(crate) fn send(self, outcome: Result<Applied, ProposeError>) {
        // First, because the client may write again before this thread goes on.
        if let Some(Flight { next, round, requests }) = self.flight {
            lock(&next.state).rule.handle_answered(now(), round, requests);
        }
        match self.clients {
            Clients::One(client) => drop(client.send(outcome)), // the client may have left
            Clients::Several(command) => command.send(outcome),
        }
    }

    /// Whether the client has left. One of several [withdraws](crate::merged) the command instead.
    pub(crate) fn is_closed(&self) -> bool {
        matches!(&self.clients, Clients::One(client) if client.is_closed())
    }
}

impl From<oneshot::Sender<Result<Applied, ProposeError>>> for Recipient {
    fn from(client: oneshot::Sender<Result<Applied, ProposeError>>) -> Recipient {
        Recipient { clients: Clients::One(client), flight: None }
    }
}
