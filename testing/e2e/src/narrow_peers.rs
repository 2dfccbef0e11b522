//! Members on links of 10 Mbit/s: a burst is sent once, and a follower catches up after an outage, from the log or from a checkpoint.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::ensure;
use cluster::Cluster;
use cluster::tools::Althing;
use workloads::backlog::{self, Links};

use crate::narrow_link::NarrowLink;
use crate::placement::lasting::peak_memory_kib;
use crate::redis::members::wait_until_serving;

const BYTES_PER_SECOND: u64 = 1_250_000;
/// Members advertise their peer ports at this address, where the links begin.
const LINK_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// The longest outage leaves about 100 MB of values in each member's memory.
const MEMORY_MIB_MAX: u32 = 512;

/// Flags of the suite.
#[derive(Debug, clap::Args)]
pub struct NarrowPeersOptions {
    /// How long the follower is cut off.
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(5..=120))]
    outage_seconds: u64,
}

struct PeerLinks([NarrowLink; 3]);

/// Runs the suite.
///
/// # Errors
/// The members need too many bytes, too much time or too much memory.
pub fn run(althing: &Althing, options: &NarrowPeersOptions) -> anyhow::Result<()> {
    let short_log = ["--snapshot-count=30", "--snapshot-catchup-entries=5"];
    for (name, flags) in [("default settings", &[][..]), ("a short log", &short_log)] {
        println!("With {name}:");
        let links = PeerLinks([BYTES_PER_SECOND; 3].map(NarrowLink::new));
        let mut cluster = Cluster::plan(althing, 3)?.with_flags(flags).with_ports(&["redis"])?;
        for (node, link) in cluster.nodes.iter_mut().zip(&links.0) {
            node.peer_host = LINK_IP.to_string();
            link.forward_from((LINK_IP, node.peer_port).into(), &format!("{}:{}", node.ip, node.peer_port))?;
        }
        let cluster = cluster.started()?;
        cluster.explain(check(&cluster, &links, Duration::from_secs(options.outage_seconds)))?;
    }
    Ok(())
}

fn check(cluster: &Cluster, links: &PeerLinks, outage: Duration) -> anyhow::Result<()> {
    wait_until_serving(&cluster.ports("redis"))?;
    println!("  {}", backlog::burst(cluster, "redis", links)?);
    println!("  {}", backlog::outage(cluster, "redis", links, outage)?);
    for member in cluster.all() {
        let peak = peak_memory_kib(cluster, member)? >> 10;
        println!("  {} has used at most {peak} MiB", cluster.name(member));
        ensure!(peak <= MEMORY_MIB_MAX, "a member has used more than {MEMORY_MIB_MAX} MiB");
    }
    Ok(())
}

impl Links for PeerLinks {
    fn bytes_per_second(&self) -> u64 {
        BYTES_PER_SECOND
    }

    fn received(&self, member: usize) -> u64 {
        self.0[member].bytes_forth()
    }

    fn set_down(&self, member: usize, is_down: bool) {
        self.0[member].set_down(is_down);
    }
}
