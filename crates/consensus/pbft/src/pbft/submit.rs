//! From a client's wish to a request in the log: at the replica that was asked, and at those that watch over it.
//!
//! ```text
//!   commands, reads ──flush──▶ Request ──▶ primary ──▶ a batch
//!                                 └─ not executed for a while ──▶ everybody ──▶ primary ──▶ … or another view
//! ```

use consensus::{Event, Out, ReadLevel, Refusal, Token, WriteSeq};
use types::{Command, Now, Slot, Time};

use super::Pbft;
use crate::Request;
use crate::message::Body;

/// Requests of a replica for read points that wait at a time; reads that come meanwhile share the next one.
const INFLIGHT_READS_MAX: usize = 4;

impl Pbft {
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

    /// What of these does not wait already. Whoever asks again asks for nothing new, and another request would only take a slot
    /// from others: where there is much to do, everybody asks again.
    fn without_pending(&self, mut commands: Vec<Command>) -> Vec<Command> {
        let is_pending = |it: &Command| {
            let request = self.pending_commands.get(&(it.session, it.number));
            request.is_some_and(|number| self.pool.is_waiting(self.config.common.id, *number))
        };
        // What opens a session goes with every request that needs it.
        commands.retain(|it| it.number == 0 || !is_pending(it));
        if commands.iter().all(|it| it.number == 0) { Vec::new() } else { commands }
    }

    /// A read's point is where a request of ours, made after the read was asked for, ends up in the log (P7).
    pub(crate) fn on_read(&mut self, token: Token, level: ReadLevel, out: &mut Out<Pbft>) {
        match level {
            ReadLevel::Local => {
                self.emit(Event::ReadReady { token, at: self.applied }, WriteSeq::NONE, out);
            }
            ReadLevel::ReadIndex if planted!(self, ReadsUnordered) => {
                self.emit(Event::ReadReady { token, at: self.executed }, WriteSeq::NONE, out);
            }
            ReadLevel::ReadIndex if self.config.is_replica(self.config.common.id) => {
                self.reads_queued.push(token)
            }
            ReadLevel::ReadIndex | ReadLevel::Lease => self.refuse(token, Refusal::Unsupported, out),
        }
    }

    /// One request serves all reads that wait for one.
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

    /// Wants something ordered. Returns whether there is room for it.
    fn submit(&mut self, now: Now, commands: Vec<Command>) -> bool {
        let number = self.pool.next_number();
        let request = Request::signed(&self.config, number, self.executed, commands);
        if !self.pool.admit(now.mono, self.executed, request.clone()) {
            return false;
        }
        self.forward(vec![request]);
        true
    }

    /// Sends requests to whoever orders them; while that is nobody, to everybody.
    fn forward(&mut self, requests: Vec<Request>) {
        let primary = self.config.primary(self.meta.view).filter(|_| self.meta.active);
        match primary {
            _ if requests.is_empty() => {}
            Some(primary) if primary == self.config.common.id => {}
            Some(primary) => self.send(primary, Body::Requests(requests)),
            None => self.send_others(Body::Requests(requests)),
        }
    }

    /// A view has begun: its primary may not know what we want.
    pub(crate) fn resubmit(&mut self) {
        let own = self.pool.waiting_of(self.config.common.id);
        self.forward(own);
    }

    pub(crate) fn on_requests(&mut self, now: Now, requests: Vec<Request>) {
        for request in requests {
            self.pool.admit(now.mono, self.executed, request);
        }
    }

    /// Whoever waits for long tells everybody; and everybody tells the primary, which then has no excuse.
    pub(crate) fn relay_overdue_requests(&mut self, now: Now) {
        let id = self.config.common.id;
        let timeout = self.view_timeout() / 2;
        let (own, theirs): (Vec<_>, Vec<_>) =
            self.pool.take_overdue(now.mono, timeout, id).into_iter().partition(|it| it.origin == id);
        if !own.is_empty() {
            self.send_others(Body::Requests(own));
        }
        self.forward(theirs);
    }

    /// When a request has to be passed on.
    pub(crate) fn relay_deadline(&self) -> Option<Time> {
        let timeout = self.view_timeout() / 2;
        self.pool.heads().filter(|(_, relayed)| !relayed).map(|(since, _)| since + timeout).min()
    }

    /// A request was executed: it answers the reads that waited for it.
    pub(crate) fn on_request_executed(&mut self, slot: Slot, request: &Request, out: &mut Out<Pbft>) {
        self.pool.note_executed(slot, request);
        if request.origin == self.config.common.id {
            for command in &request.commands {
                self.pending_commands.remove(&(command.session, command.number));
            }
            for token in self.reads.remove(&request.number).unwrap_or_default() {
                self.emit(Event::ReadReady { token, at: slot }, self.writes.gate(), out);
            }
        }
    }
}
