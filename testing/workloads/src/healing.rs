//! Whether a cluster has healed by itself, as its own commands tell.

use anyhow::ensure;
use cluster::{Client, Cluster};
use serde_json::Value;

/// Whether the member `name` counts as dead.
///
/// # Errors
/// The cluster does not answer.
pub fn is_dead(admin: &Client, name: &str) -> anyhow::Result<bool> {
    let placement = admin.json("keyspace plan --json")?;
    Ok(items(&placement["members"]).any(|member| member["name"] == name && member["is_dead"] == true))
}

/// The names of the members that hold a replica of a placed shard, once for each.
///
/// # Errors
/// The cluster does not answer.
pub fn hosts(admin: &Client) -> anyhow::Result<Vec<String>> {
    let placement = admin.json("keyspace plan --json")?;
    let placed = items(&placement["shards"]).filter(|shard| shard["replicas"].is_number());
    let hosts = placed.flat_map(|shard| items(&shard["hosts"]));
    Ok(hosts.filter_map(|host| host["name"].as_str()).map(str::to_owned).collect())
}

/// Checks the placement, and that one more member could be lost.
///
/// # Errors
/// What is not so yet.
pub fn check_healed(admin: &Client, cluster: &Cluster) -> anyhow::Result<()> {
    check_placement(admin, cluster)?;
    // The catalog is not taken at its word: `can-stop` counts the votes that the replicas really have.
    // It waits, because it rightly refuses for a moment whenever a workload creates, moves or deletes a keyspace.
    let can_stop = |node| admin.run(&format!("members can-stop {} --wait 15s", cluster.name(node))).map(drop);
    cluster.running().into_iter().try_for_each(can_stop)
}

/// Checks that exactly the members that do not run count as dead, and that every shard has its replicas on the others.
///
/// # Errors
/// What is not so yet.
fn check_placement(admin: &Client, cluster: &Cluster) -> anyhow::Result<()> {
    let running: Vec<_> = cluster.running().into_iter().map(|node| cluster.name(node)).collect();
    let runs = |member: &Value| running.iter().any(|name| member["name"] == *name);
    let placement = admin.json("keyspace plan --json")?;
    for member in items(&placement["members"]) {
        ensure!(member["is_dead"] != runs(member), "wrong about who is dead: {member}");
    }
    for shard in items(&placement["shards"]) {
        ensure!(
            shard["replicas"] == items(&shard["hosts"]).filter(|host| runs(host)).count(),
            "short of replicas: {shard}"
        );
    }
    let moving = items(&placement["moves"]).find(|step| step["what"] != "leader");
    ensure!(moving.is_none(), "a move is left: {moving:?}");
    Ok(())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
