//! A reverse proxy for HTTP, gRPC, WebSocket and TCP whose routes and backends come from the store.
//!
//! ```text
//!   api ──▶ rows in `system` ──store::Link──▶ routing::Follower ──▶ routing::Table (swapped atomically)
//!                                                    └▶ snapshot file            │
//!   client ──▶ server (threads of its own) ──▶ proxy: limits, cache, idempotency, attempts ──▶ upstream ──▶ backend
//! ```
//!
//! Invariants:
//!   NoStoreOnThePath  a request waits for the store only for an `Idempotency-Key` or a cluster-wide rate limit
//!   ChangesCutNothing a request or tunnel keeps the route and the backend that it began with
//!   RepeatOnlyIfSafe  a request is sent twice only if its method is idempotent, or the backend has said that it did not process it
//!   OwnThread         a connection to a backend is used only by the worker thread that opened it
//!
//! Not here: the policies, the breaker and the limiters (`balancing`); health checks (`registry`).

mod access_log;
mod api;
mod cache;
mod certificates;
mod hosts;
mod message;
mod openapi;
mod proxy;
mod proxy_protocol;
pub mod route;
mod routing;
mod server;
mod socket;
mod stats;
mod store;
mod upstream;
mod util;

pub use access_log::AccessLogTarget;
pub use api::{Api, ROUTES_PATH};
pub use balancing::BreakerState;
pub use certificates::Acme;
pub use routing::SnapshotFile;
pub use server::{Config, Gateway, Listener, Monitor, RouteStatus, RouteTotals, Sites, StartError};
pub use store::{Link, Reply, SpanSender, Transport};
