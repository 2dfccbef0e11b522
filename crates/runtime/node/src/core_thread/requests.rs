//! Admits clients' writes, reads and administrative requests, and hands them to the submitter.

use std::time::Duration;

use bytes::Bytes;
use consensus::{AdminRequest, FaultModel, ReadLevel, Role, Status, SubmitRequest, Submitter, WriteSeq};
use sim_hooks::{planted, reached};
use types::{Now, Slot, Time};
use write_queue::{ClosedRound, Pass};

use super::CoreThread;
use super::clock_wait::ClockWait;
use crate::cluster_time::{self, Agreement};
use crate::driven::Driven;
use crate::inputs::{AdminReply, ApplyInput, ClientInput, WriteReply};
use crate::open_round::RoundWrite;
use crate::pause::SettlingChange;
use crate::replies::{AdminError, ProposeError, ReadError};
use crate::shared::Clock;
use crate::tap::LogEnd;
use crate::waiters::{AdminWaiter, ReadReply, ReadWaiter, Waiters, refuse_read};

/// Commands of this node's clients that may be outstanding; beyond this they are told to try again.
pub(super) const WRITES_OUTSTANDING_MAX: usize = 16_384;

/// An encoded command, its deadline, and the recipient of its outcome.
pub(super) struct Write {
    pub(super) body: Bytes,
    pub(super) deadline: Time,
    pub(super) reply: WriteReply,
    /// Boxed, because few writes have one.
    pub(super) pass: Option<Box<Pass>>,
}

impl Write {
    pub(super) fn submit(self, now: Now, clock: Clock, submitter: &mut Submitter, waiters: &mut Waiters) {
        let body = if self.reply.is_withdrawn() { Bytes::new() } else { self.body };
        let ticket = submitter.submit(now.mono, SubmitRequest::Write(body), self.deadline);
        waiters.add_write(ticket, self.reply, clock.tick(now.mono));
        if let Some(pass) = self.pass {
            waiters.add_pass(ticket, *pass);
        }
    }

    pub(super) fn refuse(self, error: ProposeError) {
        if let WriteReply::Client(reply, _) = self.reply {
            reply.send(Err(error));
        }
    }

    #[cfg(development)]
    pub(super) fn refuse_and_keep(self) -> Write {
        let kept =
            Write { body: self.body.clone(), deadline: self.deadline, reply: WriteReply::Alarm, pass: None };
        self.refuse(ProposeError::Busy);
        kept
    }
}

impl<P: Driven> CoreThread<P> {
    /// Under BFT the bulk lane to the leader carries more than commands, and the other replicas would send the commands again.
    pub(super) const MAY_DROP_FORWARDED: bool = matches!(P::CAPABILITIES.fault, FaultModel::Crash);

    /// Begins or ends the time in which the replica settles after a pause of the process. A pause that has also stopped the monotonic
    /// clock ends its lease.
    pub(super) fn note_pauses(&mut self, now: Now) {
        if self.lease_reads {
            self.shared.second_clock.follow(self.shared.clock.started + Duration::from_nanos(now.mono.0), || {
                reached!("a step of the wall clock ends a lease", if self.core.lease_until(now).is_some());
                self.core.forfeit_lease(now);
                self.shared.read_lease.publish(None, self.core.status().committed);
            });
        }
        planted!(ThawRunsAbandonedCommands => return);
        match self.settling.poll(now.mono, &self.shared.pauses) {
            Some(SettlingChange::Begun(pause)) => {
                reached!("a write waits in a replica through a pause", if self.writes() > 0);
                if Self::MAY_DROP_FORWARDED {
                    self.forwarded.clear();
                }
                self.postpone_deadlines(pause);
            }
            Some(SettlingChange::Ended) => self.abandon_unwanted_writes(),
            None => {}
        }
    }

    /// Where clients set no deadline, a request's time limit is for the attempts to run it. None was made during a pause.
    fn postpone_deadlines(&mut self, pause: Duration) {
        if self.shared.timers.get().is_none_or(|binding| binding.have_clients_deadlines()) {
            return;
        }
        self.submitter.postpone(pause);
        self.waiters.postpone_reads(pause);
        for write in &mut self.admitted {
            write.deadline = write.deadline + pause;
        }
    }

    pub(super) fn client(&mut self, now: Now, input: ClientInput) {
        match input {
            ClientInput::Round { round, writes } => self.take_round(now, round, writes),
            ClientInput::Write { body, timeout, reply } => self.write(now, body, timeout, reply),
            ClientInput::Read { timeout, reply } => self.read(now, timeout, ReadReply::Client(reply)),
            ClientInput::Question(ask) => self.question(now, ask),
            ClientInput::AdminRequest { admin, timeout, reply } => self.admin(now, admin, timeout, reply),
            ClientInput::ExpireAll => {
                self.refuse_queued();
                self.submitter.expire_all(&mut self.outcomes);
                self.waiters.expire(Time(u64::MAX), &self.peers, &self.shared.metrics);
            }
            ClientInput::FreeSpace => self.queue_for_apply(ApplyInput::FreeSpace, WriteSeq::NONE),
            ClientInput::LogEnd { hold, reply } => {
                let Status { role, epoch, last, .. } = self.core.status();
                let is_leader = role == Role::Leader;
                if let Some(hold) = hold {
                    self.held_until = is_leader.then(|| now.mono + hold);
                }
                reply.send(LogEnd { epoch, last, is_leader }).ok(); // the cut may have been given up
            }
            ClientInput::Unapplied { reply } => {
                reply.send(self.core.unapplied_entries()).ok(); // the caller may have gone
            }
            ClientInput::Drain { drained } => {
                self.refuse_queued();
                self.draining = true;
                self.drained = Some(drained);
            }
        }
    }

    fn take_round(&mut self, now: Now, round: ClosedRound, writes: Vec<RoundWrite>) {
        if round.requests > 1 {
            self.commit_notices.shared();
        }
        for mut write in writes {
            write.depart(round, &self.open_round);
            self.write(now, write.body, write.timeout, WriteReply::Client(write.recipient, write.merged));
        }
    }

    pub(super) fn write(&mut self, now: Now, body: Bytes, timeout: Duration, reply: WriteReply) {
        let is_full = self.writes() >= WRITES_OUTSTANDING_MAX;
        let deadline = now.mono + timeout;
        match reply {
            WriteReply::Client(reply, _) if is_full || self.draining => {
                let error = if is_full { ProposeError::Busy } else { ProposeError::Stopped };
                reply.send(Err(error));
            }
            WriteReply::Client(..) => self.admit_or_queue(now, Write { body, deadline, reply, pass: None }),
            // The node's own commands do not wait: a timer's command can only be abandoned once the submitter has it.
            _ => Write { body, deadline, reply, pass: None }.submit(
                now,
                self.shared.clock,
                &mut self.submitter,
                &mut self.waiters,
            ),
        }
    }

    #[inline]
    pub(super) fn admit(&mut self, now: Now, write: Write) {
        self.next_entry.add(now.mono, write.reply.requests(), write.body.len());
        self.admitted.push(write);
    }

    /// Passes the writes that wait to the core and the submitter, if their entry is due. Returns `false` if they go on waiting.
    pub(super) fn release_writes(&mut self, now: Now) -> bool {
        self.held_until.take_if(|until| *until <= now.mono);
        if self.waits_for_clocks(now) || self.held_until.is_some() {
            return false;
        }
        if self.next_entry.is_in_flight() && self.core.status().committed >= self.appended {
            self.next_entry.handle_committed(now.mono);
        }
        if !self.next_entry.is_due(now.mono) {
            return self.next_entry.is_empty();
        }
        self.next_entry.close(now.mono);
        self.appended = Slot(u64::MAX); // until the flush has told
        self.needs_flush = true;
        for input in self.forwarded.drain(..) {
            self.core.step(now, input, &mut self.out);
        }
        for write in self.admitted.drain(..) {
            write.submit(now, self.shared.clock, &mut self.submitter, &mut self.waiters);
        }
        true
    }

    /// Updates the wait for the other members' clocks, and returns whether it holds requests back.
    fn waits_for_clocks(&mut self, now: Now) -> bool {
        if self.clock_wait == ClockWait::Over {
            return false;
        }
        let is_unheard = cluster_time::agreement() == Agreement::Unheard;
        // This batch may have read the time just before the clocks were compared.
        let is_stale = now.wall.0.abs_diff(cluster_time::now().0) > cluster_time::TOLERANCE_MS;
        let has_leader = self.core.status().leader.is_some();
        self.clock_wait = self.clock_wait.next(now.mono, is_unheard || is_stale, has_leader);
        self.clock_wait.deadline().is_some()
    }

    /// When [`release_writes`](CoreThread::release_writes) must run again, if any wait.
    pub(super) fn writes_deadline(&self) -> Option<Time> {
        self.next_entry.due_at().map(|due_at| self.held_until.unwrap_or(due_at))
    }

    /// Notes which commit later writes wait for. Only a leader gets the rounds of several members. A sole member has no messages to save,
    /// and under BFT the bulk lane to the leader carries more than writes, so their writes wait for no commit.
    pub(super) fn note_appended(&mut self, Status { role, last, membership, .. }: &Status) {
        let gathers = *role == Role::Leader
            && membership.members.len() > 1
            && P::CAPABILITIES.fault == FaultModel::Crash;
        self.appended = if gathers { *last } else { Slot::ZERO };
    }

    /// Stops retrying the commands whose clients have left (`NoRetryWithoutClient`).
    pub(super) fn abandon_unwanted_writes(&mut self) {
        planted!(RetryWithoutClient => return);
        self.submitter.abandon_if(|ticket| self.waiters.forget_if_unwanted(ticket));
        self.submitter.withdraw_if(|ticket| self.waiters.is_withdrawn(ticket));
    }

    /// How many admitted writes have no answer yet.
    pub(super) fn writes(&self) -> usize {
        self.waiters.writes() + self.next_entry.requests()
    }

    pub(super) fn read(&mut self, now: Now, timeout: Duration, reply: ReadReply) {
        if self.draining {
            return refuse_read(reply, ReadError::Stopped, &self.peers);
        }
        let deadline = now.mono + timeout;
        let level = if self.lease_reads { ReadLevel::Lease } else { ReadLevel::ReadIndex };
        let ticket = self.submitter.submit(now.mono, SubmitRequest::Read(level), deadline);
        self.waiters.add_read(ticket, ReadWaiter { deadline, reply });
    }

    fn admin(&mut self, now: Now, admin: AdminRequest, timeout: Duration, reply: AdminReply) {
        if self.draining {
            reply.send(Err(AdminError::Stopped)).ok(); // the client may have left
            return;
        }
        let deadline = now.mono + timeout;
        let ticket = self.submitter.submit(now.mono, SubmitRequest::Admin(admin), deadline);
        self.waiters.add_admin(ticket, AdminWaiter { deadline, reply });
    }
}
