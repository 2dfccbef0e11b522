//! Raft's known bugs (its *bug bank*), and the faulty code that its handlers call through `plant!` hooks. This module is compiled only
//! in a development build.
//!
//! A test switches a bug on (*plants* it) to prove that a check catches it. The string before each name is its family in
//! `reliability/bug-bank.md`. "Early release" means that a replica acts on a write before it is durable.

use consensus::Out;
use leader_log::planted;
use types::{NodeId, Now};

use crate::Raft;
use crate::election::{Campaign, Cause, VoteReply, VoteRequest};

types::bank! {
    /// The vote is not written to disk, so a restarted replica votes again (hotstuff #15; two leaders in one term, as in
    /// etcd #7280).
    "leader change" ForgetsVote,
    /// A pre-candidate in an old term is not told the current one, and never catches up (hashicorp/raft #609, canonical/raft #279).
    "liveness" PreVoteHidesTerm,
    /// A voter accepts any log that is as long as its own, whatever its last term (openraft a48a3282).
    "leader change" ComparesLength,
    /// A voter accepts any log whose last term is as late as its own, however short (openraft a48a3282).
    "leader change" ComparesTerm,
    /// An isolated replica starts an election at once, and the others adopt its term: no pre-vote and no leader stickiness
    /// (Howard and Abraham 2020; Cloudflare 2020).
    "liveness" SkipsPreVoteAndStickiness,
    /// Voters do not compare logs, so an empty log can win (Jepsen on Redis-Raft: total loss on failover).
    "leader change" SkipsLogComparison,
    /// A vote that arrives twice counts twice (Jepsen on Redis-Raft: split brain).
    "leader change" CountsVotesTwice,
    /// A pre-vote that arrives after the election has started counts as a vote (Jepsen on Redis-Raft: split brain).
    "leader change" CountsPreVotes,
    /// A vote is sent before it is durable.
    "early release" VotesEarly,
    /// A candidate counts its own vote before it is durable.
    "early release" CountsOwnVoteEarly,
    /// A candidate asks for votes before its term and its own vote are durable.
    "early release" RequestsVotesEarly,
}

/// Each hook does nothing, or returns the correct value that it was given, unless its bug is planted.
impl Raft {
    pub(crate) fn bug_forgets_vote(&self, vote: Option<NodeId>) -> Option<NodeId> {
        vote.filter(|_| !planted!(self, ForgetsVote))
    }

    /// Returns whether the bug has started an election, in place of the pre-vote.
    pub(crate) fn bug_skips_pre_vote(&mut self, now: Now, out: &mut Out<Raft>) -> bool {
        let is_planted = planted!(self, SkipsPreVoteAndStickiness);
        if is_planted {
            self.start_election(now, Cause::Timeout, out);
        }
        is_planted
    }

    /// Returns whether the bug drops a request instead of refusing it with the current term.
    pub(crate) fn bug_hides_term(&self, term: u64, pre: bool) -> bool {
        pre && term <= self.term() && planted!(self, PreVoteHidesTerm)
    }

    pub(crate) fn bug_compares_logs_wrongly(&self, request: VoteRequest, is_up_to_date: bool) -> bool {
        let is_as_long = planted!(self, ComparesLength) && request.last >= self.log.last();
        let is_as_late = planted!(self, ComparesTerm) && request.last_term >= self.log.last_epoch().number;
        is_up_to_date || is_as_long || is_as_late || planted!(self, SkipsLogComparison)
    }

    pub(crate) fn bug_counts_own_vote_early(&mut self, now: Now, out: &mut Out<Raft>) {
        if planted!(self, CountsOwnVoteEarly) {
            self.count_own_vote(now, out);
        }
    }

    pub(crate) fn bug_counts_pre_votes(&self, reply: VoteReply) -> VoteReply {
        let is_counted = planted!(self, CountsPreVotes) && matches!(self.campaign, Campaign::Candidate(_));
        VoteReply { pre: reply.pre && !is_counted, ..reply }
    }

    /// Credits a repeated vote to a voter that has not granted one.
    pub(crate) fn bug_counts_votes_twice(&mut self, from: NodeId) {
        if planted!(self, CountsVotesTwice)
            && let Campaign::PreCandidate(votes) | Campaign::Candidate(votes) = &mut self.campaign
            && votes.granted.contains(&from)
        {
            let mut voters = self.replica.configurations.current().voters();
            votes.granted.extend(voters.find(|node| !votes.granted.contains(node)));
        }
    }
}
