//! Keeps `/zookeeper/config` current, so that clients such as Curator follow members that are added or replaced.
//!
//! Tools parse a server's number as a 32-bit integer, and ZooKeeper's manual asks for 1 to 255. A member's id has 64 bits, so a cluster
//! record gives each member a small number, which it keeps for as long as it is a member.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use etcd_store::MemberInfo;
use keyspaces::{Catalog, KeyspaceError, Keyspaces};
use types::{NodeId, Wire};

use crate::service::Service;

const RECORD: &str = "zookeeper-servers";

type Numbers = BTreeMap<NodeId, u32>;

/// The record is a list of these.
struct Row {
    member: NodeId,
    number: u32,
}

types::wire_fields! {
    Row { member, number }
}

/// Follows the catalog, which has the members' advertised addresses. It never returns.
pub(crate) async fn publish(keyspaces: &Keyspaces, service: &Service) {
    let mut changes = keyspaces.changes();
    loop {
        let catalog = changes.next().await;
        // Both causes end with another change: a new leader, or a loaded checkpoint.
        if let Err(error) = update(keyspaces, &catalog, service).await {
            tracing::debug!(keyspace = service.name, "cannot number the ZooKeeper servers yet: {error}");
        }
    }
}

async fn update(keyspaces: &Keyspaces, catalog: &Catalog, service: &Service) -> Result<(), KeyspaceError> {
    loop {
        // The record first: with an older list of members, a new member would lose its number.
        let record = keyspaces.record(RECORD)?;
        let members = keyspaces.default_store().members();
        let stored = decode(record.bytes);
        let numbers = assign(&stored, &members);
        // Clients need not wait for the record, because every member computes the same numbers.
        show(catalog, &members, &numbers, service);
        if numbers == stored || keyspaces.set_record(RECORD, record.generation, encode(&numbers)).await? {
            return Ok(());
        }
    }
}

fn encode(numbers: &Numbers) -> Bytes {
    Vec::from_iter(numbers.iter().map(|(&member, &number)| Row { member, number })).to_bytes()
}

/// The record has no bytes until a member has stored it.
fn decode(record: Bytes) -> Numbers {
    let rows = Vec::<Row>::from_bytes(record).unwrap_or_default();
    rows.into_iter().map(|row| (row.member, row.number)).collect()
}

/// A member keeps its number. A new one gets the lowest that is free.
fn assign(stored: &Numbers, members: &[MemberInfo]) -> Numbers {
    let mut numbers = stored.clone();
    numbers.retain(|id, _| members.iter().any(|member| member.id == *id));
    let mut new = Vec::from_iter(members.iter().filter(|member| !numbers.contains_key(&member.id)));
    new.sort_by_key(|member| (&member.peer_urls, member.id));
    let taken = Vec::from_iter(numbers.values().copied());
    numbers.extend(new.iter().map(|member| member.id).zip((1..).filter(|number| !taken.contains(number))));
    numbers
}

fn show(catalog: &Catalog, members: &[MemberInfo], numbers: &Numbers, service: &Service) {
    // ZooKeeper does not list its secure ports either.
    let ports = catalog.addresses().iter().filter(|port| port.listener == service.name && !port.is_tls);
    let mut servers = Vec::from_iter(ports.filter_map(|port| {
        let member = members.iter().find(|member| member.id == port.member)?;
        Some(Server { number: numbers[&member.id], member, client_address: &port.address })
    }));
    servers.sort_by_key(|server| server.number);
    service.store.replica().set_ensemble(&text(&servers));
    let own = numbers.get(&NodeId(service.host.member_id()));
    service.server_number.store(own.copied().unwrap_or(0), Ordering::Relaxed);
}

struct Server<'a> {
    number: u32,
    member: &'a MemberInfo,
    client_address: &'a str,
}

/// Empty for a single server, as in a standalone ZooKeeper. Parsers want an election port that is not the quorum's.
fn text(servers: &[Server<'_>]) -> String {
    let line = |Server { number, member, client_address }: &Server<'_>| {
        let url = member.peer_urls.first()?;
        let peer_address =
            url.split_once("://").map_or(url.as_str(), |(_, address)| address).trim_end_matches('/');
        let role = if member.is_learner() { "observer" } else { "participant" };
        Some(format!("server.{number}={peer_address}:0:{role};{client_address}\n"))
    };
    if servers.len() < 2 {
        String::new()
    } else {
        servers.iter().filter_map(line).collect::<String>() + "version=0"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_keeps_its_number_and_a_new_one_takes_the_lowest_free() {
        let mut stored = Numbers::new();
        let mut numbers_of = |hosts: &str| {
            let members = Vec::from_iter(hosts.bytes().map(member));
            stored = decode(encode(&assign(&stored, &members)));
            Vec::from_iter(members.iter().map(|member| stored[&member.id]))
        };
        assert_eq!(numbers_of("cdb"), [2, 3, 1]);
        assert_eq!(numbers_of("cdba"), [2, 3, 1, 4]);
        assert_eq!(numbers_of("dba"), [3, 1, 4]);
        assert_eq!(numbers_of("dbaef"), [3, 1, 4, 2, 5]);
    }

    fn member(host: u8) -> MemberInfo {
        MemberInfo {
            id: NodeId(u64::MAX - u64::from(host)),
            name: String::new(),
            peer_urls: vec![format!("http://{}:2380", char::from(host))],
            client_urls: Vec::new(),
            standing: etcd_store::Standing::Voter,
        }
    }
}
