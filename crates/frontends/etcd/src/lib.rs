//! The etcd v3 gRPC front-end: bytes to commands and back, with etcd's codes and texts.
//!
//! ```text
//!   socket ─▶ HTTP/1 or HTTP/2 ─┬─▶ endpoints: /health /version /metrics
//!                               └─▶ router ─▶ KV, Lease, Lock, Election, … ─▶ kv_store::Handle, kv::Reader
//!                                         └─▶ Watch ◀── hub ◀── pump ◀── node's applied events
//! ```
//!
//! [`Server::serve`] is all that a program needs; [`proto`] has the messages and clients for those who ask.
//!
//! Promises:
//! - E1  Codes and texts of refusals are etcd's (`errors.rs`); what differs stands in `docs/services/etcd.md`.
//! - E2  A write that may have happened is never answered with something that clients retry by themselves.
//! - E3  Bytes from clients are decoded in place and never trusted: whatever comes, the answer is a status.
//! - E4  No client is answered from the state before the member has caught up after its start (`catch_up`).
//!
//! Not here: what requests mean (`kv`), how they are replicated (`node`), and sockets, TLS and login (`serving`).

mod admission;
mod auth;
mod background;
mod call;
mod catch_up;
mod cluster;
mod compactor;
mod config;
mod context;
mod convert;
mod endpoints;
mod errors;
mod forward;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod gateway;
mod grpc;
mod health;
mod http_router;
mod import;
mod inspector;
mod keyspace_contexts;
mod kv_service;
mod lease;
mod limits;
mod listener;
mod long_range;
mod maintenance;
mod method;
mod metrics;
mod quota;
mod range_stream;
mod recipes;
mod reflection;
mod router;
mod server;
mod snapshot;
mod watch;
mod watch_hub;

pub use config::{AutoCompaction, ETCD_API_VERSION, ETCD_CLUSTER_VERSION, ServerConfig};
pub use endpoints::endpoint_routes;
pub use etcd_proto as proto;
pub use inspector::Inspector;
pub use listener::{Listener, ListenerKind};
pub use proto::API_DESCRIPTION;
pub use server::{KeyspacePorts, Server};
pub use snapshot::write_snapshot;
// The types of `ServerConfig`'s fields.
pub use serving::admission::{PrefixError, Prefixes, Priority};
pub use serving::http::{AllowList, Keepalive};
pub use serving::login::{Jwt, JwtError};
