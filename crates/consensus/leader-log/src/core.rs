//! What a protocol must answer, and the order in which every protocol takes inputs and ends a batch.
//!
//! ```text
//!   take_input ──▶ common message ──▶ of this epoch? from its leader? ──▶ its story
//!              ├─▶ own message ──▶ receive                                  └── a later epoch: follow
//!              └─▶ timer: nobody leads ──▶ miss_leader
//!   end_batch ──▶ what is due ──▶ Persist ──▶ messages, committed entries
//! ```

use std::ops::DerefMut;

use consensus::{
    Action, CommittedEntry, Config, Consensus, Input, Out, Protocol, Recovered, Request, Role, StoreOp,
    TransferId,
};
use types::{Epoch, NodeId, Now, Slot, Time, buggify};

use crate::writes::LogOp;
use crate::{Append, Common, HardState, Record, Replica};

/// A protocol that stands on a [`Replica`]: how a leader is found, and whose history wins.
///
/// [`protocol!`](crate::protocol) makes it one that drivers can run.
pub trait Core:
    Consensus<
        Config = Config,
        Record = Record,
        Message: From<Common> + TryInto<Common, Error = <Self as Protocol>::Message>,
    > + DerefMut<Target = Replica>
{
    /// Whether epochs never decrease along the log (R8); not so where old slots are accepted again.
    const IS_LOG_ORDERED: bool = true;

    /// Builds a replica from what its disk holds: see [`Replica::restored`].
    fn restored(config: Config, seed: u64, disk: Recovered<Self>, now: Now) -> Self;

    /// The latest epoch that a meta record knows of, and what it keeps for every protocol.
    fn remembered(meta: &Self::Meta) -> (Epoch, HardState);

    /// Whether a replica can have written this meta record. One that none can have written is as good as lost.
    fn is_sensible_meta(_meta: &Self::Meta) -> bool {
        true
    }

    /// Whether `node` can be the leader of `epoch` at all. Not every protocol's epochs say whose they are.
    fn may_lead_in(_epoch: Epoch, _node: NodeId) -> bool {
        true
    }

    /// Whether the leader can have inherited all up to `start` and no more, by what this log already has of its epoch.
    fn may_begin_after(&self, _start: Slot) -> bool {
        true
    }

    /// The meta record as it is to be written now.
    fn meta(&self) -> Self::Meta;

    /// The meta record of a replica that has promised nothing, and whose log is the history of `epoch`, led by nobody. So does a
    /// new disk begin, and a survivor that goes on alone because a person says so, in an epoch above every other.
    fn alone(epoch: Epoch, hard_state: HardState) -> Self::Meta;

    /// What this replica does when it does not lead: it follows, or looks for a leader.
    fn campaign(&self) -> Role;

    /// It follows now, or waits for a leader: lets go of its own attempt to lead, and, if the epoch `is_new` to it, of
    /// whatever it promised in the one before.
    fn settle(&mut self, is_new: bool);

    /// Nobody has led for as long as this replica waits, and it may lead itself.
    fn miss_leader(&mut self, now: Now, out: &mut Out<Self>);

    /// The leader wants this replica to lead, and it may.
    fn take_over(&mut self, now: Now, out: &mut Out<Self>);

    /// Takes a message of this protocol's own, from another node.
    fn receive(&mut self, now: Now, from: NodeId, message: Self::Message, out: &mut Out<Self>);

    /// Handles entries from the leader. By default they are appended only if the log matches the leader's at `append.prev`.
    fn take_entries(&mut self, from: NodeId, append: Append, out: &mut Out<Self>) {
        self.on_append(from, append, out);
    }

    /// Whether a record only fills a gap between slots, and names no entry.
    fn is_blank(_record: &Record) -> bool {
        false
    }

    /// What the state machine is told of a committed record: the same at every replica.
    fn committed(record: Record) -> CommittedEntry {
        CommittedEntry { epoch: record.epoch, entry: record.entry }
    }

    /// Whether this leader may write down another configuration now. While one is due that has to wait, so do commands.
    fn may_reconfigure(&self) -> bool {
        true
    }

    /// Some write has become durable.
    fn on_written(&mut self, _now: Now, _out: &mut Out<Self>) {}

    /// Records are there that this replica asked its disk for, and it does not lead.
    fn on_read_back(&mut self, _now: Now, _first: Slot, _records: Vec<Record>, _out: &mut Out<Self>) {}

    /// The driver has put a checkpoint in the place of the state machine, or could not: the log follows it.
    fn on_installed(&mut self, transfer: TransferId, installed: bool, out: &mut Out<Self>) {
        self.on_checkpoint_installed(transfer, installed, out);
    }

    /// Does what is due at the end of a batch, before anything is written.
    fn advance(&mut self, _now: Now, _out: &mut Out<Self>) {}

    /// Sends the log to whoever lacks it.
    fn replicate(&mut self, now: Now, out: &mut Out<Self>) {
        self.send_appends(now, out);
        self.send_commits(out);
    }

    /// Follows in `epoch`, which is this replica's own or a later one.
    fn follow(&mut self, now: Now, epoch: Epoch, leader: Option<NodeId>, out: &mut Out<Self>) {
        let is_new = epoch > self.epoch;
        if is_new {
            self.enter_epoch(epoch);
        }
        self.settle(is_new);
        self.wait_for(now, leader, out);
    }

    /// Takes one input: the whole of [`consensus::Protocol::step`].
    fn take_input(&mut self, now: Now, input: Input<Self>, out: &mut Out<Self>) {
        match input {
            Input::Recv { from, .. } if from == self.config.id => {}
            Input::Recv { from, message } => match message.try_into() {
                Ok(common) => {
                    self.stir(now, common.stirs());
                    self.receive_common(now, from, common, out);
                }
                Err(own) => {
                    self.stir(now, true);
                    self.receive(now, from, own, out);
                }
            },
            Input::Timer => self.on_timer(now, out),
            Input::Durable { upto } => {
                self.writes.durable(now.mono, upto);
                self.on_written(now, out);
                self.try_commit();
            }
            Input::LogRead { first, records } if self.leads() => self.on_log_read(first, records, out),
            Input::LogRead { first, records } => self.on_read_back(now, first, records, out),
            Input::Unreachable { peer } => {
                self.stir(now, true);
                self.on_unreachable(now, peer);
            }
            Input::Request(Request::CheckpointInstalled { transfer, installed }) => {
                self.on_installed(transfer, installed, out);
            }
            Input::Request(request) => {
                self.stir(now, crate::replica::quiesce::is_wish(&request));
                self.on_request(now, request, out);
            }
        }
        let campaign = self.campaign();
        self.announce(campaign, out);
    }

    /// Ends a batch: the whole of [`consensus::Protocol::flush`].
    fn end_batch(&mut self, now: Now, out: &mut Out<Self>) {
        self.open_log();
        let may_reconfigure = self.may_reconfigure();
        if may_reconfigure {
            self.grant_wish(now, out);
        }
        if may_reconfigure && self.advance_membership(now, out) {
            self.follow(now, self.epoch, None, out);
        }
        self.advance_handover(now, out);
        if may_reconfigure || !self.is_configuration_due(now) {
            self.append_proposals(now);
        }
        self.start_read_round(now, out);
        self.try_finish_repair(now);
        self.note_founding();
        self.advance(now, out);
        self.persist(now, out);
        self.replicate(now, out);
        self.drop_removed(now, out);
        self.send_heartbeats(now, out);
        self.send_forwards(out);
        self.send_acknowledgement(out);
        self.emit_committed(out);
        let campaign = self.campaign();
        self.announce(campaign, out);
    }

    /// The first leader of a group writes down who takes part, so that the log says it from its beginning.
    fn open_log(&mut self) {
        if self.leads()
            && self.may_reconfigure()
            && let Some(entry) = self.opening()
        {
            self.append_own(entry);
        }
    }

    /// Hands the driver the write that this batch has collected, if there is one.
    fn persist(&mut self, now: Now, out: &mut Out<Self>) {
        if buggify!(self.config.buggify, "replica.meta.saved_again") {
            self.save_meta();
        }
        let meta = self.writes.takes_meta().then(|| StoreOp::SetMeta(self.meta()));
        if let Some((seq, ops)) = self.writes.take(now.mono) {
            let ops = meta.into_iter().chain(ops.into_iter().map(store_op)).collect();
            out.actions.push(Action::Persist { seq, ops });
        }
    }

    /// Takes a message that every protocol knows.
    fn receive_common(&mut self, now: Now, from: NodeId, message: Common, out: &mut Out<Self>) {
        // Not only from members: whoever joins knows of none, and a configuration may be older than the sender's.
        let is_other_disk = message.claimed_by().is_some_and(|disk| self.is_other_disk(from, disk));
        let may_lead = message.epoch().is_none_or(|epoch| Self::may_lead_in(epoch, from));
        let is_impostor = is_other_disk || (message.is_from_leader() && !may_lead);
        if is_impostor || !message.is_sensible() || !self.is_current(now, from, &message, out) {
            return;
        }
        if message.is_from_leader() && !self.hear_leader(now, from, out) {
            return;
        }
        if message.start().is_some_and(|start| !self.may_begin_after(start)) {
            return; // two lead this epoch, or one contradicts itself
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

    /// Brings this replica to the epoch of a message. Returns whether the message should be looked at.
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

    /// A message of this epoch's leader arrived. Returns whether it can be believed.
    fn hear_leader(&mut self, now: Now, from: NodeId, out: &mut Out<Self>) -> bool {
        if self.leads() || self.leader.is_some_and(|leader| leader != from) {
            return false; // R1 says that this cannot be; believe the first.
        }
        if self.leader.is_none() || self.campaign() != Role::Follower {
            self.follow(now, self.epoch, Some(from), out);
        }
        self.note_leader(now);
        true
    }

    /// A deadline has passed, or somebody thinks so.
    fn on_timer(&mut self, now: Now, out: &mut Out<Self>) {
        if self.resting {
            return;
        }
        if self.leads() {
            if !self.keep_leading(now) {
                return self.follow(now, self.epoch, None, out);
            }
            return self.on_leader_timer(now, out);
        }
        if self.may_campaign() && now.mono + self.spurious_timeout_lead() >= self.election_timer.deadline {
            let promise =
                self.election_timer.promise.filter(|_| self.is_promised_to_other(now, self.config.id));
            match promise {
                Some(promise) => self.election_timer.deadline = promise.until,
                None => self.miss_leader(now, out),
            }
        } else if self.must_ask_for_leader() && now.mono >= self.election_timer.deadline {
            self.ask_for_leader(now, out);
        }
    }

    /// When the next timer is due: the whole of [`consensus::Protocol::deadline`].
    fn next_deadline(&self) -> Option<Time> {
        match &self.leading {
            _ if self.resting => None,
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
