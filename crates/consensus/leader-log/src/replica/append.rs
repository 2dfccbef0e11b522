//! The follower's side of replication.
//!
//! ```text
//!   Append{prev} ── prev matches? ──no──▶ Rejected{hint}: the leader can match at most up to there
//!                        │yes
//!         skip what is here already ──▶ first difference: cut off, append the rest ──▶ Appended, once durable
//! ```
//!
//! Only a real difference cuts anything off: an old append that ends below this log's end says nothing about
//! what comes after it (R7).

use std::collections::VecDeque;

use consensus::{Out, Token, WriteSeq};
use types::{Command, Epoch, NodeId, Now, Slot, Time, buggify};

use super::Replica;
use super::install::Incoming;
use super::read::Asking;
use crate::{Common, Core, Record};

/// The contents of a [`Common::Append`] whose sender and epoch have been validated.
#[derive(Debug)]
pub struct Append {
    /// The slot before the first entry.
    pub prev: Slot,
    /// The epoch of the leader's entry at `prev`.
    pub prev_epoch: Epoch,
    /// The leader's [`Leading::start`](crate::Leading::start).
    pub start: Slot,
    /// The leader's commit index.
    pub commit: Slot,
    /// The entries of consecutive slots after `prev`. May be empty.
    pub entries: Vec<Record>,
}

/// What a replica knows as a follower in its epoch.
#[derive(Clone, Debug, Hash)]
pub struct Following {
    /// This log is the leader's log up to here.
    pub verified: Slot,
    /// Whoever holds the leader's log up to here has taken over all that it inherited; `None` until the leader said so.
    pub start: Option<Slot>,
    /// The next flush acknowledges `verified`.
    pub ack_due: bool,
    /// Commands for the leader, for the next flush.
    pub(crate) forwards: Vec<Command>,
    /// Reads that wait for the leader's answer.
    pub(crate) asking: Asking,
    /// Changes of membership that wait for the leader's answer, oldest first.
    pub(crate) reconfiguring: VecDeque<(u64, Token)>,
    /// A checkpoint on its way here.
    pub(crate) incoming: Option<Incoming>,
}

impl Following {
    pub(crate) fn new(commit: Slot, asking: Asking) -> Following {
        Following {
            verified: commit,
            start: None,
            ack_due: false,
            forwards: Vec::new(),
            asking,
            reconfiguring: VecDeque::new(),
            incoming: None,
        }
    }

    /// The leader changed, or there is none.
    pub(crate) fn restart(&mut self) {
        self.ack_due = false;
        self.start = None;
        self.forwards.clear();
        self.asking.forget();
        self.reconfiguring.clear();
        // What is being installed cannot be stopped any more; what is only staged can.
        self.incoming.take_if(|incoming| !incoming.is_installing());
    }
}

impl Replica {
    pub(crate) fn on_append(&mut self, from: NodeId, append: Append, out: &mut Out<impl Core>) {
        let Append { prev, prev_epoch, start, commit, mut entries } = append;
        if buggify!(self.config.buggify, "replica.append.takes_one") {
            entries.truncate(1);
        }
        if !self.learn_start(start) {
            return;
        }
        let end = prev.plus(entries.len() as u64);
        let mut first = prev.next();
        if prev < self.commit {
            // Everything committed matches any leader's log, and may be compacted here.
            let known = (self.commit.above(prev) as usize).min(entries.len());
            entries.drain(..known);
            first = self.commit.next();
            let epoch = self.log.epoch_at(self.commit);
            if entries.first().is_some_and(|record| Some(record.epoch) < epoch) {
                return; // no leader's log goes on like that (R8)
            }
        } else if planted!(self, AcksGap) && self.log.last() == Slot::ZERO && prev > Slot::ZERO {
            self.log = crate::log::Log::new(prev, prev_epoch);
            self.writes.reset_to(prev);
        } else if self.log.epoch_at(prev) != Some(prev_epoch) {
            return self.reject(from, prev, prev_epoch, out);
        }
        if !self.append_new(first, entries) {
            return; // a leader does not contradict what it said in the same epoch (R2)
        }
        self.following.verified = self.following.verified.max(end.min(self.log.last()));
        self.following.ack_due = true;
        self.learn_commit(commit);
    }

    /// Appends `records` from `first` on, except those that are here already. Cuts off only what contradicts them. Returns
    /// false, and does nothing, if they differ from what is known to match this epoch's leader.
    pub fn append_new(&mut self, first: Slot, mut records: Vec<Record>) -> bool {
        let is_here = |(slot, record): &(Slot, &Record)| self.log.epoch_at(*slot) == Some(record.epoch);
        let slots = (0..).map(|offset| first.plus(offset));
        let known = slots.zip(&records).take_while(is_here).count();
        if known == records.len() {
            let end = first.plus(known as u64).max(self.commit.next());
            if planted!(self, OldAppendTruncates) && end <= self.log.last() {
                self.log.truncate_from(end);
                self.writes.truncate_from(end);
                self.following.verified = self.following.verified.min(end.prev());
            }
            return true;
        }
        let first = first.plus(known as u64);
        if first <= self.log.last() {
            if first <= self.following.verified {
                return false;
            }
            self.truncate_from(first);
        }
        self.cut_lost_tail();
        for record in records.drain(known..) {
            self.append_record(record);
        }
        true
    }

    /// Cuts off `first` and everything above it: it contradicts a history that has everything that is committed.
    pub fn truncate_from(&mut self, first: Slot) {
        assert!(first > self.commit, "cutting off {first:?}, committed up to {:?}", self.commit);
        self.log.truncate_from(first);
        self.writes.truncate_from(first);
        if !planted!(self, KeepsTruncatedMembership) {
            self.configurations.truncate_from(first);
        }
    }

    /// Appends a record in memory and to the next write.
    pub fn append_record(&mut self, record: Record) {
        if let Some(wall) = record.wall() {
            self.wall = self.wall.max(wall);
        }
        let slot = self.log.append(record.clone());
        if let Some(membership) = record.entry.membership() {
            self.configurations.append(slot, membership);
        }
        self.writes.put(slot, record);
    }

    /// Tells the leader that this log does not match its own at `prev`, and up to where it might.
    pub fn reject(&self, from: NodeId, prev: Slot, prev_epoch: Epoch, out: &mut Out<impl Core>) {
        let from_base = buggify!(self.config.buggify, "replica.reject.hints_at_base");
        let below = if from_base { self.log.base() } else { prev };
        let (hint, hint_epoch) = self.log.highest_at_most(below, prev_epoch);
        let (epoch, by) = (self.epoch, self.stamp);
        let message = Common::Rejected { epoch, by, prev, hint, hint_epoch };
        self.send_control(from, message, gated!(self, RejectsEarly, self.gate_meta()), out);
    }

    /// The leader has committed up to `commit`; so has this replica, as far as its log is known to match.
    pub fn learn_commit(&mut self, commit: Slot) {
        if buggify!(self.config.buggify, "replica.commit.not_learned") {
            return;
        }
        let known = if planted!(self, TrustsCommitIndex) { self.log.last() } else { self.following.verified };
        self.commit_to(commit.min(known));
    }

    pub(crate) fn on_heartbeat(
        &mut self,
        now: Now,
        from: NodeId,
        commit: Slot,
        (round, sent, rest): (u64, Time, bool),
        out: &mut Out<impl Core>,
    ) {
        self.learn_commit(commit);
        self.resting = rest && self.commit == commit && self.config.quiesce_after.is_some();
        self.promise_to(now, from);
        self.ask_for_repair(from, sent, out);
        if self.counts_in_quorums() && !buggify!(self.config.buggify, "replica.heartbeat.not_answered") {
            let verified = self.following.verified;
            let (epoch, by, clock, priority) = (self.epoch, self.stamp, now.mono, self.config.priority);
            let message = Common::HeartbeatAck { epoch, by, round, verified, sent, clock, priority };
            let after = gated!(self, AnswersHeartbeatsEarly, self.gate_meta());
            self.send_control(from, message, after, out);
        }
    }

    /// Notes where the leader's inheritance ends. Returns false if the log proves it wrong: above that, it holds only what this
    /// epoch's leader proposed.
    pub(crate) fn learn_start(&mut self, start: Slot) -> bool {
        let next = start.next();
        let is_known = next <= self.following.verified;
        let is_wrong = is_known && self.log.epoch_at(next).is_some_and(|epoch| epoch != self.epoch);
        if !is_wrong {
            self.following.start = Some(start);
        }
        !is_wrong
    }

    /// Whether this log holds all that the leader's held when its epoch began.
    pub fn holds_history(&self) -> bool {
        self.following.start.is_some_and(|start| self.following.verified >= start)
    }

    /// Tells a sender from an older epoch that its time is over.
    pub fn tell_epoch(&self, from: NodeId, out: &mut Out<impl Core>) {
        let (verified, sent, clock, priority) = (self.commit, Time(0), Time(0), self.config.priority);
        let (epoch, by) = (self.epoch, self.stamp);
        let message = Common::HeartbeatAck { epoch, by, round: 0, verified, sent, clock, priority };
        self.send_control(from, message, self.gate_meta(), out);
    }

    /// One acknowledgement a flush, for everything that matched since the last one.
    pub(crate) fn send_acknowledgement(&mut self, out: &mut Out<impl Core>) {
        if !std::mem::take(&mut self.following.ack_due)
            || buggify!(self.config.buggify, "replica.ack.not_said")
        {
            return;
        }
        let Some(leader) = self.leader else { return };
        let (matched, after) = self.acknowledgement();
        let message = Common::Appended { epoch: self.epoch, by: self.stamp, matched };
        if buggify!(self.config.buggify, "replica.ack.twice") {
            self.send_control(leader, message.clone(), after, out);
        }
        self.send_control(leader, message, after, out);
    }

    /// What may be acknowledged, and the write that must be durable first (R3, R7).
    fn acknowledgement(&self) -> (Slot, WriteSeq) {
        let in_part = buggify!(self.config.buggify, "replica.ack.in_part");
        let matched = if in_part { self.following.verified.prev() } else { self.following.verified };
        let gate = gated!(self, AcksBeforeDurable, self.writes.gate_slot(matched));
        (matched, gate.max(self.gate_meta()))
    }

    /// What an answer waits for that rests on this replica's epoch and promises (R3).
    pub fn gate_meta(&self) -> WriteSeq {
        gated!(self, AnswersBeforeMeta, self.writes.gate_meta())
    }
}
