//! The routes and messages of Althing's own API, as clients and servers share them.
//!
//! The doc comments of the messages are the descriptions in `docs/openapi.json`.
//!
//! Not here: I/O, and conversions from a server's types.

pub mod backup;
pub mod commit_test;
pub mod credentials;
pub mod decision;
pub mod eventual;
pub mod fork;
pub mod groups;
pub mod health;
pub mod history;
pub mod keyspace;
pub mod load;
pub mod member_status;
pub mod operations;
pub mod outbox;
pub mod peer_test;
pub mod placement;
pub mod rdb;
pub mod reshard;
pub mod rings;
pub mod saga;
pub mod transaction;
pub mod upgrade;
pub mod work;

/// The name of the keyspace that every cluster has.
pub const DEFAULT_KEYSPACE: &str = "default";

/// The header, or gRPC metadata, that sends a request on the client port to a keyspace. The response repeats it, so that a client
/// can detect a server that ignores it.
pub const KEYSPACE_METADATA: &str = "althing-keyspace";
