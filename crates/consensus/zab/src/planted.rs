//! Known historical bugs that a test can plant, to prove that its checker notices them.

types::bank! {
    /// The ACK of NEWLEADER leaves before the history is durable (ZOOKEEPER-3911, 4646, 4685).
    "Z1" AcksNewLeaderEarly,
    /// The current epoch is written before the history that it vouches for (ZOOKEEPER-4643).
    "Z2" EpochBeforeHistory,
    /// What the new leader's history lacks is kept across the election (ZOOKEEPER-2845).
    "Z3" KeepsTail,
    /// A history counts as taken over although its last proposal, under way while the follower joined, is missing
    /// (ZOOKEEPER-4785; 4394 and 4925).
    "Z4" TakesOverInPart,
    /// Histories are compared by their last zxid alone, whatever epoch they were taken over in.
    "Z2" ComparesZxids,
    /// The accepted epoch is not durable, so that a restart accepts it from another candidate.
    "R3" ForgetsAccepted,
    /// A follower accepts the same epoch from a second candidate.
    "R3" AcceptsTwice,
    /// An elected leader keeps its own history, even if a follower's is more recent (Jepsen on Redis-Raft: total loss on
    /// failover).
    "R22" LeadsWithLess,
    /// Replicas that hear no quorum are voted for, and can never lead (Howard and Abraham 2020; Cloudflare 2020).
    "R12" StandsUnheard,
    /// ACKEPOCH leaves before the accepted epoch is durable.
    "GATE" AcceptsEarly,
    /// A leader leads before its epoch is durable as the current one.
    "GATE" LeadsEarly,
}
