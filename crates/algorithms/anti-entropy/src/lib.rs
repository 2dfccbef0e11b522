//! Leaderless replication as a pure core: a hash ring, quorums, dotted version vectors, hinted handoff and Merkle-tree repair.
//!
//! ```text
//!   request ──▶ any node ──Fetch──▶ R replicas ──Apply──▶ one replica issues the dot ──Store──▶ W replicas ──▶ reply
//!   background: hints │ Merkle-tree repair │ hand-over of partitions │ removal of tombstones and expired keys │ joining
//! ```
//!
//! A [`Node`] has no clock or socket, and keeps its rows in a [`storage::Engine`]. The contract with its driver:
//!
//! - After every input, call [`Node::poll_output`] until it returns `None`.
//! - Make each [`Write`] durable, in order, then call [`Node::handle_durable`]. The node holds back whatever depends on it.
//! - The network may lose, delay, reorder and duplicate messages. It delivers none to a disk that was wiped after the message was sent.
//!   Unless [`Message::is_idempotent`], a second copy reaches the same process as the first, and fewer than 4,096 updates later.
//! - A node that was out of the ring comes back with an empty engine: tombstones were removed without asking it.
//! - A [`StoreError`] is fatal.
//!
//! Invariants, which the simulator checks:
//!
//! - `NoLostWrite`: an acknowledged write is present, or a later write has seen it.
//! - `BoundedSiblings`: writers that pass the context of their last write leave at most one sibling each.
//! - `DeletesStay`: a value that an acknowledged write has replaced or deleted does not come back.
//! - `ResetsHold`: a counter lacks every increment that an acknowledged reset or delete has seen.
//! - `ExpiresOnTime`: a key lives until its latest deadline, and is then removed from every replica.
//! - `QuorumReads`: with strict quorums and R + W > N, a read sees all writes acknowledged before it began.
//! - `RefusalsChangeNothing`: an update that failed with any error but `Unknown` never takes effect.
//! - `Convergence`: once faults end, the home replicas of a key hold the same record, and no other node holds one.
//!
//! Not here: failure detection (`swim`), and the log, threads and sockets (`eventual-store`).
//!
//! # Source
//! DeCandia et al., "Dynamo", SOSP 2007. Preguiça et al., "Dotted Version Vectors", arXiv 1011.5808.

mod config;
mod context;
mod coordinator;
mod count;
mod counter;
mod duplicates;
mod editor;
mod entry;
mod expiry;
mod heavy;
mod hints;
mod joining;
mod journal;
mod local;
mod message;
mod name_clocks;
mod node;
mod operation;
mod outbox;
mod part;
mod partial_read;
mod planted;
mod progress;
mod reaper;
mod record;
mod recreated;
mod repair;
mod replica;
mod request;
mod ring;
mod rollback;
mod row;
mod store;
#[cfg(test)]
mod tests;
mod transfer;
mod tree;
mod update;
mod value;
mod version;
mod witness;

pub use config::{
    Config, KEY_BYTES_MAX, MESSAGE_BYTES_MAX, PENDING_REQUESTS_MAX, QuorumError, Quorums, RECORD_BYTES_MAX,
    REPLICAS_MAX, SIBLINGS_MAX, SPLIT_BYTES, VALUE_BYTES_MAX,
};
pub use heavy::{HeavyKeys, LARGE_KEY_BYTES, MANY_SIBLINGS, Weight};
pub use journal::{StoreError, Write, last_write};
pub use local::{Counters, ExpiryClock};
pub use message::Message;
pub use node::{Node, Status};
pub use outbox::Output;
#[cfg(development)]
pub use planted::Planted;
pub use record::Record;
pub use request::{Request, RequestError, RequestId, Response, Scope};
pub use ring::{Member, PARTITIONS, Ring, position_of};
pub use store::{local_record, local_records};
pub use update::{Field, Update, UpdateError};
pub use value::Value;
