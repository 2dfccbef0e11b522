//! The gossip group of members and agents: what both kinds of process share, and how the group drives the registry.

mod address;
mod health;
mod key_file;
mod metadata;
pub mod reconcile;
mod routes;

use std::net::SocketAddr;
use std::time::Duration;

pub use address::source_ip;
use futures_util::future::BoxFuture;
use gossip::{Gossip, Member};
pub use health::GossipHealth;
pub use key_file::{KEY_FLAG, keyring};
pub use metadata::{Metadata, member_name};
use registry_catalog::{Node, NodeKind};
use registry_service::Registry;
pub use routes::GossipRoutes;

/// The name of the gossip port in `--listen`.
pub const LISTENER: &str = "gossip";
/// The usual gossip port, which is also Consul's.
pub const PORT: u16 = 8301;

/// How long one round waits for the lookup of a seed. A slower lookup serves the next round.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Looks up `HOST:PORT`s and makes them the seeds. Keeps the old seeds if none is found.
pub fn set_seeds<'a>(gossip: &'a Gossip, authorities: &'a [String]) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let is_ipv4 = gossip.me().address.is_ipv4();
        let mut seeds: Vec<SocketAddr> = Vec::new();
        for authority in authorities {
            match tokio::time::timeout(LOOKUP_TIMEOUT, dial::resolve(authority)).await {
                Ok(Ok(found)) => {
                    seeds.extend(found.into_iter().filter(|address| address.is_ipv4() == is_ipv4))
                }
                Ok(Err(error)) => tracing::warn!(authority, %error, "cannot look up a gossip address"),
                Err(_) => tracing::warn!(authority, "the lookup of a gossip address timed out"),
            }
        }
        if !seeds.is_empty() {
            gossip.set_seeds(seeds);
        }
    })
}

/// The agent or member that owns a node, if the group knows it.
fn process_of(gossip: &Gossip, node: &Node) -> Option<Member> {
    let name = node.member.map_or_else(|| node.name.clone(), member_name);
    gossip.other(&name).or_else(|| Some(gossip.me()).filter(|me| *me.name == *name))
}

/// Lets the registry show each node's gossip port. The members' shared node gets that of a member at its address, or else of any.
pub fn share_ports(gossip: Gossip, registry: &Registry) {
    registry.set_gossip_ports(move |node| {
        let found = if node.kind == NodeKind::Cluster {
            let all = gossip.others().into_iter().chain([gossip.me()]);
            all.filter(|it| matches!(Metadata::of(it), Some(Metadata::Member { .. })))
                .min_by_key(|it| (it.address.ip().to_string() != node.address, it.address))
        } else {
            process_of(&gossip, node)
        };
        Some(found?.address.port())
    });
}
