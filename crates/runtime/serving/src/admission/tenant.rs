//! The parties that share a member, and their priorities.

use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

/// Who a write is accounted to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tenant {
    /// The server itself.
    Server,
    /// A user.
    User(Arc<str>),
    /// A client's address, if it is not authenticated.
    Address(Option<IpAddr>),
}

/// A flow's share of the permits while others are waiting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// An eighth of the normal share.
    Low,
    /// The default.
    #[default]
    Normal,
    /// Eight times the normal share.
    High,
}

/// Text that names no priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a priority is low, normal or high")]
pub struct UnknownPriority;

impl FromStr for Priority {
    type Err = UnknownPriority;

    fn from_str(text: &str) -> Result<Priority, UnknownPriority> {
        match text {
            "low" => Ok(Priority::Low),
            "normal" => Ok(Priority::Normal),
            "high" => Ok(Priority::High),
            _ => Err(UnknownPriority),
        }
    }
}

impl Priority {
    /// How far each unit of cost advances a flow's start tag.
    pub(super) fn cost_factor(self) -> u64 {
        match self {
            Priority::Low => 64,
            Priority::Normal => 8,
            Priority::High => 1,
        }
    }
}

/// Waiters that share their turns.
pub type Flow = (Tenant, Priority);
