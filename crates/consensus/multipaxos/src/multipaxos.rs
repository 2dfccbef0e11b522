//! One Multi-Paxos replica: what it adds to [`Replica`], and which handler takes which message.
//!
//! Each child module implements one part of [`MultiPaxos`], next to the state that only this part needs.

mod accept;
mod choose;
mod invariants;
mod pre_vote;
mod prepare;
mod recovery;

use std::collections::BTreeMap;

use consensus::{CommittedEntry, Config, Out, Recovered, Role, TransferId};
use leader_log::{Append, Core, HardState, Record, Replica, planted};
use types::{Epoch, NodeId, Now, Slot};

use self::accept::Accepted;
use self::choose::Ahead;
use self::pre_vote::Campaign;
use crate::record::is_blank;
use crate::{Message, Meta};

/// One replica: proposer, acceptor and learner.
#[derive(Clone, Debug, Hash)]
pub struct MultiPaxos {
    /// All that does not depend on how a leader is found. Its epoch is the ballot that this acceptor has promised.
    pub(crate) replica: Replica,
    /// X3: what this acceptor accepted above the end of its log.
    pub(crate) window: BTreeMap<Slot, Accepted>,
    pub(crate) campaign: Campaign,
    /// What this leader knows to be accepted beyond a gap.
    pub(crate) ahead: Ahead,
}

leader_log::protocol! { MultiPaxos: "multipaxos", Message, Meta }

impl Core for MultiPaxos {
    /// A slot may be accepted again in any later ballot.
    const IS_LOG_ORDERED: bool = false;

    fn restored(config: Config, seed: u64, disk: Recovered<MultiPaxos>, now: Now) -> MultiPaxos {
        MultiPaxos::rebuilt(config, seed, disk, now)
    }

    fn remembered(meta: &Meta) -> (Epoch, HardState) {
        (meta.promised, meta.hard_state)
    }

    /// R1: a ballot names its proposer. The lowest one has none, whatever number a peer gives itself.
    fn may_lead_in(ballot: Epoch, node: NodeId) -> bool {
        ballot.proposer == node && ballot > Epoch::default()
    }

    fn meta(&self) -> Meta {
        let chosen = if self.is_installing() { Slot::ZERO } else { self.commit };
        Meta { promised: self.epoch, chosen, hard_state: self.hard_state() }
    }

    fn alone(epoch: Epoch, hard_state: HardState) -> Meta {
        Meta { promised: epoch, chosen: Slot::ZERO, hard_state }
    }

    fn campaign(&self) -> Role {
        match self.campaign {
            Campaign::None => Role::Follower,
            Campaign::PreVoting(_) => Role::PreCandidate,
            Campaign::Preparing(_) => Role::Candidate,
        }
    }

    fn settle(&mut self, is_new: bool) {
        self.campaign = Campaign::None;
        self.ahead.clear();
        if is_new {
            self.retract();
        }
    }

    fn miss_leader(&mut self, now: Now, out: &mut Out<MultiPaxos>) {
        self.pre_vote(now, out);
    }

    fn take_over(&mut self, now: Now, out: &mut Out<MultiPaxos>) {
        self.prepare(now, true, out);
    }

    fn receive(&mut self, now: Now, from: NodeId, message: Message, out: &mut Out<MultiPaxos>) {
        if !message.is_sensible() {
            return;
        }
        match message {
            Message::Canvass { ballot, incarnation, first } => {
                self.on_pre_vote(now, (from, incarnation), ballot, first, out);
            }
            Message::Support { ballot, incarnation } => {
                self.on_support(now, (from, incarnation), ballot, out);
            }
            Message::Prepare { ballot, incarnation, told, first } => {
                self.on_prepare(now, (from, incarnation), (ballot, told), first, out);
            }
            Message::Promise { ballot, incarnation, chosen, first, last, accepted }
                if ballot == self.epoch =>
            {
                self.on_promise(now, (from, incarnation), (chosen, first, last), accepted, out);
            }
            Message::Accepted { ballot, by, first, last } if ballot == self.epoch => {
                self.on_accepted(now, (from, by), (first, last), out);
            }
            // Answers in another ballot are too late, and `Common` is taken by `receive_common`.
            Message::Promise { .. } | Message::Accepted { .. } | Message::Common(_) => {}
        }
    }

    fn take_entries(&mut self, from: NodeId, append: Append, out: &mut Out<MultiPaxos>) {
        self.on_accept(from, append, out);
    }

    fn is_blank(record: &Record) -> bool {
        is_blank(record)
    }

    /// A chosen value belongs to no ballot: replicas may have accepted it in different ones, and their state machines must
    /// not differ.
    fn committed(record: Record) -> CommittedEntry {
        CommittedEntry { epoch: Epoch::default(), entry: record.entry }
    }

    /// R11: a configuration is proposed only when all below it is chosen.
    fn may_reconfigure(&self) -> bool {
        self.commit == self.log.last() || planted!(self, ConfiguresUnsettled)
    }

    fn on_written(&mut self, now: Now, out: &mut Out<MultiPaxos>) {
        self.count_own_promise(now, out);
    }

    fn on_installed(&mut self, transfer: TransferId, installed: bool, out: &mut Out<MultiPaxos>) {
        self.install(transfer, installed, out);
    }

    fn advance(&mut self, _now: Now, _out: &mut Out<MultiPaxos>) {
        self.choose();
        self.writes.carry_meta();
    }
}
