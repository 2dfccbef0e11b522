//! Raft's known bugs (its *bug bank*), and the longer wrong branches of its `planted!` statements. This module is compiled only
//! in a development build.
//!
//! A test switches a bug on (*plants* it) to prove that a check catches it. The string before each name is its family in
//! `reliability/bug-bank.md`. "Early release" means that a replica acts on a write before it is durable.

use consensus::Config;
use types::NodeId;

use crate::Raft;
use crate::election::{Campaign, VoteReply};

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

pub(crate) fn is_planted(config: &Config, bug: Planted) -> bool {
    config.planted == Some(bug.id())
}

impl Raft {
    /// Takes a pre-vote for a vote once the election has started.
    pub(crate) fn bug_counts_pre_votes(&self, reply: VoteReply) -> VoteReply {
        VoteReply { pre: reply.pre && !matches!(self.campaign, Campaign::Candidate(_)), ..reply }
    }

    /// Credits a repeated vote to a voter that has not granted one.
    pub(crate) fn bug_counts_votes_twice(&mut self, from: NodeId) {
        if let Campaign::PreCandidate(votes) | Campaign::Candidate(votes) = &mut self.campaign
            && votes.granted.contains(&from)
        {
            let mut voters = self.replica.configurations.current().voters();
            votes.granted.extend(voters.find(|node| !votes.granted.contains(node)));
        }
    }
}
