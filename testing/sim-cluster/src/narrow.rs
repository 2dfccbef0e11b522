//! The link to each member has a rate, which its peers share. A burst and a backlog must cross it about once.
//!
//! An ordinary seed checks that after its faults. `--narrow` does so in their place, with a longer outage.

use std::net::Ipv4Addr;
use std::time::Duration;

use cluster::wait::eventually;
use operator::Machines;
use sim_kernel::network::Disturbance;
use sim_kernel::random::{self, Purpose};
use types::NodeId;
use types::sync::lock;
use workloads::backlog::{self, Links};

use crate::journal;
use crate::scenario::await_replicas;
use crate::setup::pick;
use crate::site::Site;

pub const MEMBERS: usize = 3;
pub const KEYSPACE: &str = "bulk";
/// The service of a run that names none. Its traffic counts as waste, so it must be light.
pub const SERVICE: &str = "locks";

/// Bytes a second during the faults: 10, 100 and 1,000 Mbit/s.
const RATES: [u64; 3] = [1_250_000, 12_500_000, 125_000_000];
/// Too short for the cluster to replace the member, which would send other keyspaces over the links.
const SHORT_OUTAGE: Duration = Duration::from_secs(3);
/// The period of the largest messages between idle members.
const IDLE_SAMPLE: Duration = Duration::from_secs(3);

struct PeerLinks<'a> {
    site: &'a Site,
    ips: Vec<Ipv4Addr>,
    bytes_per_second: u64,
    /// What each member receives in an [`IDLE_SAMPLE`]. Empty if that traffic counts as waste.
    idle_bytes: Vec<u64>,
    /// Names the outage to the network.
    key: u64,
}

/// Gives the links the seed's rate. It has a random stream of its own, so that the seed keeps its other choices.
pub fn limit_links(site: &Site) {
    set_rates(site, pick(&mut random::rng(site.setup.seed, Purpose::Setup, [4, 0, 0]), &RATES));
}

/// For `--narrow`. The links keep their rate for the final checks.
pub fn run(site: &mut Site) -> anyhow::Result<()> {
    let bytes_per_second = site.rng.between(600_000, 1_250_000);
    let outage = Duration::from_secs(site.rng.between(6, 15));
    check(site, bytes_per_second, outage, Vec::new())
}

/// The workloads must have ended, so that the bytes needed are known, and authentication must be off.
pub fn check_after_faults(site: &mut Site) -> anyhow::Result<()> {
    let ips = addresses(site);
    let before: Vec<u64> = ips.iter().map(|ip| received(&ips, *ip)).collect();
    std::thread::sleep(IDLE_SAMPLE);
    let idle_bytes = ips.iter().zip(before).map(|(ip, before)| received(&ips, *ip) - before).collect();
    check(site, RATES[0], SHORT_OUTAGE, idle_bytes)?;
    limit_links(site);
    await_replicas(&site.admin())
}

fn addresses(site: &Site) -> Vec<Ipv4Addr> {
    site.cluster.nodes.iter().map(|node| node.ip).collect()
}

fn received(from: &[Ipv4Addr], to: Ipv4Addr) -> u64 {
    from.iter().map(|from| sim_env::bytes_sent(*from, to)).sum()
}

fn set_rates(site: &Site, bytes_per_second: u64) {
    let ips = addresses(site);
    ips.iter().for_each(|ip| sim_env::set_rate(&ips, &[*ip], Some(bytes_per_second)));
}

fn check(
    site: &mut Site,
    bytes_per_second: u64,
    outage: Duration,
    idle_bytes: Vec<u64>,
) -> anyhow::Result<()> {
    for node in site.cluster.running() {
        eventually(|| site.cluster.redis(KEYSPACE, node)?.expect("set ready yes", "OK"))?;
    }
    set_rates(site, bytes_per_second);
    let ips = addresses(site);
    let links = PeerLinks { key: site.next_key(), site, ips, bytes_per_second, idle_bytes };
    journal::note(None, "checked", backlog::burst(&site.cluster, KEYSPACE, &links)?);
    journal::note(None, "checked", backlog::outage(&site.cluster, KEYSPACE, &links, outage)?);
    Ok(())
}

impl Links for PeerLinks<'_> {
    fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second
    }

    fn received(&self, member: usize) -> u64 {
        received(&self.ips, self.ips[member])
    }

    fn received_idle(&self, member: usize, time: Duration) -> u64 {
        self.idle_bytes
            .get(member)
            .map_or(0, |bytes| (*bytes as f64 * time.div_duration_f64(IDLE_SAMPLE)) as u64)
    }

    fn set_down(&self, member: usize, is_down: bool) {
        let node = NodeId(member as u64 + 1);
        let links = (1..=self.ips.len() as u64).map(NodeId).flat_map(|other| [(node, other), (other, node)]);
        match is_down {
            true => lock(&self.site.network).disturb(self.key, links.collect(), Disturbance::Cut),
            false => lock(&self.site.network).clear(self.key),
        }
    }
}
