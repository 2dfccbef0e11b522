//! What the servers' processes use.

use std::time::Duration;

use anyhow::Context;
use cluster::{Cluster, Node};

/// The processes of the members that run.
pub fn pids(cluster: &Cluster) -> Vec<u32> {
    cluster.nodes.iter().filter_map(Node::pid).collect()
}

/// The user and system time of all these processes. Each is counted in ticks of 10 ms.
pub fn cpu_time(pids: &[u32]) -> anyhow::Result<Duration> {
    pids.iter().map(|pid| Ok(of(*pid)?.cpu)).sum()
}

pub fn resident_bytes(pid: u32) -> anyhow::Result<u64> {
    Ok(of(pid)?.resident_bytes)
}

fn of(pid: u32) -> anyhow::Result<os::Usage> {
    os::usage(Some(pid)).with_context(|| format!("cannot measure process {pid}"))
}
