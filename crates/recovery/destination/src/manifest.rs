//! Describes the keyspaces of a catalog for a backup.

use api_types::backup::manifest::{Entry, Manifest};
use consensus_dispatch::ProtocolNumber;
use keyspaces::export::Export;
use keyspaces::{Catalog, DEFAULT, ETCD, EVENTUAL, Keyspace, RESTORING_OPTION};
use report::failure::Failure;
use tonic::async_trait;

use crate::DestinationError;

/// No larger manifest is read.
pub const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// What a backup is taken from: a running cluster, or stopped members.
#[async_trait(?Send)]
pub trait Source {
    /// The keyspaces that it has.
    fn manifest(&self) -> Manifest;

    /// The file of one of them. `None` if it must be fetched by its model's own API, which needs a quorum.
    async fn export(&self, entry: &Entry) -> Result<Option<Export>, Failure>;
}

/// The format of a keyspace's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileFormat {
    /// etcd's snapshot.
    Etcd,
    /// The pages of an eventual keyspace.
    Eventual,
    /// Redis's RDB.
    Rdb,
    /// The nodes and sessions of a ZooKeeper keyspace.
    Znodes,
    /// The data of any other model, as [`api_types::backup`] has it.
    Keyspace,
}

impl FileFormat {
    /// The format in which a model's keyspaces are saved.
    pub fn of(model: &str) -> FileFormat {
        match model {
            ETCD => FileFormat::Etcd,
            EVENTUAL => FileFormat::Eventual,
            "redis" => FileFormat::Rdb,
            "zookeeper" => FileFormat::Znodes,
            _ => FileFormat::Keyspace,
        }
    }
}

/// The name of a keyspace's file in a backup.
///
/// # Errors
/// The keyspace's name is not valid, and might lead out of the directory.
pub fn file_name(Entry { name, model, .. }: &Entry) -> crate::Result<String> {
    keyspaces::check_name(name)
        .map_err(|rule| DestinationError::InvalidName { name: name.clone(), rule: rule.to_string() })?;
    let extension = match FileFormat::of(model) {
        FileFormat::Etcd => "db",
        FileFormat::Eventual => "eventual",
        FileFormat::Rdb => "rdb",
        FileFormat::Znodes => "znodes",
        FileFormat::Keyspace => "keyspace",
    };
    Ok(format!("{name}.{extension}"))
}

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
