//! The APIs on the client port that need a replica of a keyspace, and so are forwarded by members without one.

use forwarding::{Forwarder, Target};
use service_kit::{Route, json};

/// The lock service.
pub fn locks(forwarder: &Forwarder, routes: Vec<Route>) -> Vec<Route> {
    forwarder.to_hosts(routes, |request, _| json::query(request, "keyspace").map(Target::first_shard))
}

/// Browsing, backup and import of ZooKeeper keyspaces.
pub fn zookeeper(forwarder: &Forwarder, routes: Vec<Route>) -> Vec<Route> {
    forwarder.to_hosts(routes, |request, _| {
        let rest = request.uri().path().strip_prefix(zookeeper::API_PATH)?;
        rest.split('/').next().map(Target::first_shard)
    })
}

/// The dashboard's key browser.
pub fn dashboard(forwarder: &Forwarder, routes: Vec<Route>) -> Vec<Route> {
    forwarder.to_hosts(routes, |request, catalog| {
        dashboard::browsed_shard(request, catalog).map(|(keyspace, shard)| Target { keyspace, shard })
    })
}
