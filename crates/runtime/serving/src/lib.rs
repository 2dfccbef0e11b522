//! What every front-end needs to serve clients: listeners, TLS, HTTP, login, admission control and the metrics format.
//!
//! ```text
//!   Listener ──accept──▶ TLS, if any ──▶ a front-end's Handler ─┬─▶ its own wire protocol
//!                                                               └─▶ http::serve ──▶ routes::RouteTable
//! ```
//!
//! A front-end runs its [`Acceptor`]s and background work as [`Tasks`]. It identifies clients with [`login`], and takes a permit from
//! [`admission`] for each write. A [`Handler`] is a type parameter, so a connection costs no dynamic dispatch.
//!
//! Not here: any wire protocol above HTTP, the table of users, and the node.

pub mod access_log;
pub mod admission;
mod coalescing_io;
mod connection;
mod counted_io;
mod hangup;
pub mod health;
pub mod http;
mod listener;
pub mod login;
pub mod process;
pub mod profile;
pub mod prometheus;
pub mod routes;
mod shutdown;

pub use connection::{Acceptor, Handler, Peer};
pub use counted_io::Traffic;
pub use hangup::HangupCheck;
pub use listener::Listener;
pub use shutdown::{Shutdown, Tasks};
