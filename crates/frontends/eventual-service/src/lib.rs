//! The HTTP API of eventually consistent keyspaces: siblings, and contexts to resolve them.
//!
//! ```text
//!   /althing/v1/eventual/KEYSPACE            GET               this member's view of the ring
//!                           …/keys           GET               one page of keys
//!                           …/keys/KEY       GET, PUT, DELETE  one key
//!                           …/rows           GET, POST         one page of a backup
//! ```
//!
//! Callers are checked against this member's copy of the users, so that no request needs a quorum of group 0.
//!
//! Not here: replication (`eventual-store`), and the Redis commands (`redis-port`).

mod api;
mod backup;
mod conditions;
mod keys;
mod metrics;
mod openapi;
mod refusal;
mod stream;

pub use api::Api;
pub use stream::EventualImporter;
