//! The link to each member has a rate, which its peers share. A burst and a backlog must cross it about once.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use cluster::wait::eventually;
use operator::Machines;
use sim_kernel::network::Disturbance;
use types::NodeId;
use types::sync::lock;
use workloads::backlog::{self, Links};

use crate::mix::rng_of;
use crate::scenario::await_replicas;
use crate::setup::pick;
use crate::site::Site;
use crate::{archive, journal};

pub const KEYSPACE: &str = "bulk";

/// Bytes a second during the faults: 10, 100 and 1,000 Mbit/s.
const RATES: [u64; 3] = [1_250_000, 12_500_000, 125_000_000];
const OUTAGE_SECONDS: (u64, u64) = (3, 15);
const ATTEMPTS: usize = 3;
/// The period of the largest messages between idle members.
const IDLE_SAMPLE: Duration = Duration::from_secs(3);

struct PeerLinks<'a> {
    site: &'a Site,
    ips: Vec<Ipv4Addr>,
    bytes_per_second: u64,
    /// What each member receives in an [`IDLE_SAMPLE`].
    idle_bytes: Vec<u64>,
    /// Names the outage to the network.
    key: u64,
}

/// Gives the links the seed's rate.
pub fn limit_links(site: &Site) {
    set_rates(site, pick(&mut rng_of(site.setup.seed, "rate of links"), &RATES));
}

/// The workloads must have ended, so that the bytes needed are known, and authentication must be off.
pub fn check(site: &mut Site) -> anyhow::Result<()> {
    for node in site.cluster.running() {
        eventually(|| site.cluster.redis(KEYSPACE, node)?.expect("set ready yes", "OK"))?;
    }
    let ips = addresses(site);
    let before: Vec<u64> = ips.iter().map(|ip| received(&ips, *ip)).collect();
    std::thread::sleep(IDLE_SAMPLE);
    let idle_bytes = ips.iter().zip(before).map(|(ip, before)| received(&ips, *ip) - before).collect();
    // Replacing the member would send other keyspaces over the links.
    let outage = Duration::from_secs(site.rng.between(OUTAGE_SECONDS.0, OUTAGE_SECONDS.1))
        .min(site.setup.replace_dead_after - Duration::from_secs(2));
    let bytes_per_second = site.rng.between(600_000, RATES[0]);
    set_rates(site, bytes_per_second);
    let links = PeerLinks { key: site.next_key(), site, ips, bytes_per_second, idle_bytes };
    journal::note(
        None,
        "checked",
        beside_archive(&links, || backlog::burst(&site.cluster, KEYSPACE, &links))?,
    );
    let backlog = || backlog::outage(&site.cluster, KEYSPACE, &links, outage);
    journal::note(None, "checked", beside_archive(&links, backlog)?);
    limit_links(site);
    await_replicas(&site.admin())
}

/// Repeats a measurement that has failed while the archive wrote a base. A base is compressed, so its size understates its traffic.
fn beside_archive(
    links: &PeerLinks<'_>,
    measure: impl Fn() -> anyhow::Result<String>,
) -> anyhow::Result<String> {
    for _ in 1..ATTEMPTS {
        let archived = links.archived();
        let outcome = measure();
        if outcome.is_ok() || links.archived() == archived {
            return outcome;
        }
    }
    measure()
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

impl Links for PeerLinks<'_> {
    fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second
    }

    fn received(&self, member: usize) -> u64 {
        received(&self.ips, self.ips[member])
    }

    fn received_idle(&self, member: usize, time: Duration) -> u64 {
        (self.idle_bytes[member] as f64 * time.div_duration_f64(IDLE_SAMPLE)) as u64
    }

    fn archived(&self) -> u64 {
        archive::base_bytes(Path::new(archive::DIRECTORY))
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
