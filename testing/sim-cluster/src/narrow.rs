//! `--narrow`: the link to each of three members has a rate, and carries a burst and a backlog in place of the usual faults.

use std::net::Ipv4Addr;
use std::time::Duration;

use operator::Machines;
use sim_kernel::network::Disturbance;
use types::NodeId;
use types::sync::lock;
use workloads::backlog::{self, Links};

use crate::journal;
use crate::scenario::await_replicas;
use crate::site::Site;

pub const MEMBERS: usize = 3;
pub const KEYSPACE: &str = "bulk";
/// The service of a run that names none. Its traffic counts as waste, so it must be light.
pub const SERVICE: &str = "locks";

struct PeerLinks<'a> {
    site: &'a Site,
    ips: [Ipv4Addr; MEMBERS],
    bytes_per_second: u64,
    /// Names the outage to the network.
    key: u64,
}

/// The links keep their rate for the final checks.
pub fn run(site: &mut Site) -> anyhow::Result<()> {
    site.admin().insist(&format!("keyspace create {KEYSPACE} --model redis"), "already exists")?;
    await_replicas(&site.admin())?;
    let ips: [Ipv4Addr; MEMBERS] = std::array::from_fn(|node| site.machine(node).ip());
    let bytes_per_second = site.rng.between(600_000, 1_250_000);
    ips.iter().for_each(|ip| sim_env::set_rate(&ips, &[*ip], Some(bytes_per_second)));
    let outage = Duration::from_secs(site.rng.between(6, 15));
    let links = PeerLinks { key: site.next_key(), site, ips, bytes_per_second };
    journal::note(None, "checked", backlog::burst(&site.cluster, KEYSPACE, &links)?);
    journal::note(None, "checked", backlog::outage(&site.cluster, KEYSPACE, &links, outage)?);
    Ok(())
}

impl Links for PeerLinks<'_> {
    fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second
    }

    fn received(&self, member: usize) -> u64 {
        self.ips.iter().map(|from| sim_env::bytes_sent(*from, self.ips[member])).sum()
    }

    fn set_down(&self, member: usize, is_down: bool) {
        let node = NodeId(member as u64 + 1);
        let links = (1..=MEMBERS as u64).map(NodeId).flat_map(|other| [(node, other), (other, node)]);
        match is_down {
            true => lock(&self.site.network).disturb(self.key, links.collect(), Disturbance::Cut),
            false => lock(&self.site.network).clear(self.key),
        }
    }
}
