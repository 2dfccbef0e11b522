//! What every front-end needs to serve clients: listeners, TLS, HTTP, login, admission control and the metrics format.
//!
//! ```text
//!   Listener ──accept──▶ TLS, if any ──▶ a Handler ─┬─▶ ConnectionDriver ──▶ a front-end's own wire protocol
//!                                                   └─▶ http::serve ──▶ client_port ─┬─▶ routes::RouteTable
//!                                                                                    └─▶ a model's KeyspaceApi
//! ```
//!
//! A front-end runs its [`Acceptor`]s and background work as [`Tasks`], and follows their [`lifecycle`].
//! It identifies clients with [`login`], and takes a permit from
//! [`admission`] for each write. A connection's stream and future are boxed, so TLS and the HTTP server are compiled only here.
//!
//! Not here: any wire protocol above HTTP, the table of users, and the node.

pub mod access_log;
pub mod admission;
pub mod client_port;
mod coalescing_io;
mod connection;
mod counted_io;
pub mod failures;
mod fair_share;
pub mod health;
mod hooked_io;
pub mod http;
pub mod lifecycle;
mod listener;
pub mod login;
mod planted;
pub mod process;
pub mod profile;
pub mod prometheus;
pub mod refusals;
pub mod requests;
pub mod routes;
mod task_failures;

pub use connection::{Acceptor, Handler, Peer};
pub use counted_io::Traffic;
pub use fair_share::FairShare;
pub use hooked_io::{HookedIo, Hooks};
pub use lifecycle::{Abandonment, ConnectionDriver, Freshness, Interruption, Lifecycle, Shutdown, Tasks};
pub use listener::{Listener, Stream};
pub use supervisor::{catch_panic, report_panic, spawn, spawn_blocking, spawn_in, supervise};
pub use task_failures::TaskFailures;

#[cfg(test)]
mod yield_tests;
