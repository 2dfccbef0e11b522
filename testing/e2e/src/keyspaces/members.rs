//! Three members with ports for `events` and `jobs`. A member that replaces another takes its place, and so its ports.

use anyhow::ensure;
use cluster::tools::Althing;
use cluster::wait::eventually;
use cluster::{Cluster, items};
use serde_json::Value;

pub fn start(althing: &Althing, flags: &[&str]) -> anyhow::Result<Cluster> {
    Cluster::plan(althing, 3)?.with_flags(flags).with_ports(&["events", "jobs"])?.started()
}

/// The member that is at `place` now.
pub fn at(cluster: &Cluster, place: usize) -> usize {
    let port = cluster.nodes[place].peer_port;
    cluster.nodes.iter().rposition(|node| node.peer_port == port).unwrap_or(place)
}

/// Adds a new member at the free `place` through the one at `asked`, and starts it.
pub fn add(cluster: &mut Cluster, place: usize, asked: usize, flags: &str) -> anyhow::Result<()> {
    let joiner = cluster.plan_joiner((cluster.nodes[place].client_port, cluster.nodes[place].peer_port))?;
    cluster.join(joiner, asked, flags)
}

/// Waits until every group has exactly the members at `voters` and at `learners`.
pub fn wait_for_groups(cluster: &Cluster, voters: &[usize], learners: &[usize]) -> anyhow::Result<()> {
    let names = |places: &[usize]| sorted(places.iter().map(|place| cluster.name(at(cluster, *place))));
    let listed =
        |members: &Value| sorted(items(members).map(|member| member["name"].as_str().unwrap_or_default()));
    eventually(|| {
        let list = cluster.althing(voters[0]).json("keyspace list --json")?;
        for group in items(&list["keyspaces"]).flat_map(|keyspace| items(&keyspace["groups"])) {
            let is_as_wanted =
                listed(&group["voters"]) == names(voters) && listed(&group["learners"]) == names(learners);
            ensure!(is_as_wanted, "a group has other members: {group}");
        }
        Ok(())
    })
}

pub fn sorted<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut names: Vec<_> = names.map(str::to_owned).collect();
    names.sort();
    names
}
