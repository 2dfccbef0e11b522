//! Describes the keyspaces of a catalog for a backup.

use api_types::backup::manifest::{Entry, Manifest};
use consensus_dispatch::ProtocolNumber;
use keyspaces::{Catalog, DEFAULT, ETCD, Keyspace, RESTORING_OPTION};

/// Lists `default`, which has these `gaps`, and the keyspaces of the catalog that can hold data.
pub fn manifest_of(catalog: &Catalog, consensus: String, gaps: Vec<String>) -> Manifest {
    let default = Entry {
        name: DEFAULT.to_owned(),
        model: ETCD.to_owned(),
        consensus,
        shards: 1,
        gaps,
        ..Entry::default()
    };
    let others = catalog
        .keyspaces()
        .iter()
        .filter(|keyspace| keyspace.is_ready() && keyspace.model != keyspaces::RELAY)
        .map(entry);
    Manifest {
        format: Manifest::COMPLETE,
        keyspaces: [default].into_iter().chain(others).collect(),
        ..Manifest::default()
    }
}

/// How a gap refers to a shard.
pub fn subject(keyspace: Option<&Keyspace>, shard: usize) -> String {
    if keyspace.is_some_and(|keyspace| keyspace.groups.len() > 1) {
        format!("shard {shard}")
    } else {
        "it".to_owned()
    }
}

fn entry(keyspace: &Keyspace) -> Entry {
    let Keyspace { name, model, protocol, replicas, leader_zone, mut options, groups, ring, .. } =
        keyspace.clone();
    options.remove(RESTORING_OPTION);
    let consensus = if ring.is_some() { "none".to_owned() } else { ProtocolNumber(protocol).to_string() };
    Entry {
        name,
        model,
        consensus,
        shards: groups.len() as u32,
        replicas,
        leader_zone,
        options,
        ..Entry::default()
    }
}
