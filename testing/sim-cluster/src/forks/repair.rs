//! One member falls behind, the others are lost, and it goes on alone. New members join it before the next fork.

use std::thread::sleep;
use std::time::Duration;

use operator::Machines;
use rustix::process::Signal;
use types::Rng;
use workloads::forks::admin;

use super::{key_flag, sites};
use crate::site::Site;

/// Until a follower has written what is committed now.
const REPLICATION_TIME: Duration = Duration::from_secs(1);

pub fn stop_survivor(site: &mut Site, rng: &mut Rng) -> anyhow::Result<usize> {
    let survivor = rng.below(site.setup.members as u64) as usize;
    sleep(REPLICATION_TIME);
    site.end(survivor, Signal::KILL)?;
    Ok(survivor)
}

pub fn repair(site: &mut Site, survivor: usize) -> anyhow::Result<()> {
    let data_dir = site.cluster.nodes[survivor].data_dir.display();
    site.admin()
        .run(&format!("repair-quorum --data-dir {data_dir} --i-accept-data-loss{}", key_flag(site)))?;
    site.cluster.restart(&[survivor])
}

/// Adds the members that a repair has removed, with empty disks and one at a time.
pub fn add_lost_members(site: &mut Site) -> anyhow::Result<()> {
    for node in 0..site.setup.members {
        if site.cluster.pid(node).is_some() {
            continue;
        }
        let cluster = &site.cluster;
        let add = format!("members add {} --peer-urls {}", cluster.name(node), cluster.peer_url(node));
        admin(cluster).insist(&add, "already exists")?;
        let members = cluster.running().into_iter().chain([node]);
        let members =
            Vec::from_iter(members.map(|it| format!("{}={}", cluster.name(it), cluster.peer_url(it))));
        site.empty(node)?;
        site.set_member(node, true);
        site.cluster.nodes[node].flags.push(format!("--initial-cluster={}", members.join(",")));
        site.cluster.restart(&[node])?;
        site.cluster.nodes[node].flags.pop();
    }
    sites::await_members(site)
}
