//! A replica's durable state besides the log.

use leader_log::HardState;

/// The meta record, which is written atomically with the log changes of the same flush.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Meta {
    /// The paper's acceptedEpoch: the replica takes no part in any earlier epoch.
    pub accepted: u64,
    /// The paper's currentEpoch: the latest epoch whose initial history the replica has adopted. Never later than `accepted`.
    pub current: u64,
    /// The durable state of the shared replication layer.
    pub hard_state: HardState,
}

types::wire_fields! { Meta { accepted, current, hard_state } }
