//! What every member does for Redis keyspaces, whether or not it has a port for them.

use keyspaces::Keyspaces;
use service_kit::Host;
use supervisor::supervise;

use crate::{remote, reshard, saved_config, shard, share};

/// Answers the front-ends of other members, shares limits among shards, and carries out reshards, until the member stops.
pub fn start(host: &Host, keyspaces: &Keyspaces) {
    remote::Server::start(host, keyspaces);
    shard::publish::start(host, keyspaces);
    let state = (host.clone(), keyspaces.clone());
    host.spawn(supervise("saving Redis settings", state.clone(), saved_config::run));
    host.spawn(serving::supervise("starting reshards", state, |(host, keyspaces)| {
        reshard::supervise(host, keyspaces)
    }));
    host.spawn(supervise("sharing Redis limits", keyspaces.clone(), share::run));
    reshard::start_elastic(host, keyspaces);
}
