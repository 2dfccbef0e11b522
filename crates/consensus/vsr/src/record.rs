//! What is durable besides the log.

use leader_log::HardState;
use types::{Epoch, Slot};

/// The views that a replica must not forget, and what every replica remembers of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Meta {
    /// The latest view that it takes part in.
    pub view: Epoch,
    /// The last view whose history it took over whole.
    pub log_view: Epoch,
    /// How far its log reached before records were lost, until it is whole again; else 0.
    pub reach: Slot,
    /// What every protocol keeps.
    pub hard_state: HardState,
}

types::wire_fields! { Meta { view, log_view, reach, hard_state } }
