//! What every member does for Redis keyspaces, whether or not it has a port for them.

use keyspaces::Keyspaces;
use service_kit::Host;
use supervisor::supervise;

use crate::remote::ForwardedSessions;
use crate::shard::Shard;
use crate::{defragmentation, feed, link, remote, reshard, saved_config, shard, share, shedding};

/// Answers the front-ends of other members, shares limits among shards, frees memory, and carries out reshards, until the member stops.
pub fn start(host: &Host, keyspaces: &Keyspaces) -> ForwardedSessions {
    let sessions = remote::Server::start(host, keyspaces);
    shard::publish::start(host, keyspaces);
    feed::start(host, keyspaces);
    link::serve_queries(host, keyspaces);
    reshard::serve_confirmations(host, keyspaces);
    let state = (host.clone(), keyspaces.clone());
    host.spawn(supervise("saving Redis settings", state.clone(), saved_config::run));
    host.spawn(serving::supervise("starting reshards", state, |(host, keyspaces)| {
        reshard::supervise(host, keyspaces)
    }));
    host.spawn(supervise("sharing Redis limits", keyspaces.clone(), share::run));
    host.spawn(supervise("shrinking caches", keyspaces.clone(), shedding::run));
    host.spawn(supervise("defragmenting memory", keyspaces.clone(), defragmentation::run));
    reshard::start_elastic(host, keyspaces);
    sessions
}

/// This member's replicas of Redis shards, once it has any.
pub(crate) async fn await_local_shards(keyspaces: &Keyspaces) -> Vec<Shard> {
    let mut changes = keyspaces.changes();
    loop {
        changes.next().await;
        let shards =
            Vec::from_iter(keyspaces.groups().iter().filter_map(|group| group.machine::<Shard>().cloned()));
        if !shards.is_empty() {
            return shards;
        }
    }
}
