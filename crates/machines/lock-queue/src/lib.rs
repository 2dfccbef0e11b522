//! A lock as a queue of keys in etcd's data model, and the rule that says who holds it.
//!
//! ```text
//!   the keys below NAME/ ──▶ an Entry each ──▶ Queue: holders, then waiters ──▶ Lock, as clients see it
//! ```
//!
//! The lock service and the simulator both run this code. Not here: leases (`etcd-machine`), and HTTP, waiting and deadlocks (`lock-service`).

pub mod entry;
mod queue;
mod view;

pub use queue::Queue;
pub use view::{Kind, Lease, Lock, Member, State};
