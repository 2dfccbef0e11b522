//! Locks with fences, as ordinary keys of an etcd keyspace, over HTTP.
//!
//! ```text
//!   routes ──▶ acquire, release, waiting, listing ──▶ Table (the keys, with the caller's rights) ──▶ lock_index ──▶ Queue (who holds)
//! ```
//!
//! A lock is the queue of keys below `NAME/`, in the order of their creation, as in etcd's own recipe. The server stores nothing
//! else, so any member serves any request and a failover loses nothing. The fence of a holder is its key's `create_revision`, which
//! a transaction can compare in the same commit as its write.

mod acquire;
pub mod api;
mod candidates;
mod contention;
mod deadlock;
mod error;
mod join;
mod listing;
mod min_hold;
mod openapi;
mod planted;
mod release;
mod routes;
mod table;
mod wait_graph;
mod waiting;
mod work;

pub use lock_index::PLACES_ANNOUNCED;
pub use lock_queue::Queue;
pub use lock_queue::entry::Claim;
pub use routes::{Locks, PATH};
pub use work::WORK;
