//! Refuses to compare a keyspace with itself, which would always say "same".

use api_types::keyspace::{KeyspaceList, PATH};
use client::Client;
use etcd_proto::etcdserverpb as pb;
use report::failure::Failure;

/// Fails if `port` of the Althing cluster with this id serves `keyspace` of the client's cluster.
pub(crate) async fn check(
    client: &Client,
    keyspace: &str,
    cluster_id: u64,
    port: u16,
) -> Result<(), Failure> {
    let client = client.in_keyspace(keyspaces::DEFAULT);
    if client.read(&pb::StatusRequest {}).await?.header.unwrap_or_default().cluster_id != cluster_id {
        return Ok(());
    }
    let (list, suffix): (KeyspaceList, _) = (client.api_get(PATH).await?, format!(":{port}"));
    let served = list.keyspaces.iter().find(|it| it.addresses.iter().any(|it| it.address.ends_with(&suffix)));
    if served.map_or(keyspaces::DEFAULT, |it| &it.name) == keyspace { Err(refusal()) } else { Ok(()) }
}

pub(crate) fn refusal() -> Failure {
    Failure::new("the source is the keyspace itself")
        .next("name the other system's server as the source, and Althing with --endpoints")
}
