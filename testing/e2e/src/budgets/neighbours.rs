//! Every port in turn has a greedy client, on members with 1 GiB and 1,024 descriptors. The other clients must go on.

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::{self, Althing};

const MEMORY_BYTES: u64 = 1 << 30;
const PORTS: [&str; 8] = ["redis", "memcached", "zookeeper", "carts", "jobs", "dns", "gateway", "quiet"];

/// What is run.
#[derive(clap::Args)]
pub struct NeighboursOptions {
    /// Elements in each collection that the expensive reads visit
    #[arg(long, default_value_t = 200_000)]
    elements: usize,
    /// Only these ports
    ports: Vec<String>,
}

/// Runs the suite, and prints the other clients' latency.
///
/// # Errors
/// A member ends or exceeds its memory, a lease or session expires, the other clients wait behind the greedy one, or the doctor misses a cause.
pub fn run(althing: &Althing, options: &NeighboursOptions) -> anyhow::Result<()> {
    let python = tools::python_with("python-kazoo", &["kazoo==2.11.0"])?;
    let mut cluster = Cluster::plan(althing, 3)?
        .with_ports(&PORTS)?
        .with_flags(&[format!("--memory-limit={MEMORY_BYTES}")]);
    cluster.nodes.iter_mut().for_each(|node| node.launcher = super::limited_to(1024));
    let mut cluster = cluster.started()?;
    for keyspace in ["carts --model eventual --quota 32MiB", "jobs --quota 128MiB", "quiet --model redis"] {
        cluster.admin().insist(&format!("keyspace create {keyspace}"), "exists")?;
    }
    let mut ports = BTreeMap::from(PORTS.map(|name| (name, cluster.port(name, 0))));
    ports.extend([("client", cluster.nodes[0].client_port), ("peer", cluster.nodes[0].peer_port)]);
    let pid = cluster.pid(0).context("the first member has ended")?;
    let status = Command::new(python)
        .arg("-B")
        .arg(tools::scripts_dir().join("clients/neighbours/main.py"))
        .args([serde_json::to_string(&ports)?, pid.to_string(), options.elements.to_string()])
        .args(&options.ports)
        .env("ALTHING", cluster.program())
        .env("ALTHING_ENDPOINTS", cluster.endpoints())
        .status()?;
    for member in cluster.all() {
        ensure!(cluster.exit_status(member)?.is_none(), "a member ended:\n{}", cluster.log_tail(member));
        // A control group would have killed it at this point. Comparing needs no privileges.
        let peak = os::usage(cluster.pid(member))?.resident_peak_bytes;
        println!("{} used at most {} MiB", cluster.name(member), peak >> 20);
        ensure!(peak < MEMORY_BYTES, "that is more than its limit");
    }
    ensure!(status.success(), "the clients ended with {status}:\n{}", cluster.log_tail(0));
    Ok(())
}
