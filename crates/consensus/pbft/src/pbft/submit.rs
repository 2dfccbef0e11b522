//! Turns local clients' commands and reads into signed requests, and gets requests to the primary.
//!
//! ```text
//!   commands, reads ──▶ Request ──▶ primary ──▶ a batch
//!                          └─ overdue ──▶ all replicas ──▶ each forwards it to the primary ──▶ executed, or a view change
//! ```
//!
//! The replica that a client talks to plays the client of Castro and Liskov (OSDI 1999, §4.1), and is the request's *origin*. Pending
//! requests wait in the *pool*, which has one queue for each origin. A *slot* is a sequence number. The *view timeout* is how long a
//! backup waits for a request to execute before it tries to replace the primary. A `Token` identifies a local request in the event that
//! answers it.

use consensus::{Event, Out, REPEAT_BYTES_MAX, ReadLevel, Refusal, Token, WriteSeq};
use types::{Command, Now, Slot, Time, planted};

use super::Pbft;
use crate::Request;
use crate::message::Body;

/// How many read requests a replica may have in flight. Reads that arrive meanwhile share the next one.
const INFLIGHT_READS_MAX: usize = 4;

impl Pbft {
    /// Submits local commands as one request, or refuses them if this replica's queue is full.
    ///
    /// Each client session belongs to one replica. Commands of another replica's session are refused too, because peers would reject the
    /// request.
    pub(crate) fn on_propose(&mut self, now: Now, token: Token, commands: Vec<Command>, out: &mut Out<Pbft>) {
        let id = self.config.common.id;
        let is_own = |command: &Command| command.session.owner() == id;
        if !self.config.is_replica(id) || !commands.iter().all(is_own) {
            return self.refuse(token, Refusal::Unsupported, out);
        }
        let commands = self.without_pending(commands);
        if commands.is_empty() {
            return;
        }
        let keys: Vec<_> = commands.iter().map(|it| (it.session, it.number)).collect();
        if self.submit(now, commands) {
            let number = self.pool.last_number();
            self.pending_commands.extend(keys.into_iter().map(|key| (key, number)));
        } else {
            self.refuse(token, Refusal::Busy, out);
        }
    }

    /// Drops the commands that are already in a pending request. Clients retry most under load, when duplicates would cost most.
    fn without_pending(&self, mut commands: Vec<Command>) -> Vec<Command> {
        let is_pending = |it: &Command| {
            let request = self.pending_commands.get(&(it.session, it.number));
            request.is_some_and(|number| self.pool.is_waiting(self.config.common.id, *number))
        };
        // Command 0 opens a session. It is kept if any other command is left, and is never submitted alone.
        commands.retain(|it| it.number == 0 || !is_pending(it));
        if commands.iter().all(|it| it.number == 0) { Vec::new() } else { commands }
    }

    /// Answers a `Local` read, which may be stale, at once. Queues a linearizable one (`ReadIndex`). PBFT has no lease reads.
    ///
    /// A linearizable read is served at the slot of an empty request that is created after the read began. That slot is above everything
    /// that any replica had executed by then (`ReadsAreOrdered`).
    pub(crate) fn on_read(&mut self, token: Token, level: ReadLevel, out: &mut Out<Pbft>) {
        planted!(ReadsUnordered in self.config => if level == ReadLevel::ReadIndex {
            return self.emit(Event::ReadReady { token, at: self.executed }, WriteSeq::NONE, out);
        });
        match level {
            ReadLevel::Local => {
                self.emit(Event::ReadReady { token, at: self.applied }, WriteSeq::NONE, out);
            }

            ReadLevel::ReadIndex if self.config.is_replica(self.config.common.id) => {
                self.reads_queued.push(token)
            }
            ReadLevel::ReadIndex | ReadLevel::Lease => self.refuse(token, Refusal::Unsupported, out),
        }
    }

    /// Submits one empty request for all queued reads.
    pub(crate) fn submit_read_request(&mut self, now: Now, out: &mut Out<Pbft>) {
        if self.reads_queued.is_empty() || self.reads.len() >= INFLIGHT_READS_MAX {
            return;
        }
        let tokens = std::mem::take(&mut self.reads_queued);
        if self.submit(now, Vec::new()) {
            self.reads.insert(self.pool.last_number(), tokens);
        } else {
            tokens.into_iter().for_each(|token| self.refuse(token, Refusal::Busy, out));
        }
    }

    /// Signs a request, adds it to the pool and forwards it. Returns false if this replica's queue has no room.
    fn submit(&mut self, now: Now, commands: Vec<Command>) -> bool {
        let number = self.pool.next_number();
        let request = Request::signed(&self.config, number, self.executed, commands);
        if !self.pool.admit(now.mono, self.executed, request.clone()) {
            return false;
        }
        self.forward(vec![request]);
        true
    }

    /// Sends requests to the primary, or to all replicas during a view change.
    fn forward(&mut self, requests: Vec<Request>) {
        let primary = self.config.primary(self.meta.view).filter(|_| self.meta.active);
        if primary == Some(self.config.common.id) {
            return;
        }
        for body in in_messages(requests) {
            match primary {
                Some(primary) => self.send(primary, body),
                None => self.send_others(body),
            }
        }
    }

    /// Sends this replica's pending requests to a new primary, which may never have seen them.
    pub(crate) fn resubmit(&mut self) {
        let own = self.pool.to_resubmit(self.config.common.id);
        self.forward(own);
    }

    /// Adds a peer's requests to the pool, which silently drops duplicates and whatever exceeds the origin's quota.
    pub(crate) fn on_requests(&mut self, now: Now, requests: Vec<Request>) {
        for request in requests {
            self.pool.admit(now.mono, self.executed, request);
        }
    }

    /// Relays the requests that have waited for half the view timeout.
    ///
    /// This replica's own requests go to all replicas, so that they start view-change timers too. Other origins' requests go to the
    /// primary: a Byzantine origin could otherwise send a request to the backups alone, and make them depose a correct primary.
    pub(crate) fn relay_overdue_requests(&mut self, now: Now) {
        let id = self.config.common.id;
        let timeout = self.view_timeout() / 2;
        let (own, theirs): (Vec<_>, Vec<_>) =
            self.pool.take_overdue(now.mono, timeout, id).into_iter().partition(|it| it.origin == id);
        // A primary's relay would compete with its proposal of the same requests. If they stall, its status sends them.
        if !(self.is_primary() && self.fetches.are_large()) {
            in_messages(own).for_each(|body| self.send_others(body));
        }
        self.forward(theirs);
    }

    /// When the next request becomes overdue.
    pub(crate) fn relay_deadline(&self) -> Option<Time> {
        let timeout = self.view_timeout() / 2;
        // `heads` gives the first request of each queue: since when it has waited, and whether it has been relayed already.
        self.pool.heads().filter(|(_, relayed)| !relayed).map(|(since, _)| since + timeout).min()
    }

    /// Removes an executed request from the pool, and answers this replica's linearizable reads that waited for it.
    pub(crate) fn on_request_executed(&mut self, slot: Slot, request: &Request, out: &mut Out<Pbft>) {
        self.pool.note_executed(slot, request);
        if request.origin == self.config.common.id {
            for command in &request.commands {
                self.pending_commands.remove(&(command.session, command.number));
            }
            for token in self.reads.remove(&request.number).unwrap_or_default() {
                self.emit(Event::ReadReady { token, at: slot }, self.writes.gate(), out);
                self.bound_loss(slot);
            }
        }
    }
}

/// Splits requests into small messages, so that the oldest can execute while the others are still on their way.
fn in_messages(requests: Vec<Request>) -> impl Iterator<Item = Body> {
    let mut requests = requests.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut message = Vec::new();
        let mut bytes = 0;
        while let Some(request) = requests.next_if(|_| bytes < REPEAT_BYTES_MAX) {
            bytes += request.cost_bytes();
            message.push(request);
        }
        (!message.is_empty()).then_some(Body::Requests(message))
    })
}
