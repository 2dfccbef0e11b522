//! Pending client requests, from their arrival at the core to their answer.
//!
//! The submitter identifies requests by tickets; this module maps tickets back to clients. A read is answered in two steps: its
//! read index is found, then that slot is applied.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use consensus::Refusal;
use trace_spans::Tick;
use transport::{Peers, answer_frame};
use types::{Epoch, Slot, Time};
use write_queue::Pass;

use crate::inputs::{AdminReply, NOT_LEADER, Question, QuestionReply, WriteReply};
use crate::metrics::Metrics;
use crate::replies::{AdminError, Applied, ProposeError, ReadError};
use tokio::sync::oneshot;

/// The requests that have no answer yet.
#[derive(Default)]
pub(crate) struct Waiters {
    /// With the time at which each was submitted.
    writes: HashMap<u64, (WriteReply, Tick)>,
    /// How many requests `writes` stand for.
    write_requests: usize,
    /// The commands among `writes` that a leader's timers proposed, with the epoch that it led in.
    timer_writes: BTreeMap<u64, Epoch>,
    /// The passes of the commands among `writes` that have one, and of those that have ended since the queue last asked.
    passes: BTreeMap<u64, Pass>,
    ended_passes: Vec<Pass>,
    reads: HashMap<u64, ReadWaiter>,
    admin_requests: HashMap<u64, AdminWaiter>,
    /// Requests that wait for a slot to be applied, by that slot, each with its deadline.
    awaiting_apply: BTreeMap<Slot, Vec<(Time, ReadReply)>>,
}

/// A read that waits for its read index.
pub(crate) struct ReadWaiter {
    pub(crate) deadline: Time,
    pub(crate) reply: ReadReply,
}

/// An admin request that is not done yet.
pub(crate) struct AdminWaiter {
    pub(crate) deadline: Time,
    pub(crate) reply: AdminReply,
}

/// A request that is answered once a slot is applied here: a read's index, or the entry of an admin request.
pub(crate) enum ReadReply {
    /// A reading client.
    Client(oneshot::Sender<Result<(), ReadError>>),
    /// A question to the timers, which may be answered early if it is a renewal.
    Question(Question, Option<EarlyAnswer>),
    /// The client of an admin request.
    AdminRequest(AdminReply),
}

/// Lets the leader of `epoch` confirm a renewal before its read index is applied (`RenewalCountsOnArrival`).
pub(crate) struct EarlyAnswer {
    pub(crate) epoch: Epoch,
    pub(crate) not_before: Time,
}

/// What the core thread must still do after a request has ended.
pub(crate) enum Ended {
    /// Nothing.
    Answered,
    /// The node's name was not published: try again.
    PublicationFailed,
    /// The node's name is published.
    Published,
}

impl Waiters {
    pub(crate) fn add_write(&mut self, ticket: u64, reply: WriteReply, submitted: Tick) {
        if let WriteReply::Timer(epoch) = reply {
            self.timer_writes.insert(ticket, epoch);
        }
        self.write_requests += reply.requests();
        self.writes.insert(ticket, (reply, submitted));
    }

    pub(crate) fn add_pass(&mut self, ticket: u64, pass: Pass) {
        self.passes.insert(ticket, pass);
    }

    pub(crate) fn take_ended_passes(&mut self) -> Vec<Pass> {
        std::mem::take(&mut self.ended_passes)
    }

    fn remove_write(&mut self, ticket: u64) -> Option<(WriteReply, Tick)> {
        if !self.passes.is_empty() {
            self.ended_passes.extend(self.passes.remove(&ticket));
        }
        self.writes.remove(&ticket).inspect(|(reply, _)| self.write_requests -= reply.requests())
    }

    pub(crate) fn add_read(&mut self, ticket: u64, read: ReadWaiter) {
        self.reads.insert(ticket, read);
    }

    pub(crate) fn add_admin(&mut self, ticket: u64, admin: AdminWaiter) {
        self.admin_requests.insert(ticket, admin);
    }

    /// How many writes wait. A merged command counts once for each of its clients.
    pub(crate) fn writes(&self) -> usize {
        self.write_requests
    }

    /// Whether any request waits for a slot to be applied.
    pub(crate) fn has_awaiting_apply(&self) -> bool {
        !self.awaiting_apply.is_empty()
    }

    /// A command was executed.
    pub(crate) fn applied(&mut self, ticket: u64, mut applied: Result<Applied, ProposeError>) -> Ended {
        let Some((reply, submitted)) = self.remove_write(ticket) else { return Ended::Answered };
        if let Ok(applied) = &mut applied {
            applied.timing.submitted = submitted;
        }
        match reply {
            // The client may have gone away; its command is executed all the same.
            WriteReply::Client(reply, _) => reply.send(applied),
            WriteReply::Publication if applied.is_err() => return Ended::PublicationFailed,
            WriteReply::Publication => return Ended::Published,
            WriteReply::Timer(_) => drop(self.timer_writes.remove(&ticket)),
            WriteReply::Alarm => {}
        }
        Ended::Answered
    }

    /// A read round has succeeded. A renewal gets no early answer unless `leads_in` still gives its epoch: the round may have been
    /// another leader's.
    pub(crate) fn confirm_early_answer(&mut self, ticket: u64, leads_in: impl FnOnce() -> Option<Epoch>) {
        if let Some(ReadWaiter { reply: ReadReply::Question(_, early), .. }) = self.reads.get_mut(&ticket) {
            early.take_if(|early| leads_in() != Some(early.epoch));
        }
    }

    /// Offers each renewal that is due for an early answer to `answer`, with its epoch and read index. Without an answer it waits on.
    pub(crate) fn answer_early(
        &mut self,
        now: Time,
        peers: &Peers,
        answer: &mut dyn FnMut(&Bytes, Epoch, Slot) -> Option<Bytes>,
    ) {
        for (read_index, waiting) in &mut self.awaiting_apply {
            let mut place = 0;
            while let Some((_, reply)) = waiting.get(place) {
                let answered = match reply {
                    ReadReply::Question(ask, Some(early)) if early.not_before <= now => {
                        answer(&ask.body, early.epoch, *read_index)
                    }
                    _ => None,
                };
                if let Some(answered) = answered
                    && let (_, ReadReply::Question(ask, _)) = waiting.swap_remove(place)
                {
                    answer_question(ask.reply, answered, peers);
                } else {
                    place += 1;
                }
            }
        }
    }

    /// Sets a read's index to `at`. Returns the read if that slot is `applied` already, and otherwise keeps it until it is.
    pub(crate) fn set_read_index(&mut self, ticket: u64, at: Slot, applied: Slot) -> Option<ReadReply> {
        let read = self.reads.remove(&ticket)?;
        if at <= applied {
            return Some(read.reply);
        }
        self.awaiting_apply.entry(at).or_default().push((read.deadline, read.reply));
        None
    }

    /// Completes an admin request whose entry, if it has one, is at `at`. Returns its reply if there is nothing left to apply.
    pub(crate) fn done(&mut self, ticket: u64, at: Option<Slot>, applied: Slot) -> Option<ReadReply> {
        let AdminWaiter { deadline, reply } = self.admin_requests.remove(&ticket)?;
        let reply = ReadReply::AdminRequest(reply);
        match at {
            Some(at) if at > applied => {
                self.awaiting_apply.entry(at).or_default().push((deadline, reply));
                None
            }
            _ => Some(reply),
        }
    }

    /// Everything up to `applied` is applied: returns the reads that waited for it.
    pub(crate) fn reached(&mut self, applied: Slot) -> Vec<ReadReply> {
        if self.awaiting_apply.first_key_value().is_none_or(|(first, _)| *first > applied) {
            return Vec::new();
        }
        let later = self.awaiting_apply.split_off(&applied.next());
        let reached = std::mem::replace(&mut self.awaiting_apply, later);
        reached.into_values().flatten().map(|(_, reply)| reply).collect()
    }

    /// A request was refused (`Some`), or its time is up.
    pub(crate) fn failed(
        &mut self,
        ticket: u64,
        refusal: Option<Refusal>,
        peers: &Peers,
        metrics: &Metrics,
    ) -> Ended {
        if let Some((reply, _)) = self.writes.get(&ticket) {
            metrics.proposals_failed.add(reply.requests() as u64);
            return self.applied(ticket, Err(propose_error(refusal)));
        }
        if let Some(read) = self.reads.remove(&ticket) {
            let counter = if refusal.is_some() { &metrics.reads_failed } else { &metrics.reads_slow };
            counter.add(1);
            refuse_read(read.reply, read_error(refusal), peers);
        }
        if let Some(admin) = self.admin_requests.remove(&ticket) {
            admin.reply.send(Err(refusal.map_or(AdminError::Unknown, AdminError::Refused))).ok();
        }
        Ended::Answered
    }

    /// Ends the requests whose slot was not applied before their deadline.
    pub(crate) fn expire(&mut self, now: Time, peers: &Peers, metrics: &Metrics) {
        for waiting in self.awaiting_apply.values_mut() {
            let (over, rest): (Vec<_>, Vec<_>) =
                std::mem::take(waiting).into_iter().partition(|(deadline, _)| *deadline <= now);
            *waiting = rest;
            metrics.reads_slow.add(over.len() as u64);
            for (_, reply) in over {
                refuse_read(reply, ReadError::TimedOut, peers);
            }
        }
        self.awaiting_apply.retain(|_, waiting| !waiting.is_empty());
    }

    /// Moves the deadlines of all reads later by `delay`.
    pub(crate) fn postpone_reads(&mut self, delay: std::time::Duration) {
        let asking = self.reads.values_mut().map(|read| &mut read.deadline);
        let answered = self.awaiting_apply.values_mut().flatten().map(|(deadline, _)| deadline);
        for deadline in asking.chain(answered) {
            *deadline = *deadline + delay;
        }
    }

    /// Forgets a command if its client has left, and returns whether it has.
    pub(crate) fn forget_if_unwanted(&mut self, ticket: u64) -> bool {
        matches!(self.writes.get(&ticket), Some((WriteReply::Client(reply, _), _)) if reply.is_closed())
            && self.remove_write(ticket).is_some()
    }

    /// Whether one of the clients of a merged command has left.
    pub(crate) fn is_withdrawn(&self, ticket: u64) -> bool {
        self.writes.get(&ticket).is_some_and(|(reply, _)| reply.is_withdrawn())
    }

    /// Whether a timer's command is outstanding.
    pub(crate) fn has_timer_writes(&self) -> bool {
        !self.timer_writes.is_empty()
    }

    /// Forgets the commands that timers proposed in any epoch but `leads_in`, and returns their tickets.
    pub(crate) fn forget_timer_writes(&mut self, leads_in: Option<Epoch>) -> Vec<u64> {
        let mut forgotten = Vec::new();
        self.timer_writes.retain(|ticket, proposed_in| {
            let is_ours = Some(*proposed_in) == leads_in;
            if !is_ours {
                forgotten.push(*ticket);
            }
            is_ours
        });
        for ticket in &forgotten {
            self.remove_write(*ticket);
        }
        forgotten
    }

    /// Answers every waiting request with `Stopped`.
    pub(crate) fn stop(self, peers: &Peers) {
        for (reply, _) in self.writes.into_values() {
            if let WriteReply::Client(reply, _) = reply {
                reply.send(Err(ProposeError::Stopped));
            }
        }
        let awaiting_index = self.reads.into_values().map(|read| read.reply);
        let awaiting_apply = self.awaiting_apply.into_values().flatten().map(|(_, reply)| reply);
        let admin_requests =
            self.admin_requests.into_values().map(|admin| ReadReply::AdminRequest(admin.reply));
        let replies = awaiting_index.chain(awaiting_apply).chain(admin_requests);
        replies.for_each(|reply| refuse_read(reply, ReadError::Stopped, peers));
    }
}

/// Answers a question to the timers.
pub(crate) fn answer_question(reply: QuestionReply, answer: Bytes, peers: &Peers) {
    match reply {
        QuestionReply::Here(reply) => drop(reply.send(answer)),
        QuestionReply::Peer { to, id } => peers.send_control(to, answer_frame(id, &answer)),
    }
}

pub(crate) fn refuse_read(reply: ReadReply, error: ReadError, peers: &Peers) {
    match reply {
        ReadReply::Client(reply) => drop(reply.send(Err(error))),
        ReadReply::Question(ask, _) => answer_question(ask.reply, NOT_LEADER.into(), peers),
        ReadReply::AdminRequest(reply) => {
            let stops = error == ReadError::Stopped;
            reply.send(Err(if stops { AdminError::Stopped } else { AdminError::Unknown })).ok();
        }
    }
}

fn propose_error(refusal: Option<Refusal>) -> ProposeError {
    match refusal {
        Some(Refusal::NoLeader | Refusal::NotLeader) => ProposeError::NoLeader,
        Some(Refusal::Busy | Refusal::Unsupported | Refusal::Transferring | Refusal::Change(_)) => {
            ProposeError::Busy
        }
        None => ProposeError::Unknown,
    }
}

fn read_error(refusal: Option<Refusal>) -> ReadError {
    match refusal {
        Some(Refusal::NoLeader | Refusal::NotLeader) => ReadError::NoLeader,
        Some(_) | None => ReadError::TimedOut,
    }
}
