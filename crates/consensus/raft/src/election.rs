//! Raft's elections: pre-votes and votes, for both the candidate and the voter.
//!
//! `T` is the election timeout. The shared replication layer calls a term an *epoch* and a log index a *slot*. An *incarnation* is a
//! random number that identifies a disk. `gate_meta()` is the write that makes the current term and vote durable; a message that is sent
//! after it waits for that write. `buggify!` (rare but legal behaviour) and `planted!` (a known bug) act only in tests and
//! simulations.
//!
//! ```text
//!   no leader for [T, 2T) ──▶ pre-vote: no term changes
//!                               └─ majority ──▶ term + 1, own vote durable ──▶ RequestVote
//!                                                  └─ majority ──▶ leader: appends a no-op in its own term
//! ```
//!
//! The pre-vote keeps a replica that cannot win from raising the term and so deposing a working leader. Granting a pre-vote changes
//! nothing at the voter. If a grant restarted the voter's timer, two candidates with stale logs could keep a third from ever campaigning.

use std::collections::BTreeSet;

use consensus::{Entry, Out, WriteSeq};
use leader_log::{Core, Integrity};
use types::{Epoch, NodeId, Now, Slot, assert_invariant, buggify, planted};

use crate::{Message, Raft};

/// The state of this replica's own election attempt.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Campaign {
    /// It follows, leads, or waits for a leader.
    None,
    /// It is collecting pre-votes for the next term.
    PreCandidate(Votes),
    /// It is collecting votes for the current term.
    Candidate(Votes),
}

/// The replies that a candidate or pre-candidate has received.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Votes {
    pub granted: BTreeSet<NodeId>,
    pub refused: BTreeSet<NodeId>,
}

/// Why an election starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The election timer fired.
    Timeout,
    /// The leader sent `TimeoutNow` to transfer leadership to this replica.
    Transfer,
}

/// The contents of a validated [`Message::RequestVote`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct VoteRequest {
    pub term: u64,
    /// Whether this is a pre-vote.
    pub pre: bool,
    /// Whether the leader asked the candidate to take over.
    pub is_transfer: bool,
    /// The term of the candidate's last entry, which is at slot `last`.
    pub last_term: u64,
    pub last: Slot,
}

/// The contents of a validated [`Message::Vote`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct VoteReply {
    pub term: u64,
    pub pre: bool,
    pub incarnation: u64,
    pub granted: bool,
}

/// The voter's side.
impl Raft {
    /// Compares an election message's term with the current one, and enters it if it is later. Returns false if the message must
    /// not be handled further.
    pub(crate) fn enter_term(
        &mut self,
        now: Now,
        from: NodeId,
        message: &Message,
        out: &mut Out<Raft>,
    ) -> bool {
        let (Message::RequestVote { term, .. } | Message::Vote { term, .. }) = *message else { return false };
        if term < self.term() {
            self.refuse_old_term(from, message, out);
            return false;
        }
        if term == self.term() {
            return true;
        }
        match message {
            // A pre-vote only proposes its term. No replica has entered it yet.
            Message::RequestVote { pre: true, .. } | Message::Vote { pre: true, granted: true, .. } => true,
            // Entering the candidate's term would depose a leader that works (`LeaderStickiness`). `told` marks the target of a
            // leadership transfer, which is exempt.
            Message::RequestVote { told: false, .. } if !self.is_free_to_vote(now, from) => false,
            _ => {
                self.follow(now, Epoch::of(term), None, out);
                true
            }
        }
    }

    /// Refuses a candidate of an earlier term. The refusal tells the candidate the current term. Without it, a replica with the best log
    /// but an old term would lose every pre-vote, and could block elections for ever.
    fn refuse_old_term(&mut self, from: NodeId, message: &Message, out: &mut Out<Raft>) {
        let Message::RequestVote { pre, .. } = *message else { return };
        planted!(PreVoteHidesTerm in self.config => if pre { return });
        let (term, incarnation) = (self.term(), self.stamp.incarnation);
        let reply = Message::Vote { term, pre, incarnation, granted: false };
        self.send_control(from, reply, self.gate_meta(), out);
    }

    /// Whether this replica has neither recently heard from a leader other than `candidate`, nor granted such a leader a lease that is
    /// still running.
    fn is_free_to_vote(&self, now: Now, candidate: NodeId) -> bool {
        let has_no_leader = !self.hears_other_leader(now, candidate);
        planted!(SkipsPreVoteAndStickiness in self.config => let has_no_leader = true);
        has_no_leader && !self.is_promised_to_other(now, candidate)
    }

    /// Grants or refuses a vote or pre-vote. The reply waits until the term and the vote are durable, so that a restart cannot
    /// lead to a second vote in the same term.
    pub(crate) fn on_request_vote(
        &mut self,
        now: Now,
        from: NodeId,
        request: VoteRequest,
        out: &mut Out<Raft>,
    ) {
        let VoteRequest { term, pre, is_transfer, .. } = request;
        // The candidate's log must end in a later term, or end in the same term and be at least as long. It then holds every committed
        // entry that this log holds (Raft §5.4.1).
        let is_up_to_date =
            (request.last_term, request.last) >= (self.log.last_epoch().number, self.log.last());
        planted!(ComparesLength in self.config =>
            let is_up_to_date = is_up_to_date || request.last >= self.log.last());
        planted!(ComparesTerm in self.config =>
            let is_up_to_date = request.last_term >= self.log.last_epoch().number);
        planted!(SkipsLogComparison in self.config => let is_up_to_date = true);
        let is_withheld = buggify!(self.config.buggify, "raft.vote.withheld");
        // A replica is *sound* unless it has lost durable state or its disk was replaced.
        let may_vote = self.is_sound() && is_up_to_date && !is_withheld;
        planted!(PreVoteHidesTerm in self.config => if pre && term <= self.term() { return });
        // A lease that this replica has granted to another leader rules out a vote, unless that leader gave it up to transfer leadership.
        let granted = if self.is_promised_to_other(now, from) && !is_transfer {
            false
        } else if pre {
            may_vote && term > self.term() && !self.hears_other_leader(now, from)
        } else {
            may_vote && self.vote.is_none_or(|vote| vote == from) && self.leader.is_none()
        };
        if granted && !pre {
            self.cast_vote(now, from, request);
        }
        // A granted pre-vote repeats the proposed term, which this replica has not entered. A refusal tells the candidate the current
        // one.
        let term = if granted { term } else { self.term() };
        let incarnation = self.stamp.incarnation;
        let after = self.gate_meta();
        planted!(VotesEarly in self.config => let after = WriteSeq::NONE);
        self.assert_meta_gated(after);
        self.send_control(from, Message::Vote { term, pre, incarnation, granted }, after, out);
    }

    /// Records a vote for `candidate`, and restarts the election timer to give it time to win.
    fn cast_vote(&mut self, now: Now, candidate: NodeId, request: VoteRequest) {
        let (term, vote, integrity) = (self.term(), self.vote, self.integrity);
        let (last_term, last) = (self.log.last_epoch().number, self.log.last());
        assert_invariant!(
            request.term == term && vote.is_none_or(|vote| vote == candidate),
            ElectionSafety,
            "voting for {candidate:?} in term {}, after {vote:?} in term {term}",
            request.term
        );
        assert_invariant!(
            integrity == Integrity::Intact,
            DamagedReplicaAbstains,
            "voting in term {term} with {integrity:?}"
        );
        assert_invariant!(
            request.last_term > last_term || (request.last_term == last_term && request.last >= last),
            LeaderCompleteness,
            "granting {request:?}, but the own log ends at {last:?} in term {last_term}"
        );
        if vote.is_none() {
            self.vote = Some(candidate);
            self.save_meta();
        }
        self.draw_deadline(now);
    }
}

/// The candidate's side.
impl Raft {
    /// Asks the voters whether they would elect this replica in the next term.
    pub(crate) fn start_pre_vote(&mut self, now: Now, out: &mut Out<Raft>) {
        planted!(SkipsPreVoteAndStickiness in self.config =>
            return self.start_election(now, Cause::Timeout, out));
        // Forget the old leader, abandon any earlier attempt, and restart the timer.
        self.follow(now, self.epoch, None, out);
        self.campaign =
            Campaign::PreCandidate(Votes { granted: [self.config.id].into(), ..Votes::default() });
        self.request_votes(Cause::Timeout, out);
        self.count_votes(now, out);
    }

    /// Enters the next term, votes for itself and asks for the other votes.
    pub(crate) fn start_election(&mut self, now: Now, cause: Cause, out: &mut Out<Raft>) {
        self.follow(now, Epoch::of(self.term() + 1), None, out);
        self.vote = Some(self.config.id);
        self.save_meta();
        self.campaign = Campaign::Candidate(Votes::default());
        self.request_votes(cause, out);
        planted!(CountsOwnVoteEarly in self.config => self.count_own_vote(now, out));
    }

    /// Sends the requests of the current campaign. They wait until the term and the candidate's own vote are durable. Otherwise the
    /// candidate could restart and vote for another one in the same term.
    fn request_votes(&mut self, cause: Cause, out: &mut Out<Raft>) {
        let pre = matches!(self.campaign, Campaign::PreCandidate(_));
        let term = if pre { self.term() + 1 } else { self.term() };
        let (last, last_term) = (self.log.last(), self.log.last_epoch().number);
        let (incarnation, told) = (self.stamp.incarnation, cause == Cause::Transfer);
        let message = Message::RequestVote { term, pre, told, incarnation, last, last_term };
        let after = self.writes.gate_meta();
        planted!(RequestsVotesEarly in self.config => let after = WriteSeq::NONE);
        self.assert_meta_gated(after);
        self.ask_voters(message, after, out);
    }

    /// Counts a reply, if it belongs to the current campaign. A vote counts as a refusal if the configuration records another disk for
    /// the voter, because a wiped voter may have voted before.
    pub(crate) fn on_vote(&mut self, now: Now, from: NodeId, reply: VoteReply, out: &mut Out<Raft>) {
        planted!(CountsPreVotes in self.config => let reply = self.bug_counts_pre_votes(reply));
        let campaign_term = match self.campaign {
            Campaign::PreCandidate(_) if reply.pre => self.term() + 1,
            Campaign::Candidate(_) if !reply.pre => self.term(),
            _ => return,
        };
        if !reply.granted || self.is_other_disk(from, reply.incarnation) {
            self.record_reply(from, false);
        } else if reply.term == campaign_term {
            planted!(CountsVotesTwice in self.config => self.bug_counts_votes_twice(from));
            self.record_reply(from, true);
        }
        self.count_votes(now, out);
    }

    fn record_reply(&mut self, from: NodeId, granted: bool) {
        if let Campaign::PreCandidate(votes) | Campaign::Candidate(votes) = &mut self.campaign {
            let voters = if granted { &mut votes.granted } else { &mut votes.refused };
            voters.insert(from);
        }
    }

    /// Counts the candidate's vote for itself, once it is durable like any other vote.
    pub(crate) fn count_own_vote(&mut self, now: Now, out: &mut Out<Raft>) {
        let (me, is_durable) = (self.config.id, self.writes.gate_meta() == WriteSeq::NONE);
        planted!(CountsOwnVoteEarly in self.config => let is_durable = true);
        if let Campaign::Candidate(votes) = &mut self.campaign
            && is_durable
            && votes.granted.insert(me)
        {
            self.count_votes(now, out);
        }
    }

    /// Moves on to the election or to leadership if a quorum has agreed. Gives up if too many have refused for that to happen.
    fn count_votes(&mut self, now: Now, out: &mut Out<Raft>) {
        let (Campaign::PreCandidate(votes) | Campaign::Candidate(votes)) = &self.campaign else { return };
        let is_won = self.is_quorum(|node| votes.granted.contains(&node));
        let is_lost = !self.is_quorum(|node| !votes.refused.contains(&node));
        match self.campaign {
            Campaign::PreCandidate(_) if is_won => self.start_election(now, Cause::Timeout, out),
            Campaign::Candidate(_) if is_won => self.become_leader(now),
            _ if is_lost => self.campaign = Campaign::None,
            _ => {}
        }
    }

    fn become_leader(&mut self, now: Now) {
        self.campaign = Campaign::None;
        let start = self.log.last().next();
        self.lead(now, start);
        // Entries of earlier terms cannot be committed by counting copies (§5.4.2), so append one of this term at once. In a new
        // group it is the initial configuration, and otherwise a no-op.
        let entry = self.opening().unwrap_or_else(Entry::noop);
        self.append_own(entry);
        // The group is still bootstrapping: it has yet to record which disk each voter has. Ask for the disks before sending entries.
        if !self.founded {
            self.ask_before_sending();
        }
    }
}
