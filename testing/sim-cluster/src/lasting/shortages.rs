//! One member runs out of something. In the end all do, which must send no client away.

use std::net::TcpStream;

use anyhow::ensure;
use serde_json::json;
use workloads::net;

use super::{KEYSPACES, refusals, ring};
use crate::attrition::{FOR_GOOD, pass, until};
use crate::journal;
use crate::site::{DiskTrouble, Site};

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
            // The data decides which member that is: see `ring::exceed_quota`.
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
            Shortage::Quota => ring::fill(site)?,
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

/// Large replies are refused when memory is short, so these are small.
pub fn serves_reads_and_deletes(site: &Site, node: usize) -> anyhow::Result<()> {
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
