//! Client libraries of other languages, unchanged, against clusters.

mod etcd_client;
mod scripts;

use std::process::Command;

use clap::ValueEnum;
use cluster::Cluster;
use cluster::tools::{self, Althing};

/// Which clients are tried.
#[derive(clap::Args)]
pub struct ClientsOptions {
    /// Only these [default: all]
    clients: Vec<Client>,
}

/// A client library.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Client {
    /// Go's clientv3, which is etcd's own
    Go,
    /// Python's etcd3
    Python,
    /// Python's aetcd, for asyncio
    Asyncio,
    /// Node's etcd3
    Node,
    /// Rust's etcd-client, with the tests that its authors publish
    Rust,
}

/// Tries the clients and prints what they claim.
///
/// # Errors
/// If a claim does not hold, or a client cannot be installed.
pub fn run(althing: &Althing, options: &ClientsOptions) -> anyhow::Result<()> {
    let all = Client::value_variants().to_vec();
    let chosen = if options.clients.is_empty() { &all } else { &options.clients };
    scripts::run(althing, chosen)?;
    if chosen.contains(&Client::Rust) {
        etcd_client::run(althing)?;
    }
    Ok(())
}

/// Has etcdctl carry out `line`, showing certificates if there are any to show, and returns what it says.
fn etcdctl(cluster: &Cluster, shown: Option<&tls::Options>, line: &str) -> anyhow::Result<String> {
    let mut command = Command::new(tools::etcd()?.join("etcdctl"));
    command.env("ETCDCTL_API", "3").envs(shown.into_iter().flat_map(tools::etcdctl_certificates));
    command.args(["--endpoints", &cluster.endpoints()]).args(line.split_whitespace());
    tools::run(&mut command)
}
