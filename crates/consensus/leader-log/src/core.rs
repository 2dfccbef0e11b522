//! The [`Core`] trait: the hooks that a protocol implements, and the order in which every protocol handles inputs and ends a batch.
//!
//! The *driver* is the I/O layer that runs the replica. It delivers inputs in batches. A *slot* is a log index, and an *epoch* is a term,
//! ballot or view. The *meta record* is the durable state besides the log, such as the epoch and the vote. A *gate* is the disk write
//! that must be durable before a message or event is released. A *checkpoint* is a durable snapshot of the state machine. `buggify!`
//! marks rare but legal behaviour that only a simulator switches on.
//!
//! ```text
//!   take_input ──▶ shared message ──▶ validate, compare epochs ──▶ its handler in `Replica`
//!              ├─▶ the protocol's own message ──▶ receive
//!              └─▶ election timeout ──▶ miss_leader
//!   end_batch ──▶ append what is due ──▶ Persist ──▶ messages ──▶ committed entries
//! ```

use std::ops::DerefMut;

use consensus::{
    Action, CommittedEntry, Config, Consensus, Input, Out, Protocol, Recovered, Request, Role, StoreOp,
    TransferId,
};
use types::{Epoch, NodeId, Now, Slot, Time, buggify};

use crate::writes::LogOp;
use crate::{Append, Common, HardState, Record, Replica};

/// A protocol that is built on a [`Replica`]. It decides how a leader is elected, and which log that leader starts with.
///
/// The type dereferences to its [`Replica`], so fields and methods that this trait does not declare, such as `self.epoch`, belong to
/// that. The methods up to [`replicate`](Core::replicate) are the protocol's hooks. The rest are shared, and are not meant to be
/// overridden. [`protocol!`](crate::protocol) connects them to the drivers.
pub trait Core:
    Consensus<
        Config = Config,
        Record = Record,
        Message: From<Common> + TryInto<Common, Error = <Self as Protocol>::Message>,
    > + DerefMut<Target = Replica>
{
    /// Whether an entry keeps the epoch in which it was first proposed. False in Multi-Paxos, which accepts old slots again in a new
    /// ballot.
    const IS_LOG_ORDERED: bool = true;

    /// Builds a replica from the contents of its disk. See [`Replica::restored`].
    fn restored(config: Config, seed: u64, disk: Recovered<Self>, now: Now) -> Self;

    /// Extracts the epoch and the shared state from a meta record.
    fn remembered(meta: &Self::Meta) -> (Epoch, HardState);

    /// Whether a correct replica could have written this meta record. Recovery treats any other as lost.
    fn is_sensible_meta(_meta: &Self::Meta) -> bool {
        true
    }

    /// Whether `node` can be the leader of `epoch`. Protocols whose epochs name their leader override this.
    fn may_lead_in(_epoch: Epoch, _node: NodeId) -> bool {
        true
    }

    /// Whether the leader's [`start`](crate::Leading::start), the slot that bounds its entries from earlier epochs, agrees with this
    /// replica's log. If not, the leader's message is dropped.
    fn may_begin_after(&self, _start: Slot) -> bool {
        true
    }

    /// The meta record for the current state.
    fn meta(&self) -> Self::Meta;

    /// The meta record of a replica in `epoch` that has cast no vote and whose log counts as up to date. A new disk starts with such a
    /// record, and so does a survivor that an operator forces to continue after the loss of a quorum.
    fn alone(epoch: Epoch, hard_state: HardState) -> Self::Meta;

    /// The state of this replica's own election attempt: `PreCandidate`, `Candidate`, or `Follower` if there is none. A leader has none.
    fn campaign(&self) -> Role;

    /// Called when the replica becomes a follower. Abandons its election attempt. If the epoch `is_new`, also clears the state of the
    /// previous one, such as the vote.
    fn settle(&mut self, is_new: bool);

    /// Called when the election timer fires and this replica may campaign. Ask [`Replica::wait_for_round`] before starting an election.
    fn miss_leader(&mut self, now: Now, out: &mut Out<Self>);

    /// Called when the leader transfers leadership to this replica, provided that this replica may campaign.
    fn take_over(&mut self, now: Now, out: &mut Out<Self>);

    /// Handles one of the protocol's own messages. It has not been validated.
    fn receive(&mut self, now: Now, from: NodeId, message: Self::Message, out: &mut Out<Self>);

    /// Handles entries from the leader. By default they are appended only if the log matches the leader's at `append.prev`.
    fn take_entries(&mut self, from: NodeId, append: Append, out: &mut Out<Self>) {
        self.on_append(from, append, out);
    }

    /// Whether a record only fills a gap on disk, and holds no entry. Only Multi-Paxos, which accepts slots out of order, writes such
    /// records.
    fn is_blank(_record: &Record) -> bool {
        false
    }

    /// This is [`consensus::Consensus::is_lazy_meta`]. Only Multi-Paxos writes its meta record with every entry.
    fn is_lazy(_stored: &Self::Meta, _meta: &Self::Meta) -> bool {
        false
    }

    /// Converts a committed record for the state machine. The result must be the same on every replica.
    fn committed(record: Record) -> CommittedEntry {
        CommittedEntry { epoch: record.epoch, entry: record.entry }
    }

    /// Whether this leader may append a configuration now. While a configuration is waiting for this permission, new commands wait too.
    fn may_reconfigure(&self) -> bool {
        true
    }

    /// Called when a write has become durable.
    fn on_written(&mut self, _now: Now, _out: &mut Out<Self>) {}

    /// Called with the records that the driver has read from the log on disk (`Action::ReadLog`), if this replica does not lead.
    fn on_read_back(&mut self, _now: Now, _first: Slot, _records: Vec<Record>, _out: &mut Out<Self>) {}

    /// Called when the driver has installed a checkpoint, or has failed to.
    fn on_installed(&mut self, transfer: TransferId, installed: bool, out: &mut Out<Self>) {
        self.on_checkpoint_installed(transfer, installed, out);
    }

    /// Called at the end of each batch, before the batch's write is issued.
    fn advance(&mut self, _now: Now, _out: &mut Out<Self>) {}

    /// Sends entries and the commit index to the peers that lack them.
    fn replicate(&mut self, now: Now, out: &mut Out<Self>) {
        self.send_appends(now, out);
        self.send_commits(out);
    }

    /// Becomes a follower in `epoch`, which is the current epoch or a later one.
    fn follow(&mut self, now: Now, epoch: Epoch, leader: Option<NodeId>, out: &mut Out<Self>) {
        let is_new = epoch > self.epoch;
        if is_new {
            self.enter_epoch(epoch);
        }
        self.settle(is_new);
        self.become_follower(now, leader, out);
    }

    /// Handles one input. This is [`consensus::Protocol::step`].
    fn take_input(&mut self, now: Now, input: Input<Self>, out: &mut Out<Self>) {
        // Remember the epoch and the log positions, to assert below that none of them has moved back.
        let before = self.watermarks();
        // `wake` ends quiescence, the state of an idle group whose timers are stopped, if its second argument says that the input counts
        // as activity.
        match input {
            Input::Recv { from, .. } if from == self.config.id => {}
            Input::Recv { from, message } => match message.try_into() {
                Ok(common) => {
                    self.wake(now, common.is_activity());
                    self.receive_common(now, from, common, out);
                }
                Err(own) => {
                    self.wake(now, true);
                    self.receive(now, from, own, out);
                }
            },
            Input::Timer => self.on_timer(now, out),
            Input::Durable { upto } => {
                self.note_durable(now, upto);
                self.on_written(now, out);
                self.try_commit();
            }
            Input::LogRead { first, records } if self.leads() => self.on_log_read(first, records, out),
            Input::LogRead { first, records } => self.on_read_back(now, first, records, out),
            Input::Unreachable { peer } => {
                self.wake(now, true);
                self.on_unreachable(now, peer);
            }
            Input::Request(Request::CheckpointInstalled { transfer, installed }) => {
                self.on_installed(transfer, installed, out);
            }
            Input::Request(request) => {
                self.wake(now, crate::replica::quiesce::is_client_request(&request));
                self.on_request(now, request, out);
            }
        }
        self.assert_not_behind(before);
        let campaign = self.campaign();
        self.announce(campaign, out);
    }

    /// Ends a batch. This is [`consensus::Protocol::flush`].
    ///
    /// Everything that changes the log or the meta record comes before `persist`, so that it shares one write. The messages and events
    /// after it name that write as their gate where they depend on it.
    fn end_batch(&mut self, now: Now, out: &mut Out<Self>) {
        let before = self.watermarks();
        self.open_log();
        let may_reconfigure = self.may_reconfigure();
        if may_reconfigure {
            self.start_queued_change(now, out);
        }
        // `advance_membership` returns true if this leader has committed its own removal or demotion, and must step down.
        if may_reconfigure && self.advance_membership(now, out) {
            self.follow(now, self.epoch, None, out);
        }
        self.advance_handover(now, out);
        // Hold new commands back while a configuration waits for `may_reconfigure`. In Multi-Paxos it waits until the whole log is
        // committed, which a steady stream of commands would prevent.
        if may_reconfigure || !self.is_configuration_due(now) {
            self.append_proposals(now);
        }
        self.start_read_round(now, out);
        self.try_finish_repair(now);
        self.try_finish_bootstrap();
        self.advance(now, out);
        self.persist(now, out);
        self.replicate(now, out);
        self.drop_removed(now, out);
        self.send_heartbeats(now, out);
        self.send_forwards(out);
        self.send_acknowledgement(out);
        self.emit_committed(out);
        self.assert_not_behind(before);
        let campaign = self.campaign();
        self.announce(campaign, out);
    }

    /// Makes the first leader of a group append the initial configuration, so that the log records the membership from its start.
    fn open_log(&mut self) {
        if self.leads()
            && self.may_reconfigure()
            && let Some(entry) = self.opening()
        {
            self.append_own(entry);
        }
    }

    /// Issues the write that this batch has collected, if there is one.
    fn persist(&mut self, now: Now, out: &mut Out<Self>) {
        if buggify!(self.config.buggify, "replica.meta.saved_again") {
            self.save_meta();
        }
        let meta = self.writes.takes_meta().then(|| StoreOp::SetMeta(self.meta()));
        if let Some((seq, ops)) = self.writes.take(now.mono) {
            let ops = match meta {
                Some(meta) => std::iter::once(meta).chain(ops.map(store_op)).collect(),
                None => ops.map(store_op).collect(),
            };
            out.actions.push(Action::Persist { seq, ops });
        }
    }

    /// Validates a shared message and routes it to its handler. An invalid or stale message is dropped here, before it can trip an
    /// assertion.
    fn receive_common(&mut self, now: Now, from: NodeId, message: Common, out: &mut Out<Self>) {
        // The sender need not be a known member: a joining replica knows no members, and this replica's configuration may be out of date.
        // But a leader is ignored if the configuration records another disk for it, because it has then lost its state.
        // Where new disks are readmitted, that record proves nothing: a follower that replays the log passes through the leader's
        // earlier pins. The election has checked the leader's disk.
        let is_other_disk = !self.config.readmits_new_disks
            && message.leader_disk().is_some_and(|disk| self.is_other_disk(from, disk));
        let may_lead = message.epoch().is_none_or(|epoch| Self::may_lead_in(epoch, from));
        let is_impostor = is_other_disk || (message.is_from_leader() && !may_lead);
        if is_impostor || !message.is_sensible() || !self.is_current(now, from, &message, out) {
            return;
        }
        if message.is_from_leader() && !self.hear_leader(now, from, out) {
            return;
        }
        self.note_divergence(&message, Self::IS_LOG_ORDERED);
        if message.start().is_some_and(|start| !self.may_begin_after(start)) {
            return; // no correct leader of this epoch sends that
        }
        match message {
            Common::TimeoutNow { .. } if self.may_campaign() => {
                if !buggify!(self.config.buggify, "replica.handover.not_heard") {
                    self.take_over(now, out);
                }
            }
            Common::Append { prev, prev_epoch, start, commit, entries, .. } => {
                self.take_entries(from, Append { prev, prev_epoch, start, commit, entries }, out);
            }
            message => self.on_common(now, from, message, out),
        }
    }

    /// Compares a message's epoch with the current one, and enters it if it is later. Returns false if the message is stale.
    fn is_current(&mut self, now: Now, from: NodeId, message: &Common, out: &mut Out<Self>) -> bool {
        let Some(epoch) = message.epoch() else { return true };
        if epoch < self.epoch {
            if matches!(message, Common::Append { .. } | Common::Heartbeat { .. } | Common::Chunk { .. }) {
                self.tell_epoch(from, out);
            }
            return false;
        }
        if epoch > self.epoch {
            let leader = message.is_from_leader().then_some(from);
            self.follow(now, epoch, leader, out);
        }
        true
    }

    /// Accepts `from` as the leader of the current epoch, and restarts the election timer. Returns false if the epoch has another leader.
    fn hear_leader(&mut self, now: Now, from: NodeId, out: &mut Out<Self>) -> bool {
        if self.leads() || self.leader.is_some_and(|leader| leader != from) {
            return false; // An epoch has one leader (`ElectionSafety`), so keep the first.
        }
        if self.leader.is_none() || self.campaign() != Role::Follower {
            self.follow(now, self.epoch, Some(from), out);
        }
        self.note_leader(now);
        true
    }

    /// Handles a timer, which may fire early. Does nothing while the group is quiescent, that is, idle with its timers stopped. A leader
    /// checks its quorum and sends heartbeats. A follower starts an election, unless it has granted a lease that is still running.
    fn on_timer(&mut self, now: Now, out: &mut Out<Self>) {
        if self.quiescent {
            return;
        }
        if self.leads() {
            if !self.check_quorum(now) {
                return self.follow(now, self.epoch, None, out);
            }
            return self.on_leader_timer(now, out);
        }
        if self.may_campaign() && now.mono + self.spurious_timeout_lead() >= self.election_timer.deadline {
            // The promise is this replica's side of the leader's lease. It rules out a campaign until it expires.
            let promise =
                self.election_timer.promise.filter(|_| self.is_promised_to_other(now, self.config.id));
            match promise {
                Some(promise) => self.election_timer.deadline = promise.until,
                None => self.miss_leader(now, out),
            }
        } else if self.must_ask_for_leader() && now.mono >= self.election_timer.deadline {
            // This replica may not campaign, so it has to wake a quiescent leader in another way.
            self.ask_for_leader(now, out);
        }
    }

    /// When the next timer is due. This is [`consensus::Protocol::deadline`].
    fn next_deadline(&self) -> Option<Time> {
        match &self.leading {
            _ if self.quiescent => None,
            Some(leading) => leading.deadline(),
            None if self.may_campaign() || self.must_ask_for_leader() => Some(self.election_timer.deadline),
            None => None,
        }
    }
}

fn store_op<C: Core>(op: LogOp) -> StoreOp<C> {
    match op {
        LogOp::Put(slot, record) => StoreOp::Put(slot, record),
        LogOp::TruncateFrom(slot) => StoreOp::TruncateFrom(slot),
        LogOp::CompactTo(slot) => StoreOp::CompactTo(slot),
        LogOp::ResetTo(at) => StoreOp::ResetTo { at },
    }
}
