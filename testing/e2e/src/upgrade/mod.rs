//! Upgrades from the last release, under load.

mod balancer;
mod etcd;
mod loads;
mod mirrored;
mod open_work;
mod programs;
mod services;

use std::path::PathBuf;

use anyhow::ensure;
use cluster::Cluster;
use cluster::tools::Althing;
use rustix::process::Signal;

/// `e2e upgrade`.
#[derive(clap::Args)]
pub struct UpgradeOptions {
    /// The released binary, named althing-COMMIT; `cargo xtask check upgrade` builds it
    #[arg(long, value_name = "FILE")]
    released: PathBuf,
    /// What to run
    #[arg(value_enum, default_values = ["etcd"])]
    parts: Vec<Part>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Part {
    /// Forward and back with etcd's clients, of which etcdctl may see no failed request
    Etcd,
    /// With every service under load: forward, back, forward, and `upgrade finalize` while members are killed
    Services,
    /// With every workload, the release's libraries, an archive and a mirror: the manual's steps, one roll-back, restores and a switchover
    Mirrored,
}

/// # Errors
/// A claim does not hold.
pub fn run(althing: &Althing, options: &UpgradeOptions) -> anyhow::Result<()> {
    let released = Althing { binary: options.released.canonicalize()?, consensus: althing.consensus };
    options.parts.iter().try_for_each(|part| match part {
        Part::Etcd => etcd::run(althing, &released),
        Part::Services => services::run(althing, &released),
        Part::Mirrored => mirrored::run(althing, &released),
    })
}

/// Stops a member cleanly, and starts it with the cluster's current binary.
fn replace(cluster: &mut Cluster, member: usize) -> anyhow::Result<()> {
    let status = cluster.stop(member, Signal::TERM)?;
    ensure!(status.success(), "{} ended with {status}:\n{}", cluster.name(member), cluster.log_tail(member));
    cluster.restart(&[member])
}
