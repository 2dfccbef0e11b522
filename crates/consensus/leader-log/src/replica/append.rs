//! The follower's side of replication: appends, heartbeats and acknowledgements.
//!
//! A *slot* is a log index, and an *epoch* is a term, ballot or view. A follower's log is *verified* as far as it is known to match the
//! leader's. A *flush* ends each batch of inputs. A *gate* is the disk write that must be durable before a message or event is released.
//! Replies carry this replica's `stamp`, which identifies its disk and the current run of its process. `buggify!` (rare but legal
//! behaviour) and `planted!` (a known bug) act only in tests and simulations.
//!
//! ```text
//!   Append{prev} ── logs match at prev? ──no──▶ Rejected{hint}: the highest slot at which they still can
//!                        │yes
//!         skip entries already held ──▶ truncate at the first conflict, append the rest ──▶ Appended, once durable
//! ```
//!
//! Only a conflict truncates the log. A delayed append may end below entries that have since been acknowledged, and those must stay
//! (`VerifiedNeverTruncated`).

use std::collections::VecDeque;

use consensus::{Out, Token, WriteSeq};
use types::{Command, Epoch, NodeId, Now, Slot, Time, assert_invariant, buggify, planted};

use super::Replica;
use super::install::Incoming;
use super::read::ReadRequests;
use crate::{Common, Core, Record};

/// The contents of a [`Common::Append`] whose sender and epoch have been validated.
#[derive(Debug)]
pub struct Append {
    /// The slot before the first entry.
    pub prev: Slot,
    /// The epoch of the leader's entry at `prev`.
    pub prev_epoch: Epoch,
    /// The leader's [`Leading::start`](crate::Leading::start): all its entries from earlier epochs are at or below this slot.
    pub start: Slot,
    /// The leader's commit index.
    pub commit: Slot,
    /// The entries of consecutive slots after `prev`. May be empty.
    pub entries: Vec<Record>,
}

/// The contents of a [`Common::Heartbeat`] whose sender and epoch have been validated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Heartbeat {
    pub commit: Slot,
    /// The number of the leader's latest ReadIndex round. The reply repeats it.
    pub round: u64,
    /// The leader's clock when it sent the heartbeat. The reply repeats it.
    pub sent: Time,
    /// Whether the group is idle, so that heartbeats and election timers stop.
    pub quiesce: bool,
}

/// A follower's state in the current epoch.
#[derive(Clone, Debug, Hash)]
pub struct Following {
    /// The log is known to match the current leader's up to this slot.
    pub verified: Slot,
    /// The leader's [`Leading::start`](crate::Leading::start), once a message has carried it.
    pub start: Option<Slot>,
    /// A committed slot that a leader has contradicted. It outlasts the epoch.
    pub diverged_at: Option<Slot>,
    /// Whether the next flush acknowledges `verified`.
    pub ack_due: bool,
    /// Commands that the next flush forwards to the leader.
    pub(crate) forwards: Vec<Command>,
    /// Reads that wait for a read index from the leader.
    pub(crate) read_requests: ReadRequests,
    /// Membership changes that wait for the leader's answer, oldest first: the number of the request to the leader, and the token of the
    /// local request.
    pub(crate) reconfiguring: VecDeque<(u64, Token)>,
    /// The checkpoint that is being received, if any.
    pub(crate) incoming: Option<Incoming>,
}

impl Following {
    pub(crate) fn new(commit: Slot, read_requests: ReadRequests) -> Following {
        // Committed entries match the log of every leader.
        Following {
            verified: commit,
            start: None,
            diverged_at: None,
            ack_due: false,
            forwards: Vec::new(),
            read_requests,
            reconfiguring: VecDeque::new(),
            incoming: None,
        }
    }

    /// Drops all that was in progress with the previous leader.
    pub(crate) fn restart(&mut self) {
        self.ack_due = false;
        self.start = None;
        self.forwards.clear();
        self.read_requests.forget();
        self.reconfiguring.clear();
        // Drop a checkpoint (a snapshot from the leader) that is still being received. One that is being installed cannot be cancelled.
        self.incoming.take_if(|incoming| !incoming.is_installing());
    }
}

impl Replica {
    /// Handles the leader's entries: appends them if the logs match at `prev`, and rejects them otherwise. An append that no
    /// correct leader could have sent is dropped without a reply.
    pub(crate) fn on_append(&mut self, from: NodeId, append: Append, out: &mut Out<impl Core>) {
        self.assert_follows(from);
        let Append { prev, prev_epoch, start, commit, mut entries } = append;
        if buggify!(self.config.buggify, "replica.append.takes_one") {
            entries.truncate(1);
        }
        planted!(AcksGap in self.config => self.bug_acks_gap(prev, prev_epoch));
        let matches_at_prev = self.log.epoch_at(prev) == Some(prev_epoch);
        let matched = self.following.verified.max(if matches_at_prev { prev } else { Slot::ZERO });
        if !self.learn_start(start, matched) {
            return;
        }
        let end = prev.plus(entries.len() as u64);
        if prev < self.commit {
            // Committed entries match every leader's log. They may be compacted here, so skip them without comparing.
            let committed = (self.commit.above(prev) as usize).min(entries.len());
            entries.drain(..committed);
            let commit_epoch = self.log.epoch_at(self.commit);
            if entries.first().is_some_and(|record| Some(record.epoch) < commit_epoch) {
                return; // epochs would decrease along the log
            }
        } else if !matches_at_prev {
            return self.reject(from, prev, prev_epoch, out);
        }
        if !self.append_new(prev.max(self.commit).next(), entries) {
            return; // the leader contradicts entries that it sent earlier in this epoch
        }
        // Entries beyond `end` may be left over from an earlier leader, so they are not verified yet.
        self.following.verified = self.following.verified.max(end.min(self.log.last()));
        self.following.ack_due = true;
        self.learn_commit(commit);
    }

    /// Notes whether the current leader's `message` contradicts a committed entry. Epochs identify entries only if the log `is_ordered`.
    pub(crate) fn note_divergence(&mut self, message: &Common, is_ordered: bool) {
        let Common::Append { prev, prev_epoch, start, entries, .. } = message else { return };
        // A checkpoint of an unordered log does not record the epoch of its slot.
        let is_epoch_known = is_ordered || self.commit > self.log.base();
        let is_inherited = is_epoch_known && self.log.epoch_at(self.commit).is_some_and(|it| it < self.epoch);
        // A leader inherits all that earlier epochs have committed.
        if is_inherited && self.commit > *start {
            self.following.diverged_at = Some(self.commit);
        } else if is_ordered && *prev <= self.commit {
            // Logs that match at a slot match below it, so the highest committed one is enough.
            let committed = &entries[..entries.len().min(self.commit.above(*prev) as usize)];
            let slot = prev.plus(committed.len() as u64);
            let at_leader = committed.last().map_or(*prev_epoch, |record| record.epoch);
            if self.log.epoch_at(slot).is_some_and(|epoch| epoch != at_leader) {
                self.following.diverged_at = Some(slot);
            }
        }
    }

    /// Stores `records` from slot `first` on. Skips those that the log already holds, and truncates it at the first conflict. Returns
    /// false, and changes nothing, if that conflict is with a verified entry.
    pub fn append_new(&mut self, first: Slot, mut records: Vec<Record>) -> bool {
        let last = self.log.last();
        assert_invariant!(first <= last.next(), LogContiguous, "appending from {first:?}, last {last:?}");
        let is_held = |(slot, record): &(Slot, &Record)| self.log.epoch_at(*slot) == Some(record.epoch);
        let slots = (0..).map(|offset| first.plus(offset));
        let known = slots.zip(&records).take_while(is_held).count();
        let first_new = first.plus(known as u64);
        if known == records.len() {
            planted!(OldAppendTruncates in self.config => self.bug_old_append_truncates(first_new));
            return true;
        }
        if first_new <= last {
            if first_new <= self.following.verified {
                return false;
            }
            self.truncate_from(first_new);
        }
        // If the restart found damaged records at the end of the log on disk, remove them before writing there.
        self.cut_lost_tail();
        for record in records.drain(known..) {
            self.append_record(record);
        }
        true
    }

    /// Removes `first` and everything above it from the log, the disk and the known configurations.
    pub fn truncate_from(&mut self, first: Slot) {
        let (commit, verified) = (self.commit, self.following.verified);
        assert_invariant!(
            !self.leads(),
            LeaderAppendOnly,
            "the leader of {:?} truncates from {first:?}",
            self.epoch
        );
        assert_invariant!(
            first > commit,
            CommittedNeverTruncated,
            "truncating from {first:?}, commit {commit:?}"
        );
        assert_invariant!(
            first > verified,
            VerifiedNeverTruncated,
            "truncating from {first:?}, verified {verified:?}"
        );
        self.log.truncate_from(first);
        self.writes.truncate_from(first);
        planted!(KeepsTruncatedMembership in self.config => return);
        self.configurations.truncate_from(first);
    }

    /// Appends a record to the log and to the next write. A configuration takes effect at once.
    pub fn append_record(&mut self, record: Record) {
        assert_invariant!(
            record.epoch <= self.epoch,
            LogEpochsOrdered,
            "appending {:?} in {:?}",
            record.epoch,
            self.epoch
        );
        if let Some(wall) = record.wall() {
            self.wall = self.wall.max(wall);
        }
        let slot = self.log.append(record.clone());
        if let Some(membership) = record.entry.membership() {
            self.configurations.append(slot, membership);
        }
        self.writes.put(slot, record);
    }

    /// Tells the leader that the logs do not match at `prev`, with a hint at the highest slot at which they still can.
    pub fn reject(&self, from: NodeId, prev: Slot, prev_epoch: Epoch, out: &mut Out<impl Core>) {
        let from_base = buggify!(self.config.buggify, "replica.reject.hints_at_base");
        let below = if from_base { self.log.base() } else { prev };
        let (hint, hint_epoch) = self.log.highest_at_most(below, prev_epoch);
        let (epoch, by) = (self.epoch, self.stamp);
        let message = Common::Rejected { epoch, by, prev, hint, hint_epoch };
        let after = self.gate_meta();
        planted!(RejectsEarly in self.config => let after = WriteSeq::NONE);
        self.send_reply(from, message, after, out);
    }

    /// Adopts the leader's commit index, but only as far as the log is verified. An entry beyond that may be left over from an
    /// earlier leader, and differ from the one that was committed in its slot.
    pub fn learn_commit(&mut self, leader_commit: Slot) {
        if buggify!(self.config.buggify, "replica.commit.not_learned") {
            return;
        }
        let limit = self.following.verified;
        planted!(TrustsCommitIndex in self.config => let limit = self.log.last());
        self.commit_to(leader_commit.min(limit));
        let (commit, verified) = (self.commit, self.following.verified);
        assert_invariant!(
            commit <= verified,
            CommitWithinVerified,
            "commit {commit:?}, verified {verified:?}"
        );
    }

    /// Handles a heartbeat: adopts its commit index, renews the leader's lease and replies. The leader counts the reply as a confirmation
    /// of its leadership for reads. A replica that has lost its epoch and vote must not give that confirmation, so it sends only a
    /// request for repair.
    pub(crate) fn on_heartbeat(
        &mut self,
        now: Now,
        from: NodeId,
        heartbeat: Heartbeat,
        out: &mut Out<impl Core>,
    ) {
        self.assert_follows(from);
        let Heartbeat { commit, round, sent, quiesce } = heartbeat;
        self.learn_commit(commit);
        // Stop the election timer only if this replica has the leader's commit index, because no further heartbeat will bring it.
        // Nor if the leader counts as absent already: the driver would then have nothing new to report when it dies.
        let may_quiesce = self.config.quiesce_after.is_some() && !self.absent.contains(&from);
        self.quiescent = quiesce && self.commit == commit && may_quiesce;
        self.grant_lease(now, from);
        self.ask_for_repair(from, sent, out);
        if self.counts_in_quorums() && !buggify!(self.config.buggify, "replica.heartbeat.not_answered") {
            let verified = self.following.verified;
            let (epoch, by, clock, priority) = (self.epoch, self.stamp, now.mono, self.config.priority);
            let message = Common::HeartbeatAck { epoch, by, round, verified, sent, clock, priority };
            let needed = self.writes.gate_epoch();
            let after = needed;
            planted!(AnswersHeartbeatsEarly in self.config => let after = WriteSeq::NONE);
            planted!(HeartbeatsWaitForDisk in self.config => let after = self.gate_meta());
            assert_invariant!(
                after >= needed,
                DurableBeforeReply,
                "a reply in {epoch:?} waits for {after:?}, not for {needed:?}"
            );
            self.send_control(from, message, after, out);
        }
    }

    /// Records the leader's `start`, given that the log matches the leader's up to `matched`. Above `start`, a leader holds only
    /// entries of its own epoch. Returns false if the matched part of the log contradicts that.
    pub(crate) fn learn_start(&mut self, start: Slot, matched: Slot) -> bool {
        let next = start.next();
        let is_wrong = next <= matched && self.log.epoch_at(next).is_some_and(|epoch| epoch != self.epoch);
        if !is_wrong {
            self.following.start = Some(start);
        }
        !is_wrong
    }

    /// Whether this log is verified to hold every entry that the leader inherited from earlier epochs.
    pub fn holds_history(&self) -> bool {
        self.following.start.is_some_and(|start| self.following.verified >= start)
    }

    /// Tells a sender from an older epoch about the current one, which makes it step down.
    pub fn tell_epoch(&self, from: NodeId, out: &mut Out<impl Core>) {
        // There is no message just for this. The reply to a heartbeat serves, with zeros for the round and the times, so that it confirms
        // no read and extends no lease.
        let (verified, sent, clock, priority) = (self.commit, Time(0), Time(0), self.config.priority);
        let (epoch, by) = (self.epoch, self.stamp);
        let message = Common::HeartbeatAck { epoch, by, round: 0, verified, sent, clock, priority };
        self.send_reply(from, message, self.gate_meta(), out);
    }

    /// Sends one acknowledgement for all appends of this batch.
    pub(crate) fn send_acknowledgement(&mut self, out: &mut Out<impl Core>) {
        if !std::mem::take(&mut self.following.ack_due)
            || buggify!(self.config.buggify, "replica.ack.not_said")
        {
            return;
        }
        let Some(leader) = self.leader else { return };
        let (matched, after) = self.acknowledgement();
        let (last, durable) = (self.log.last(), self.writes.durable_slot());
        assert_invariant!(matched <= last, AckMatchesLeader, "acknowledging {matched:?}, last {last:?}");
        assert_invariant!(
            self.writes.covers(after, matched),
            DurableBeforeReply,
            "acknowledging {matched:?} after {after:?}, durable {durable:?}"
        );
        let message = Common::Appended { epoch: self.epoch, by: self.stamp, matched };
        if buggify!(self.config.buggify, "replica.ack.twice") {
            self.send_reply(leader, message.clone(), after, out);
        }
        self.send_reply(leader, message, after, out);
    }

    /// Sends a reply that carries the current epoch. `after` must cover the write of that epoch, so that a crash cannot undo it.
    pub(crate) fn send_reply(&self, to: NodeId, message: Common, after: WriteSeq, out: &mut Out<impl Core>) {
        self.assert_meta_gated(after);
        self.send_control(to, message, after, out);
    }

    /// The slot to acknowledge, and the write that must be durable first. The leader commits on the strength of this reply, so the
    /// acknowledged entries must survive a crash.
    fn acknowledgement(&self) -> (Slot, WriteSeq) {
        let in_part = buggify!(self.config.buggify, "replica.ack.in_part");
        let matched = if in_part { self.following.verified.prev() } else { self.following.verified };
        let gate = self.writes.gate_slot(matched);
        planted!(AcksBeforeDurable in self.config => let gate = WriteSeq::NONE);
        (matched, gate.max(self.gate_meta()))
    }

    /// The gate of a reply that depends on this replica's epoch or vote (`DurableBeforeReply`).
    pub fn gate_meta(&self) -> WriteSeq {
        planted!(AnswersBeforeMeta in self.config => return WriteSeq::NONE);
        self.writes.gate_meta()
    }
}
