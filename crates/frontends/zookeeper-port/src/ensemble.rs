//! Keeps `/zookeeper/config` current, so that clients such as Curator follow members that are added or replaced.

use etcd_store::MemberInfo;
use keyspaces::Keyspaces;
use zookeeper_store::Store;

/// Follows the catalog, which has the members' advertised addresses. It never returns.
pub(crate) async fn publish(keyspaces: &Keyspaces, keyspace: &str, store: &Store) {
    let mut changes = keyspaces.changes();
    loop {
        let catalog = changes.next().await;
        let members = keyspaces.default_store().members();
        // ZooKeeper does not list its secure ports either.
        let ports = catalog.addresses().iter().filter(|port| port.listener == keyspace && !port.is_tls);
        let servers = ports.filter_map(|port| {
            Some((members.iter().find(|member| member.id == port.member)?, &*port.address))
        });
        store.replica().set_ensemble(&text(&servers.collect::<Vec<_>>()));
    }
}

/// Empty for a single server, as in a standalone ZooKeeper. Parsers want a signed id, and an election port that is not the quorum's.
fn text(servers: &[(&MemberInfo, &str)]) -> String {
    let line = |(member, client_address): &(&MemberInfo, &str)| {
        let url = member.peer_urls.first()?;
        let peer_address =
            url.split_once("://").map_or(url.as_str(), |(_, address)| address).trim_end_matches('/');
        let role = if member.is_learner() { "observer" } else { "participant" };
        Some(format!("server.{}={peer_address}:0:{role};{client_address}\n", member.id.0 & (u64::MAX >> 1)))
    };
    if servers.len() < 2 {
        String::new()
    } else {
        servers.iter().filter_map(line).collect::<String>() + "version=0"
    }
}
