//! Eventually consistent keyspaces on real disks and sockets.
//!
//! ```text
//!   catalog ──▶ EventualModel's supervisor ──▶ one replica for each keyspace
//!
//!   front-ends ──Store──▶ core thread: anti-entropy and SWIM ──▶ write-ahead log, one sync for each batch
//!        peers ──links──▶      │                             └─▶ engine ◀── listings
//!                              └──▶ peers, replies
//! ```
//!
//! Nothing here waits for a quorum of group 0, which only tells the keyspaces, the members and the users.
//!
//! Invariants:
//! - DurableFirst  The core hears that a write is durable only after the log has been synced.
//! - NoRollback    After a restart nothing is served by older users, or an older ring, than before it (`floor`).
//!
//! Not here: quorums, versions and repair (`anti-entropy`), and any client protocol.

mod core_thread;
mod deadlines;
mod directory;
mod drain;
mod error;
mod export;
mod floor;
mod large_reads;
mod links;
mod listing;
mod liveness;
mod mirror;
mod model;
mod options;
mod planted;
mod questions;
mod quota;
mod replica;
mod store;
mod stores;
mod supervisor;
mod wal;

pub use anti_entropy::{LARGE_KEY_BYTES, MANY_SIBLINGS, PARTITIONS};
pub use deadlines::{deadline_in, ttl_ms};
pub use error::{Error, Failure, Fault, OpenError};
pub use listing::{Listing, Row, Source};
pub use model::EventualModel;
pub use options::Options;
pub use store::{MemberStatus, Status, Store};
pub use stores::Stores;
