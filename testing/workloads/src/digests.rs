//! Whether replicas hold the same state.

use std::collections::BTreeSet;

use anyhow::ensure;
use cluster::Cluster;
use cluster::wait::eventually;
use serde_json::json;

use crate::net;

/// Compares the replicas of a cluster at rest: etcd keyspaces by their hash, the others by each member's backup.
///
/// # Errors
/// Replicas of a keyspace of [`services`](crate::services) differ, or cannot be read.
pub fn compare(cluster: &Cluster) -> anyhow::Result<()> {
    // The gateway's port shows that there is a keyspace `system`.
    let exists = |name: &&str| {
        cluster.port_names().any(|port| port == *name || (port, *name) == ("gateway", "system"))
    };
    for keyspace in ["default", "placed"].into_iter().filter(exists) {
        agree(cluster, keyspace, |member| {
            let hash =
                net::json(cluster.addresses(keyspace)[member], "POST /v3/maintenance/hashkv", &json!({}))?;
            // The hash of an empty keyspace is 0, which JSON leaves out.
            ensure!(hash["hash"].is_u64() || hash["header"]["revision"] == "1", "there is no hash in {hash}");
            Ok(format!("{} at {}", hash["hash"], hash["header"]["revision"]).into_bytes())
        })?;
    }
    for keyspace in
        ["system", "redis", "cache", "scripts", "memcached", "zookeeper"].into_iter().filter(exists)
    {
        agree(cluster, keyspace, |member| {
            let dir = tempfile::tempdir()?;
            let file = dir.path().join("backup");
            cluster
                .althing(member)
                .run(&format!("--keyspace {keyspace} snapshot save --plaintext {}", file.display()))?;
            Ok(std::fs::read(file)?)
        })?;
    }
    Ok(())
}

/// Leases, sessions and locks may still expire, so a difference has to last.
fn agree(
    cluster: &Cluster,
    keyspace: &str,
    digest: impl Fn(usize) -> anyhow::Result<Vec<u8>>,
) -> anyhow::Result<()> {
    eventually(|| {
        let replicas = cluster.voters(keyspace, 0)?.concat();
        let digests =
            replicas.iter().map(|member| digest(*member)).collect::<anyhow::Result<BTreeSet<_>>>()?;
        ensure!(
            replicas.len() >= 3 && digests.len() == 1,
            "the replicas {replicas:?} of {keyspace} have {} states",
            digests.len()
        );
        Ok(())
    })
}
