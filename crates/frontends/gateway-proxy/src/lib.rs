//! A reverse proxy for HTTP, gRPC, WebSocket and TCP whose routes and backends come from the store.
//!
//! ```text
//!   api ──▶ rows in `system` ──Link─────────▶ routing::Follower ──▶ routing::Table (swapped atomically)
//!                                                    └▶ snapshot file            │
//!   client ──▶ server (threads of its own) ──▶ proxy: limits, cache, idempotency, attempts ──▶ upstream ──▶ backend
//! ```
//!
//! Invariants:
//!   NoStoreOnThePath  a request waits for the store only for an `Idempotency-Key` or a cluster-wide rate limit
//!   ChangesCutNothing a request or tunnel keeps the route and the backend that it began with
//!   RepeatOnlyIfSafe  a request is sent twice only if its method is idempotent, or the backend has said that it did not process it
//!   AllowedFilesOnly  a file or Unix socket is used only if its real path is in an allowed directory
//!   InterpretedOnce   routing, guards, rules, files and the cache use one host (`Target`) and one path (`DecodedPath`)
//!   BoundedBodies     what waits in memory for a slow client is counted in a pool, and beyond it stays on disk or in the socket
//!   PrivateLogin      a backend connection with a Negotiate or NTLM login serves one client connection, and no response from it is stored
//!   OwnThread         a connection to a backend is used only by the worker thread that opened it
//!
//! Not here: the fields of routes (`gateway-routes`); the API, the rows and certificates (`gateway-control`);
//! the policies, the breaker and the limiters (`balancing`); health checks (`registry-service`).

mod access_log;
mod cache;
mod failures;
mod files;
mod memory;
mod message;
mod planted;
mod proxy;
mod proxy_protocol;
mod read_limit;
mod reporter;
mod routing;
mod server;
mod socket;
mod spelt_writes;
mod spool;
mod stats;
mod upstream;
mod util;

pub use access_log::AccessLogTarget;
pub use balancing::BreakerState;
pub use gateway_control::{Acme, AcmeOrders, Api, Link, ROUTES_PATH, Reply, SnapshotFile, Transport};
pub use gateway_routes as route;
pub use memory::watch_process_memory;
pub use reporter::Reporter;
pub use server::{
    Config, Gateway, Listener, Monitor, RouteStatus, RouteTotals, Sites, StartError, WebOptions,
    bind_one_family,
};
