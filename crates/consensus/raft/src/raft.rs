//! The Raft replica: the state that it adds to [`Replica`], and its hooks for the replication layer.
//!
//! [`Core`] documents the hooks. That layer calls a term an *epoch*. The *meta record* is the durable state besides the log, chiefly the
//! term and the vote. `planted!` injects a known bug, only in tests.

use consensus::{Config, Out, Recovered, Role};
use leader_log::{Core, HardState, Replica};
use types::{Epoch, NodeId, Now, planted};

use crate::election::{Campaign, Cause, VoteReply, VoteRequest};
use crate::{Message, Meta};

/// One Raft replica.
#[derive(Clone, Debug, Hash)]
pub struct Raft {
    /// The state that all protocols share.
    pub(crate) replica: Replica,
    /// The candidate that it voted for in the current term.
    pub(crate) vote: Option<NodeId>,
    /// Its own pre-vote or election, if one is under way.
    pub(crate) campaign: Campaign,
}

// Implements the traits through which the server and the simulators run a replica, and makes `Raft` dereference to its `Replica`.
leader_log::protocol! { Raft: "raft", Message, Meta }

impl Core for Raft {
    fn restored(config: Config, seed: u64, disk: Recovered<Raft>, now: Now) -> Raft {
        let (replica, meta) = Replica::restored(config, seed, disk, now);
        let vote = meta.and_then(|meta| meta.vote);
        Raft { replica, vote, campaign: Campaign::None }
    }

    /// Extracts the term and the shared durable state from a meta record.
    fn remembered(meta: &Meta) -> (Epoch, HardState) {
        (Epoch::of(meta.term), meta.hard_state)
    }

    fn meta(&self) -> Meta {
        let vote = self.vote;
        planted!(ForgetsVote in self.config => let vote = None);
        Meta { term: self.term(), vote, hard_state: self.hard_state() }
    }

    /// The meta record of a new disk, or of a survivor that an operator forces to continue after the loss of a quorum.
    fn alone(epoch: Epoch, hard_state: HardState) -> Meta {
        Meta { term: epoch.number, vote: None, hard_state }
    }

    fn campaign(&self) -> Role {
        match self.campaign {
            Campaign::None => Role::Follower,
            Campaign::PreCandidate(_) => Role::PreCandidate,
            Campaign::Candidate(_) => Role::Candidate,
        }
    }

    /// The replica becomes a follower. `is_new` says whether it has entered a later term.
    fn settle(&mut self, is_new: bool) {
        self.campaign = Campaign::None;
        if is_new {
            self.vote = None;
        }
    }

    /// The election timer has expired.
    fn miss_leader(&mut self, now: Now, out: &mut Out<Raft>) {
        if !self.wait_for_round(now) {
            self.start_pre_vote(now, out);
        }
    }

    /// The leader has sent `TimeoutNow`. A transfer skips the pre-vote, which would fail because the voters still hear that leader.
    fn take_over(&mut self, now: Now, out: &mut Out<Raft>) {
        self.start_election(now, Cause::Transfer, out);
    }

    fn receive(&mut self, now: Now, from: NodeId, message: Message, out: &mut Out<Raft>) {
        // Ignore a candidate for which the configuration records another disk: it was wiped, and has forgotten its votes and entries.
        let is_impostor = message.claimed_by().is_some_and(|disk| self.is_other_disk(from, disk));
        if is_impostor || !message.is_sensible() || !self.enter_term(now, from, &message, out) {
            return;
        }
        match message {
            Message::RequestVote { term, pre, told, last, last_term, .. } => {
                let request = VoteRequest { term, pre, is_transfer: told, last_term, last };
                self.on_request_vote(now, from, request, out);
            }
            Message::Vote { term, pre, incarnation, granted } => {
                self.on_vote(now, from, VoteReply { term, pre, incarnation, granted }, out);
            }
            Message::Common(_) => {} // handled by `receive_common`
        }
    }

    /// A write has become durable. It may hold a candidate's vote for itself.
    fn on_written(&mut self, now: Now, out: &mut Out<Raft>) {
        self.count_own_vote(now, out);
    }
}

impl Raft {
    /// Raft's name for an epoch.
    pub(crate) fn term(&self) -> u64 {
        self.epoch.number
    }
}
