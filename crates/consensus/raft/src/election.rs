//! Elections: time-outs, pre-votes, votes, and stepping down.
//!
//! ```text
//!   no leader for [T, 2T) ──▶ pre-vote: "would you?"  nobody's term changes
//!                               └─ majority ──▶ term + 1, own vote durable ──▶ "vote for me"
//!                                                  └─ majority ──▶ leader: a no-op of its own term
//! ```
//!
//! A voter answers yes to a pre-vote only if it hears no leader itself. Saying yes changes nothing at the voter:
//! if it put off its own time-out, two candidates with old logs could keep a third from ever standing.

use std::collections::BTreeSet;

use consensus::{Entry, Out, WriteSeq};
use leader_log::{Core, gated, planted};
use types::{Epoch, NodeId, Now, Slot, buggify};

use crate::{Message, Raft};

/// What a replica does that does not lead.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Campaign {
    /// It follows, or waits for a leader.
    None,
    /// It asks whether it could win.
    PreCandidate(Votes),
    /// It asks for votes.
    Candidate(Votes),
}

/// Answers so far to a (pre-)candidate.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Votes {
    pub granted: BTreeSet<NodeId>,
    pub refused: BTreeSet<NodeId>,
}

impl Raft {
    /// Brings this replica to the term of a message. Returns whether the message should be looked at.
    pub(crate) fn enter_term(
        &mut self,
        now: Now,
        from: NodeId,
        message: &Message,
        out: &mut Out<Raft>,
    ) -> bool {
        let (Message::RequestVote { term, .. } | Message::Vote { term, .. }) = *message else { return false };
        if term < self.term() {
            self.answer_old_term(from, message, out);
            return false;
        }
        if term == self.term() {
            return true;
        }
        match message {
            // The terms of pre-votes are only proposed.
            Message::RequestVote { pre: true, .. } | Message::Vote { pre: true, granted: true, .. } => true,
            // R10: whoever hears a leader ignores candidates, so that they cannot disturb it.
            Message::RequestVote { told: false, .. }
                if self.is_loyal(now, from) || self.is_promised_to_other(now, from) =>
            {
                false
            }
            _ => {
                self.follow(now, Epoch::of(term), None, out);
                true
            }
        }
    }

    /// Tells a candidate of an older term that its time is over.
    fn answer_old_term(&mut self, from: NodeId, message: &Message, out: &mut Out<Raft>) {
        let Message::RequestVote { pre, .. } = *message else { return };
        if pre && planted!(self, PreVoteHidesTerm) {
            return;
        }
        let (term, incarnation) = (self.term(), self.stamp.incarnation);
        let answer = Message::Vote { term, pre, incarnation, granted: false };
        self.send_control(from, answer, self.gate_meta(), out);
    }

    fn is_loyal(&self, now: Now, candidate: NodeId) -> bool {
        self.hears_other_leader(now, candidate) && !planted!(self, FollowsWhoeverStands)
    }

    pub(crate) fn ask_for_pre_votes(&mut self, now: Now, out: &mut Out<Raft>) {
        self.follow(now, self.epoch, None, out);
        self.campaign =
            Campaign::PreCandidate(Votes { granted: [self.config.id].into(), ..Votes::default() });
        self.ask_for_votes(self.term() + 1, (true, false), out);
        self.count_votes(now, out);
    }

    /// Begins an election; `told` if this term's leader asked for it.
    pub(crate) fn stand(&mut self, now: Now, told: bool, out: &mut Out<Raft>) {
        self.follow(now, Epoch::of(self.term() + 1), None, out);
        self.vote = Some(self.config.id);
        self.save_meta();
        self.campaign = Campaign::Candidate(Votes::default());
        self.ask_for_votes(self.term(), (false, told), out);
        if planted!(self, CountsOwnVoteEarly) {
            self.count_own_vote(now, out);
        }
    }

    /// A pre-vote may leave at once; a real candidate's term and vote for itself must be durable first (R1).
    fn ask_for_votes(&mut self, term: u64, (pre, told): (bool, bool), out: &mut Out<Raft>) {
        let (last, last_term) = (self.log.last(), self.log.last_epoch().number);
        let incarnation = self.stamp.incarnation;
        let message = Message::RequestVote { term, pre, told, incarnation, last, last_term };
        let after = gated!(self, StandsEarly, self.writes.gate_meta());
        self.ask_voters(message, after, out);
    }

    pub(crate) fn on_request_vote(
        &mut self,
        now: Now,
        from: NodeId,
        (term, pre, told): (u64, bool, bool),
        last: (u64, Slot),
        out: &mut Out<Raft>,
    ) {
        let is_up_to_date = self.is_up_to_date(last);
        let is_withheld = buggify!(self.config.buggify, "raft.vote.withheld");
        let may_vote = self.is_sound() && is_up_to_date && !is_withheld;
        if pre && term == self.term() && planted!(self, PreVoteHidesTerm) {
            return;
        }
        let granted = if self.is_promised_to_other(now, from) && !told {
            false
        } else if pre {
            may_vote && term > self.term() && !self.hears_other_leader(now, from)
        } else {
            may_vote && self.vote.is_none_or(|vote| vote == from) && self.leader.is_none()
        };
        if granted && !pre {
            self.cast_vote(now, from);
        }
        let term = if granted { term } else { self.term() };
        let incarnation = self.stamp.incarnation;
        let after = gated!(self, VotesEarly, self.gate_meta());
        self.send_control(from, Message::Vote { term, pre, incarnation, granted }, after, out);
    }

    /// Whether a log that ends like this lacks nothing that may be committed (Raft §5.4.1).
    fn is_up_to_date(&self, last: (u64, Slot)) -> bool {
        let own = (self.log.last_epoch().number, self.log.last());
        let is_anybody = planted!(self, ElectsAnybody);
        let is_as_long = planted!(self, ComparesLength) && last.1 >= own.1;
        let is_as_new = planted!(self, ComparesTerm) && last.0 >= own.0;
        last >= own || is_anybody || is_as_long || is_as_new
    }

    fn cast_vote(&mut self, now: Now, candidate: NodeId) {
        if self.vote.is_none() {
            self.vote = Some(candidate);
            self.save_meta();
        }
        self.draw_deadline(now);
    }

    pub(crate) fn on_vote(
        &mut self,
        now: Now,
        (from, incarnation): (NodeId, u64),
        (term, pre): (u64, bool),
        granted: bool,
        out: &mut Out<Raft>,
    ) {
        let is_other = self.is_other_disk(from, incarnation);
        let counts_pre = planted!(self, CountsPreVotes) && matches!(self.campaign, Campaign::Candidate(_));
        let asked = if pre && !counts_pre { self.term() + 1 } else { self.term() };
        let is_twice = planted!(self, CountsVotesTwice);
        let voters = self.replica.configurations.current();
        let votes = match &mut self.campaign {
            Campaign::PreCandidate(votes) if pre => votes,
            Campaign::Candidate(votes) if !pre || counts_pre => votes,
            _ => return,
        };
        if !granted || is_other {
            votes.refused.insert(from);
        } else if term == asked && !votes.granted.insert(from) && is_twice {
            votes.granted.extend(voters.voters().find(|node| !votes.granted.contains(node)));
        }
        self.count_votes(now, out);
    }

    /// A candidate's vote for itself counts once it is durable, like everybody else's.
    pub(crate) fn count_own_vote(&mut self, now: Now, out: &mut Out<Raft>) {
        let gate = gated!(self, CountsOwnVoteEarly, self.writes.gate_meta());
        let (me, is_durable) = (self.config.id, gate == WriteSeq::NONE);
        if let Campaign::Candidate(votes) = &mut self.campaign
            && is_durable
            && votes.granted.insert(me)
        {
            self.count_votes(now, out);
        }
    }

    fn count_votes(&mut self, now: Now, out: &mut Out<Raft>) {
        let (Campaign::PreCandidate(votes) | Campaign::Candidate(votes)) = &self.campaign else { return };
        let is_won = self.is_quorum(|node| votes.granted.contains(&node));
        let is_lost = !self.is_quorum(|node| !votes.refused.contains(&node));
        match self.campaign {
            Campaign::PreCandidate(_) if is_won => self.stand(now, false, out),
            Campaign::Candidate(_) if is_won => self.win(now),
            _ if is_lost => self.campaign = Campaign::None,
            _ => {}
        }
    }

    fn win(&mut self, now: Now) {
        self.campaign = Campaign::None;
        let start = self.log.last().next();
        self.lead(now, start);
        // Nothing inherited can be committed by counting (R4): an entry of its own term commits it all. The first
        // leader of a group writes down who takes part, so that the log says it from its beginning.
        let entry = self.opening().unwrap_or_else(Entry::noop);
        self.append_own(entry);
        if !self.founded {
            self.ask_before_sending();
        }
    }
}
