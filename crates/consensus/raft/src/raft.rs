//! One Raft replica: what it adds to [`Replica`], and which handler takes which message.

use consensus::{Config, Out, Recovered, Role};
use leader_log::{Core, HardState, Replica, planted};
use types::{Epoch, NodeId, Now};

use crate::election::Campaign;
use crate::{Message, Meta};

/// One replica.
#[derive(Clone, Debug, Hash)]
pub struct Raft {
    /// All that does not depend on how a leader is elected.
    pub(crate) replica: Replica,
    /// Whom it voted for in its term; durable before anybody hears of it.
    pub(crate) vote: Option<NodeId>,
    pub(crate) campaign: Campaign,
}

leader_log::protocol! { Raft: "raft", Message, Meta }

impl Core for Raft {
    fn restored(config: Config, seed: u64, disk: Recovered<Raft>, now: Now) -> Raft {
        let (replica, meta) = Replica::restored(config, seed, disk, now);
        let vote = meta.and_then(|meta| meta.vote);
        Raft { replica, vote, campaign: Campaign::None }
    }

    fn remembered(meta: &Meta) -> (Epoch, HardState) {
        (Epoch::of(meta.term), meta.hard_state)
    }

    fn meta(&self) -> Meta {
        let vote = if planted!(self, ForgetsVote) { None } else { self.vote };
        Meta { term: self.term(), vote, hard_state: self.hard_state() }
    }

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

    fn settle(&mut self, is_new: bool) {
        self.campaign = Campaign::None;
        if is_new {
            self.vote = None;
        }
    }

    fn miss_leader(&mut self, now: Now, out: &mut Out<Raft>) {
        match planted!(self, FollowsWhoeverStands) {
            true => self.stand(now, false, out),
            false => self.ask_for_pre_votes(now, out),
        }
    }

    fn take_over(&mut self, now: Now, out: &mut Out<Raft>) {
        self.stand(now, true, out);
    }

    fn receive(&mut self, now: Now, from: NodeId, message: Message, out: &mut Out<Raft>) {
        let is_impostor = message.claimed_by().is_some_and(|disk| self.is_other_disk(from, disk));
        if is_impostor || !message.is_sensible() || !self.enter_term(now, from, &message, out) {
            return;
        }
        match message {
            Message::RequestVote { term, pre, told, last, last_term, .. } => {
                self.on_request_vote(now, from, (term, pre, told), (last_term, last), out);
            }
            Message::Vote { term, pre, incarnation, granted } => {
                self.on_vote(now, (from, incarnation), (term, pre), granted, out);
            }
            Message::Common(_) => {} // taken by `receive_common`
        }
    }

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
