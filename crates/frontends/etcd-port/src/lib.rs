//! The etcd v3 gRPC front-end: bytes to commands and back, with etcd's codes and texts.
//!
//! ```text
//!   the client port ─▶ Api ─┬─▶ endpoints: /health /version /metrics
//!                           └─▶ router ─▶ KV, Lease, Lock, Election, … ─▶ etcd_store::Handle, etcd_machine::Reader
//!                                     └─▶ Watch ◀── hub ◀── pump ◀── node's applied events
//! ```
//!
//! A program starts an [`Api`] and gives it to a [`ClientPort`](serving::client_port::ClientPort). `etcd-proto` has the messages.
//!
//! Invariants:
//! - `SameErrorsAsEtcd`: refusals have etcd's codes and texts (`errors.rs`); `docs/reference/etcd-compatibility.md` lists the differences.
//! - `NoRetryAfterUnknownOutcome`: a write that may have taken effect never gets an error that clients retry by themselves.
//! - `BadRequestGetsStatus`: whatever bytes a client sends, the answer is a status and never a panic.
//! - `NoAnswerBeforeCatchUp`: no client is answered from the state before the member has caught up after its start (`catch_up`).
//!
//! Not here: what requests mean (`etcd-machine`), how they are replicated (`node`), and sockets, TLS, HTTP and login (`serving`).

mod admission;
mod api;
mod auth;
mod background;
mod call;
mod catch_up;
mod cluster;
mod compactor;
mod config;
mod context;
mod convert;
mod cut_off;
mod encode;
mod endpoints;
mod errors;
mod failures;
mod forward;
#[cfg(development)]
pub mod fuzzing;
mod garbage;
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
mod long_range;
mod maintenance;
mod method;
mod metrics;
mod quota;
mod range_stream;
mod recipes;
mod reflection;
mod router;
mod snapshot;
mod watch;
mod watch_hub;

pub use api::Api;
pub use config::{AutoCompaction, ETCD_API_VERSION, ETCD_CLUSTER_VERSION, ServerConfig};
pub use endpoints::endpoint_routes;
pub use inspector::Inspector;
pub use limits::REQUEST_BYTES_MAX;
pub use method::has_method;
pub use snapshot::write_snapshot;
// The types of `ServerConfig`'s fields.
pub use serving::admission::{PrefixError, Prefixes, Priority};
pub use serving::login::{Jwt, JwtError};
