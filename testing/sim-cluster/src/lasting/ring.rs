//! The lasting faults of an eventual keyspace. They have one of their own, which clients reach over HTTP.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use operator::Machines;
use workloads::net;

use super::shortages::serves_reads_and_deletes;
use crate::attrition::until;
use crate::site::Site;

const RING: &str = "ke";
const QUOTA_BYTES: usize = 64 << 10;

/// Overwrites the header of the log of a member's replica, which then does not start.
pub fn damage(site: &mut Site, node: usize) -> anyhow::Result<()> {
    let earlier = replica_directories(site, node);
    site.admin().insist(&format!("keyspace create {RING} --model eventual"), "already exists")?;
    until(site, "the member serves the keyspace", |site| put_large(site, node, 0))?;
    site.lose_power(node, Duration::from_secs(1))?;
    let now = replica_directories(site, node);
    let replica = now.difference(&earlier).last().context("the member has no replica")?;
    super::overwrite_header(site, node, &replica.join("log"))
}

pub fn delete(site: &Site) -> anyhow::Result<()> {
    site.admin().insist(&format!("keyspace delete {RING}"), "does not exist")
}

/// Returns the one member that is now beyond the quota. Each key has one replica, so one large key does that.
pub fn exceed_quota(site: &mut Site) -> anyhow::Result<usize> {
    let create = format!("keyspace create {RING} --model eventual --replicas 1 --quota {QUOTA_BYTES}");
    site.admin().insist(&create, "already exists")?;
    until(site, "a large key is stored", |site| put_large(site, 0, 0))?;
    until(site, "a member is beyond the quota", |site| {
        full_members(site)?.first().copied().context("all have room")
    })
}

/// The request line that adds a key to [`RING`].
pub fn put_line(key: &str) -> String {
    format!("PUT /althing/v1/eventual/{RING}/keys/{key}")
}

/// Once most members are beyond the quota, all refuse writes, and all accept them again after a delete.
pub fn fill(site: &mut Site) -> anyhow::Result<()> {
    let all = 0..site.setup.members;
    let mut count = 1;
    while 2 * full_members(site)?.len() <= all.len() {
        ensure!(count < 100, "{count} large keys have not filled most members");
        // A write whose answer was lost may have filled the last member.
        until(site, "a further large key is stored", |site| match put_large(site, 0, count) {
            Err(_) if 2 * full_members(site)?.len() > all.len() => Ok(()),
            outcome => outcome,
        })?;
        count += 1;
    }
    let answers_all = |site: &Site, is_expected: fn(u16) -> bool| {
        let statuses = all.clone().map(|node| {
            let line = put_line(&format!("at{}", sim_env::now().as_micros()));
            Ok(net::request(site.cluster.addresses("default")[node], &line, "v")?.status)
        });
        let statuses = statuses.collect::<anyhow::Result<Vec<_>>>()?;
        ensure!(statuses.iter().copied().all(is_expected), "the members answer {statuses:?}");
        all.clone().try_for_each(|node| serves_reads_and_deletes(site, node))
    };
    until(site, "all members refuse writes to a full keyspace", |site| {
        answers_all(site, |status| status == 507)
    })?;
    for key in 0..count {
        until(site, "a key is deleted", |site| {
            site.admin().run(&format!("del --keyspace {RING} large{key}"))
        })?;
    }
    until(site, "all members accept writes again", |site| answers_all(site, |status| status < 300))
}

fn put_large(site: &Site, node: usize, number: usize) -> anyhow::Result<()> {
    let line = put_line(&format!("large{number}"));
    let answer = net::request(site.cluster.addresses("default")[node], &line, &"v".repeat(2 * QUOTA_BYTES))?;
    ensure!(answer.status < 300, "{line}: {} {}", answer.status, answer.body);
    Ok(())
}

fn full_members(site: &Site) -> anyhow::Result<Vec<usize>> {
    let series = format!("althing_eventual_size_bytes{{keyspace=\"{RING}\"");
    let mut full = Vec::new();
    for node in 0..site.setup.members {
        let sizes = cluster::http::samples(site.cluster.addresses("default")[node], &series)?;
        if sizes.iter().any(|bytes| *bytes > QUOTA_BYTES as f64) {
            full.push(node);
        }
    }
    Ok(full)
}

fn replica_directories(site: &Site, node: usize) -> BTreeSet<PathBuf> {
    // It does not exist before the first eventual keyspace.
    let entries = fs::read_dir(site.cluster.nodes[node].data_dir.join("eventual")).into_iter().flatten();
    entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}
