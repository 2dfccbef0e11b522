//! Whole clusters of real processes, measured by turns in one run, with fsync on.
//!
//! ```text
//!   round 1: a, b, c    round 2: c, b, a    round 3: a, b, c    …     `turns`
//!     each: new data, fill, then one workload after the other         `client`
//!   ──▶ medians over the rounds, ratios                               `etcd`, `protocols`
//!   or: one bad moment after the other, each on both                  `complaints`
//!   or: three nodes in this process, without a front-end               `consensus`
//! ```
//!
//! Method and findings: `bench/README.md`. Run it as `cargo xtask bench etcd`, `complaints`, `consensus` or `protocols`.

mod client;
mod complaints;
mod consensus;
mod etcd;
mod gateway;
mod login;
mod machine;
mod overhead;
mod peers;
mod protocols;
mod redis;
mod scaling;
mod transactions;
mod turns;
mod zookeeper;

use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Parser;

/// The server's, for the nodes that run in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Debug, Parser)]
#[command(
    name = "cargo xtask bench",
    about = "Measure whole clusters by turns",
    disable_help_subcommand = true
)]
enum Bench {
    /// Every service beside its peer: throughput, CPU time and failover
    Peers(peers::Flags),
    /// Three nodes of etcd and three of Althing
    Etcd(etcd::Flags),
    /// Compaction, large ranges, watches and leases: what etcd's users complain about, brought about on both
    Complaints(complaints::Flags),
    /// Agreement alone: commands of 16 bytes without a front-end, with fsync on
    Consensus(consensus::Flags),
    /// Every protocol, with so many replicas that one, two and three faults are survived
    Protocols(protocols::Flags),
    /// Two-branch SQL transactions through the coordinator, beside the same SQL driven by hand
    Transactions(transactions::Flags),
    /// The gateway beside nginx and HAProxy
    Gateway(gateway::Flags),
    /// The servers' CPU time for a put, with and without tracing
    Tracing(overhead::Flags),
    /// The same with and without encryption at rest
    Encryption(overhead::Flags),
    /// A Redis keyspace beside Redis: memory, and reads during a checkpoint
    Redis(redis::Flags),
    /// Connect, AUTH, GET and close, beside Redis
    Login(login::Flags),
    /// What limits one group, one member and one cluster
    Scaling(scaling::Flags),
    /// A ZooKeeper keyspace beside ZooKeeper: memory, and latency as the tree grows
    Zookeeper(zookeeper::Flags),
}

/// Where the figures of the manual's table are kept.
fn results_dir() -> anyhow::Result<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("results");
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
    Ok(dir)
}

fn main() -> anyhow::Result<()> {
    match Bench::parse() {
        Bench::Etcd(flags) => etcd::run(&flags),
        Bench::Complaints(flags) => complaints::run(&flags),
        Bench::Consensus(flags) => consensus::run(&flags),
        Bench::Gateway(flags) => gateway::run(&flags),
        Bench::Tracing(flags) => overhead::of_tracing(&flags),
        Bench::Encryption(flags) => overhead::of_encryption(&flags),
        Bench::Peers(flags) => peers::run(&flags),
        Bench::Redis(flags) => redis::run(&flags),
        Bench::Login(flags) => login::run(&flags),
        Bench::Scaling(flags) => scaling::run(&flags),
        Bench::Zookeeper(flags) => zookeeper::run(&flags),
        Bench::Transactions(flags) => transactions::run(&flags),
        Bench::Protocols(flags) => protocols::run(&flags),
    }
}
