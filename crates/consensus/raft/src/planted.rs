//! Known historical bugs that a test can plant, to prove that its checker notices them.

types::bank! {
    /// The vote is not in the durable meta record, so a restart votes again (hotstuff #15; two leaders in a
    /// epoch as in etcd #7280).
    "R3" ForgetsVote,
    /// A pre-candidate of an old epoch is not told the new one, and never catches up with it (hashicorp/raft
    /// #609, canonical/raft #279).
    "R11" PreVoteHidesTerm,
    /// A voter is content with a log that is as long as its own (openraft a48a3282).
    "R9" ComparesLength,
    /// A voter is content with a log that ends with as late an epoch as its own (openraft a48a3282).
    "R9" ComparesTerm,
    /// An isolated replica starts an election at once, and the others adopt its term: no pre-vote and no leader stickiness
    /// (Howard and Abraham 2020; Cloudflare 2020).
    "R12" FollowsWhoeverStands,
    /// Voters elect anybody, so that an empty log wins (Jepsen on Redis-Raft: total loss on failover).
    "R22" ElectsAnybody,
    /// A vote that arrives twice counts twice (Jepsen on Redis-Raft: split brain).
    "R22" CountsVotesTwice,
    /// An answer that arrives after the pre-vote was won counts as a vote (Jepsen on Redis-Raft: split brain).
    "R22" CountsPreVotes,
    /// A vote leaves before it is durable.
    "GATE" VotesEarly,
    /// A candidate counts its own vote before it is durable.
    "GATE" CountsOwnVoteEarly,
    /// A candidate asks for votes before its epoch and its own vote are durable.
    "GATE" StandsEarly,
}
