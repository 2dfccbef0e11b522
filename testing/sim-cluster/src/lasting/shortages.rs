//! One member runs out of something. In the end all do, which must send no client away.

use std::net::TcpStream;

use anyhow::{Context, ensure};
use operator::Machines;
use serde_json::json;
use workloads::net;

use super::{KEYSPACES, refusals};
use crate::attrition::{FOR_GOOD, pass, until};
use crate::journal;
use crate::site::{DiskTrouble, Site};

/// An eventual keyspace with one replica of each key, so that one key takes one member beyond the quota.
const RING: &str = "ke";
const QUOTA_BYTES: usize = 64 << 10;

/// Shares of a member's limit of memory or of open files.
const EXHAUSTED_PERCENT: u64 = 99;
const USUAL_PERCENT: u64 = 1;

/// More than a port accepts when its member has no descriptors to spare.
const CROWD_PER_PORT: usize = 6;

/// Longer than a member waits before it sends its clients away, and before the others go on without its disk.
const SETTLED_MS: u64 = 12_000;

/// What a member lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    NearlyFullDisk,
    FullDisk,
    /// Nearly all that it may have is resident.
    Memory,
    Descriptors,
    /// It holds more of an eventual keyspace than the quota allows.
    Quota,
}

impl Shortage {
    pub fn begin(self, site: &mut Site, node: usize) {
        match self {
            Shortage::NearlyFullDisk => site.trouble_disk(node, DiskTrouble::NearlyFull, FOR_GOOD),
            Shortage::FullDisk => site.trouble_disk(node, DiskTrouble::Full, FOR_GOOD),
            Shortage::Memory => site.machine(node).set_resident_percent(EXHAUSTED_PERCENT),
            Shortage::Descriptors => site.machine(node).set_open_files_percent(EXHAUSTED_PERCENT),
            // The data decides which member that is: see `exceed_quota`.
            Shortage::Quota => {}
        }
    }

    /// Lets all members run short, if a cluster can be asked in that state, and then ends the shortage everywhere.
    pub fn spread_and_end(self, site: &mut Site) -> anyhow::Result<()> {
        let all = 0..site.setup.members;
        match self {
            Shortage::NearlyFullDisk | Shortage::Memory => {
                journal::note(None, "lasting", format!("{self:?} at all members"));
                all.clone().for_each(|node| self.begin(site, node));
                pass(site, SETTLED_MS, SETTLED_MS)?;
                until(site, "members that are all short serve reads and deletes", |site| {
                    all.clone().try_for_each(|node| serves_reads_and_deletes(site, node))
                })?;
            }
            Shortage::Quota => fill_ring(site)?,
            Shortage::FullDisk | Shortage::Descriptors => {}
        }
        for node in all {
            site.end_disk_troubles(node);
            site.machine(node).set_resident_percent(USUAL_PERCENT);
            site.machine(node).set_open_files_percent(USUAL_PERCENT);
        }
        Ok(())
    }
}

/// Idle clients that take the last connections of a member's Redis ports. They leave its client port alone, where probes arrive.
pub fn crowd(site: &Site, node: usize) -> Vec<TcpStream> {
    let addresses = KEYSPACES.map(|keyspace| site.cluster.addresses(keyspace)[node]);
    // A connection that fails is one that the port has no room for.
    addresses.repeat(CROWD_PER_PORT).into_iter().filter_map(|address| net::connect(address).ok()).collect()
}

/// Returns the one member that is now beyond the quota of [`RING`].
pub fn exceed_quota(site: &mut Site) -> anyhow::Result<usize> {
    let create = format!("keyspace create {RING} --model eventual --replicas 1 --quota {QUOTA_BYTES}");
    site.admin().insist(&create, "already exists")?;
    until(site, "a large key is stored", |site| put_large(site, 0))?;
    until(site, "a member is beyond the quota", |site| {
        full_members(site)?.first().copied().context("all have room")
    })
}

/// The request line that adds a key to [`RING`].
pub fn put_line(key: &str) -> String {
    format!("PUT /althing/v1/eventual/{RING}/keys/{key}")
}

/// Once most members are beyond the quota, all refuse writes, and all accept them again after a delete.
fn fill_ring(site: &mut Site) -> anyhow::Result<()> {
    let all = 0..site.setup.members;
    let mut count = 1;
    while 2 * full_members(site)?.len() <= all.len() {
        ensure!(count < 100, "{count} large keys have not filled most members");
        // The write that is refused has been preceded by one that filled the last member.
        until(site, "a further large key is stored", |site| match put_large(site, count) {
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
    until(site, "all members accept writes again", |site| answers_all(site, |status| status < 300))?;
    site.admin().insist(&format!("keyspace delete {RING}"), "does not exist")
}

fn put_large(site: &Site, number: usize) -> anyhow::Result<()> {
    let line = put_line(&format!("large{number}"));
    let answer = net::request(site.cluster.addresses("default")[0], &line, &"v".repeat(2 * QUOTA_BYTES))?;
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

/// Large replies are refused when memory is short, so these are small.
fn serves_reads_and_deletes(site: &Site, node: usize) -> anyhow::Result<()> {
    ensure!(refusals::is_ready(site, node), "{} is not ready", site.cluster.name(node));
    for keyspace in KEYSPACES {
        let mut redis = site.cluster.redis(keyspace, node)?;
        redis.call("get counter")?;
        redis.call("del large")?;
    }
    let (member, key) = (site.cluster.addresses("default")[node], json!({ "key": refusals::ENCODED_KEY }));
    net::json(member, "POST /v3/kv/range", &key)?;
    net::json(member, "POST /v3/kv/deleterange", &key).map(drop)
}
