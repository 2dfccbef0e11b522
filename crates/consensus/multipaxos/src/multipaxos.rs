//! One Multi-Paxos replica: its state, its callbacks for the shared replication layer, and the routing of messages to handlers.
//!
//! Each child module implements one part of [`MultiPaxos`], and defines the state that only this part needs.
//!
//! The shared layer, [`Replica`], does everything that needs only an established leader, and calls a ballot an *epoch*. A *slot* is a log
//! index, and `Meta` is the durable state besides the log. An *incarnation* is a random number that identifies a replica's disk. `planted!`
//! injects a known bug in tests, and does nothing otherwise.

mod accept;
mod choose;
mod invariants;
mod pre_vote;
mod prepare;
mod promise;
mod recovery;

use std::collections::BTreeMap;

use consensus::{CommittedEntry, Config, Out, Recovered, Role, TransferId};
use leader_log::{Append, Core, HardState, Record, Replica};
use types::{Epoch, NodeId, Now, Slot, planted};

use self::accept::AcceptedValue;
use self::choose::OutOfOrderAcks;
use self::prepare::Phase1;
pub(crate) use self::prepare::PromisePart;
use self::promise::PrepareRequest;
use crate::record::is_blank;
use crate::{Message, Meta};

/// One replica: proposer, acceptor and learner. It dereferences to its [`Replica`].
#[derive(Clone, Debug, Hash)]
pub struct MultiPaxos {
    /// The shared replication layer. Its `epoch` is the ballot that this acceptor has promised.
    pub(crate) replica: Replica,
    /// Accepted values above the end of the log: those beyond a gap, and those of older ballots.
    pub(crate) window: BTreeMap<Slot, AcceptedValue>,
    /// This replica's attempt to become the leader.
    pub(crate) campaign: Campaign,
    /// On the leader: the slots that acceptors have acknowledged beyond a gap.
    pub(crate) out_of_order_acks: OutOfOrderAcks,
}

/// The progress of a replica's attempt to become the leader.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Campaign {
    /// There is no attempt: the replica leads, follows, or waits for a leader.
    None,
    /// It runs a pre-vote. The map holds the acceptors that have granted it, with their incarnations.
    PreVoting(BTreeMap<NodeId, u64>),
    /// It runs phase 1.
    Preparing(Box<Phase1>),
}

/// The sender of a message.
#[derive(Clone, Copy, Debug)]
struct Peer {
    node: NodeId,
    /// Identifies its disk. If the configuration records another one, the peer has lost its promises and does not count.
    incarnation: u64,
}

// Implements the traits through which the server and the simulators run a replica.
leader_log::protocol! { MultiPaxos: "multipaxos", Message, Meta }

impl Core for MultiPaxos {
    /// Raft's log matching property does not hold. Any slot may be accepted again in a later ballot, so two logs with the same ballot at a
    /// slot may differ before it.
    const IS_LOG_ORDERED: bool = false;

    fn restored(config: Config, seed: u64, disk: Recovered<MultiPaxos>, now: Now) -> MultiPaxos {
        MultiPaxos::from_disk(config, seed, disk, now)
    }

    /// Extracts the promised ballot and the shared durable state.
    fn remembered(meta: &Meta) -> (Epoch, HardState) {
        (meta.promised, meta.hard_state)
    }

    /// Only a ballot's proposer may lead in it. Ballot 0 marks slots without a value, so no node may lead in it, not even one that claims
    /// the id 0.
    fn may_lead_in(ballot: Epoch, node: NodeId) -> bool {
        ballot.proposer == node && ballot > Epoch::default()
    }

    fn meta(&self) -> Meta {
        // While a snapshot from the leader is being installed, 0 tells recovery that the log may be older than the state machine.
        let chosen = if self.is_installing() { Slot::ZERO } else { self.commit };
        Meta { promised: self.epoch, chosen, hard_state: self.hard_state() }
    }

    /// The durable state of a new disk, or of a survivor that an operator forces to continue after the loss of a quorum.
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

    /// Drops a proposer's or leader's state. If the ballot `is_new`, also moves the values that are not known to be chosen from the log to
    /// the window.
    fn settle(&mut self, is_new: bool) {
        self.campaign = Campaign::None;
        self.out_of_order_acks.clear();
        if is_new {
            self.move_unchosen_to_window();
        }
    }

    /// The election timer has expired.
    fn miss_leader(&mut self, now: Now, out: &mut Out<MultiPaxos>) {
        if !self.wait_for_round(now) {
            self.start_pre_vote(now, out);
        }
    }

    /// A leadership transfer skips the pre-vote, which would fail because the acceptors still hear the old leader.
    fn take_over(&mut self, now: Now, out: &mut Out<MultiPaxos>) {
        // `true` marks the transfer, so that acceptors promise at once.
        self.start_phase1(now, true, out);
    }

    fn receive(&mut self, now: Now, from: NodeId, message: Message, out: &mut Out<MultiPaxos>) {
        if !message.is_well_formed() {
            return;
        }
        let peer = |incarnation| Peer { node: from, incarnation };
        match message {
            Message::Canvass { ballot, incarnation, first } => {
                self.on_pre_vote(now, peer(incarnation), ballot, first, out);
            }
            Message::Support { ballot, incarnation } => self.on_support(now, peer(incarnation), ballot, out),
            Message::Prepare { ballot, incarnation, told, first } => {
                let request = PrepareRequest { ballot, is_transfer: told, first };
                self.on_prepare(now, peer(incarnation), request, out);
            }
            Message::Promise { ballot, incarnation, chosen, first, last, accepted }
                if ballot == self.epoch =>
            {
                self.on_promise(now, peer(incarnation), PromisePart { chosen, first, last, accepted }, out);
            }
            Message::Accepted { ballot, by, first, last } if ballot == self.epoch => {
                self.on_accepted(now, from, by, first..=last, out);
            }
            // Replies for another ballot are stale. The shared layer handles `Common` itself.
            Message::Promise { .. } | Message::Accepted { .. } | Message::Common(_) => {}
        }
    }

    fn take_entries(&mut self, from: NodeId, append: Append, out: &mut Out<MultiPaxos>) {
        self.on_accept(from, append, out);
    }

    fn is_blank(record: &Record) -> bool {
        is_blank(record)
    }

    fn is_lazy(stored: &Meta, meta: &Meta) -> bool {
        meta.only_advances(stored)
    }

    /// Hides the ballot from the state machine. Replicas may have accepted the same value in different ballots, and their state
    /// machines must still be identical.
    fn committed(record: Record) -> CommittedEntry {
        CommittedEntry { epoch: Epoch::default(), entry: record.entry }
    }

    /// A configuration is proposed only when all earlier slots are chosen. Paxos never truncates, so a later leader could otherwise
    /// merge two configurations that do not follow from each other (`OneChangeAtATime`).
    fn may_reconfigure(&self) -> bool {
        let is_all_chosen = self.commit == self.log.last();
        planted!(ReconfiguresEarly in self.config => let is_all_chosen = true);
        is_all_chosen
    }

    /// A write has become durable. It may hold the proposer's own promise.
    fn on_written(&mut self, now: Now, out: &mut Out<MultiPaxos>) {
        self.count_own_promise(now, out);
    }

    fn on_installed(&mut self, transfer: TransferId, installed: bool, out: &mut Out<MultiPaxos>) {
        self.finish_install(transfer, installed, out);
    }

    /// Runs at the end of each batch of inputs, before the batch's disk write is issued.
    fn advance(&mut self, _now: Now, _out: &mut Out<MultiPaxos>) {
        self.commit_chosen();
        // Every log write also updates `Meta::chosen`, so that a restart has little to learn again.
        self.writes.carry_meta();
    }
}
