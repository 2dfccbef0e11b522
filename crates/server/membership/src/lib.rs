//! The gossip group of members and agents: what both kinds of process share, and how the group drives the registry.

mod key_file;
mod metadata;
pub mod reconcile;
mod routes;

use std::net::SocketAddr;
use std::time::Duration;

use gossip::Gossip;
pub use key_file::{KEY_FLAG, keyring};
pub use metadata::{Metadata, member_name};
pub use routes::GossipRoutes;

/// The name of the gossip port in `--listen`.
pub const LISTENER: &str = "gossip";
/// The usual gossip port, which is also Consul's.
pub const PORT: u16 = 8301;

/// How long the lookup of one seed may take.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Looks up `HOST:PORT`s and makes them the seeds. Keeps the old seeds if none is found.
pub async fn set_seeds(gossip: &Gossip, authorities: &[String]) {
    let is_ipv4 = gossip.me().address.is_ipv4();
    let mut seeds: Vec<SocketAddr> = Vec::new();
    for authority in authorities {
        match tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(authority)).await {
            Ok(Ok(found)) => seeds.extend(found.filter(|address| address.is_ipv4() == is_ipv4)),
            Ok(Err(error)) => tracing::warn!(authority, %error, "cannot look up a gossip address"),
            Err(_) => tracing::warn!(authority, "the lookup of a gossip address timed out"),
        }
    }
    if !seeds.is_empty() {
        gossip.set_seeds(seeds);
    }
}
