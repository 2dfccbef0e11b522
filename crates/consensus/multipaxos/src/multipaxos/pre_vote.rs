//! Pre-vote: before a replica asks for promises, it asks whether a quorum has also lost the leader.
//!
//! ```text
//!   no leader for [T, 2T) ──▶ Canvass: "do you miss it too?"     nobody's ballot changes
//!                               └─ a quorum does ──▶ phase 1
//! ```
//!
//! Finding out that a leader is gone is kept apart from ballots: nobody's ballot rises because of a replica that is alone in
//! its opinion, or that could not reach a quorum. So a leader that is connected to a quorum is left alone, one that is not
//! steps down, and of those left whoever can reach a quorum finds its support, in whatever shape the network is
//! (Omni-Paxos §4). What a candidate lacks does not matter: phase 1 brings it.

use std::collections::BTreeMap;

use consensus::{Out, WriteSeq};
use leader_log::Core;
use types::{Epoch, NodeId, Now, Slot, buggify};

use super::MultiPaxos;
use super::prepare::Preparation;
use crate::Message;

/// What a replica does that does not lead.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Campaign {
    /// It follows, or waits for a leader.
    None,
    /// It asks who misses a leader. Who does, and by which disk.
    PreVoting(BTreeMap<NodeId, u64>),
    /// Phase 1.
    Preparing(Box<Preparation>),
}

impl MultiPaxos {
    /// The ballot after the one that this replica has promised. It bears its proposer's name, and is durable before anybody
    /// hears of it, so that it is nobody else's and never used again (R1).
    pub(crate) fn next_ballot(&self) -> Epoch {
        Epoch { number: self.epoch.number + 1, proposer: self.config.id }
    }

    /// Nobody has led for a while: asks whether others think so too.
    pub(crate) fn pre_vote(&mut self, now: Now, out: &mut Out<MultiPaxos>) {
        self.follow(now, self.epoch, None, out);
        let (me, incarnation) = (self.config.id, self.stamp.incarnation);
        self.campaign = Campaign::PreVoting([(me, incarnation)].into());
        let (ballot, first) = (self.next_ballot(), self.commit.next());
        let message = Message::Canvass { ballot, incarnation, first };
        self.ask_voters(message, WriteSeq::NONE, out);
        self.count_support(now, out);
    }

    pub(crate) fn on_pre_vote(
        &mut self,
        now: Now,
        (from, disk): (NodeId, u64),
        ballot: Epoch,
        first: Slot,
        out: &mut Out<MultiPaxos>,
    ) {
        if ballot <= self.epoch {
            return self.tell_epoch(from, out); // its ballot would be too low
        }
        let is_content = self.hears_other_leader(now, from) || self.is_promised_to_other(now, from);
        let is_withheld = buggify!(self.config.buggify, "multipaxos.support.withheld");
        if is_content || is_withheld || !self.may_promise((from, disk), first) {
            return;
        }
        let message = Message::Support { ballot, incarnation: self.stamp.incarnation };
        self.send_control(from, message, WriteSeq::NONE, out);
    }

    pub(crate) fn on_support(
        &mut self,
        now: Now,
        (from, disk): (NodeId, u64),
        ballot: Epoch,
        out: &mut Out<MultiPaxos>,
    ) {
        let is_other = self.is_other_disk(from, disk) || ballot != self.next_ballot();
        if let Campaign::PreVoting(support) = &mut self.campaign
            && !is_other
        {
            support.insert(from, disk);
            self.count_support(now, out);
        }
    }

    fn count_support(&mut self, now: Now, out: &mut Out<MultiPaxos>) {
        if let Campaign::PreVoting(support) = &self.campaign
            && self.is_quorum(|node| support.contains_key(&node))
        {
            self.prepare(now, false, out);
        }
    }
}
