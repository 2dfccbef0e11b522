//! What is durable besides the log.

use leader_log::HardState;

/// ZAB's two epochs, and what every replica remembers of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Meta {
    /// The latest epoch that this replica has accepted: it takes part in no earlier one.
    pub accepted: u64,
    /// The latest epoch whose leader's history it has taken over; never later than `accepted`.
    pub current: u64,
    /// What every protocol keeps.
    pub hard_state: HardState,
}

types::wire_fields! { Meta { accepted, current, hard_state } }
