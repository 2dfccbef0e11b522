//! What is durable besides the log.

use leader_log::HardState;
use types::NodeId;

/// Raft's hard state, and what every replica remembers of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Meta {
    /// The latest term this replica has seen.
    pub term: u64,
    /// Whom it voted for in that term.
    pub vote: Option<NodeId>,
    /// What every protocol keeps.
    pub hard_state: HardState,
}

types::wire_fields! { Meta { term, vote, hard_state } }
