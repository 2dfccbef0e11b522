//! Passes clients' connections and requests to a member that hosts their keyspace, over the peer RPC.
//!
//! ```text
//!   client ──TLS──▶ a member without a replica ══ tunnel: an RPC stream ══▶ a host ──▶ the same front-end
//! ```
//!
//! The first member ends the client's TLS, and tells the host the client's address and certificate ([`Origin`]). The host checks tokens,
//! passwords and rights as if the client had connected to it. Members trust each other here as they do with log entries.
//!
//! Invariants:
//! - OneHop      What came through a tunnel is never forwarded again.
//! - AtMostOnce  A request is sent to one host, once. Another host is tried only while no byte of the client's has left.
//!
//! Not here: where replicas belong (`keyspace-catalog`), and Redis Cluster's redirections.

mod forwarder;
mod http_client;
mod origin;
mod request_body;
mod routes;
mod users;

pub use forwarder::{ForwardError, Forwarder, Incoming};
pub use http_client::{API_PROTOCOL, Upstreams};
pub use origin::Origin;
pub use routes::{FindTarget, Target};
