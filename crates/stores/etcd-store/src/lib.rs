//! The etcd data model on a running node: proposals, reads, watches and leases.
//!
//! ```text
//!   Handle ──propose──▶ node ──▶ etcd_machine::Machine ──▶ KvBinding ──▶ subscribers, metrics, cached replies
//!      └──renew a lease──▶ the leader's LeaseTimers ──expire──▶ node
//! ```
//!
//! It re-exports what a front-end needs of `node`. **Invariant:** a revision's events are published before any client learns of the
//! revision.

mod applied;
mod binding;
mod cost;
mod defragment;
mod engine;
mod events;
#[cfg(development)]
pub mod fuzzing;
mod handle;
mod holders;
mod lease_timers;
mod leases;
mod metrics;
mod migrations;
mod planted;
mod prefix_quotas;
mod reply_cache;
mod running;
mod shared;
mod sweeps;
mod touches;

use etcd_machine::Machine;
pub use node::*;

pub use self::metrics::{Operations, StoreMetrics};
pub use applied::Applied;
pub use binding::KvBinding;
pub use defragment::DefragmentError;
pub use events::{AppliedEvents, Next, Subscription};
pub use handle::{Handle, NodeStatus};
pub use holders::{Holder, Renewal};
pub use leases::LeaseTimes;
pub use prefix_quotas::PrefixQuota;
pub use running::Node;
