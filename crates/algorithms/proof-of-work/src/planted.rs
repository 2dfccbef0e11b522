//! Bugs that a test can plant, to prove that the simulator's checks notice them. No shipped build has them.

/// A deliberate bug in the core.
#[cfg(development)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A block's hash is not compared with its target.
    SkipsProofCheck,
    /// A block may claim any difficulty.
    TrustsClaimedDifficulty,
    /// The difficulty never changes.
    NeverRetargets,
    /// A block may spend a coin that is already spent.
    SkipsSpentCheck,
    /// The chain with the most blocks wins, whatever its work.
    LongestChainWins,
    /// Of two chains with equal work, the later one wins.
    LastSeenWinsTie,
    /// A reorganisation leaves the rewards of the disconnected blocks in the ledger.
    KeepsStaleRewards,
    /// The transactions of disconnected blocks do not return to the mempool.
    DropsDisconnectedTransactions,
    /// A node that has missed a block never asks for it.
    NeverFetchesBlocks,
    /// A new block is not broadcast, so that it spreads only by the periodic announcements.
    NeverBroadcastsBlocks,
}

include!("../../planted.rs");
