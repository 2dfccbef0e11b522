//! Keyspaces on some of the members: zones, forwarding, growing and draining.

mod forwarding;
mod growth;
mod moves;
mod redis_load;
mod repair;
mod scan;
mod smoke;
mod stopping;
mod survivors;
mod transactions;

use std::sync::Arc;

use cluster::Cluster;
use cluster::tools::Althing;
use tls::testing::Authority;

/// An etcd keyspace, and one of the model that a part chooses.
const EVENTS: &str = "events";
const SECOND: &str = "second";

/// `e2e placement`.
#[derive(Debug, clap::Args)]
pub struct PlacementOptions {
    /// What to run
    #[arg(value_enum, default_values = ["smoke"])]
    parts: Vec<Part>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Part {
    /// etcdctl through a member without a replica, across a drain and while one and all members are killed
    Smoke,
    /// Through a member without a replica: leases, locks, JSON, ZooKeeper, backups, TLS and users
    Forwarding,
    /// Six members in three zones under load: a seventh joins, one is drained, two shards become four, a zone is killed
    Growth,
    /// A damaged replica and a dead member are replaced with no operator; then an operator moves and rebuilds a replica
    Repair,
    /// Replicas leave a member and return across crashes; leaders, standbys, a dead member's replacement, and repair-quorum
    Moves,
    /// 100 MiB read through a member without a replica, fast and slowly: no election, and bounded memory
    Scan,
    /// A member that stops ends the watches that it forwards
    Stopping,
    /// Three of five members are lost, and repair-quorum keeps what either survivor has
    Survivors,
    /// Transactions over keyspaces that the coordinator does not host, while members are killed and drained
    Transactions,
}

/// # Errors
/// A check fails, or a program is missing.
pub fn run(althing: &Althing, options: &PlacementOptions) -> anyhow::Result<()> {
    options.parts.iter().try_for_each(|part| match part {
        Part::Smoke => smoke::run(althing),
        Part::Forwarding => forwarding::run(althing),
        Part::Growth => growth::run(althing),
        Part::Repair => repair::run(althing),
        Part::Moves => moves::run(althing),
        Part::Scan => scan::run(althing),
        Part::Stopping => stopping::run(althing),
        Part::Survivors => survivors::run(althing),
        Part::Transactions => transactions::run(althing),
    })
}

/// Starts a member in each of `zones`, with ports for [`EVENTS`] and [`SECOND`].
fn start(
    althing: &Althing,
    zones: &[&str],
    flags: &[&str],
    authority: Option<Arc<Authority>>,
) -> anyhow::Result<Cluster> {
    let cluster = Cluster::plan(althing, zones.len())?.with_zones(zones).with_flags(flags);
    cluster.with_ports(&[EVENTS, SECOND])?.secured(authority).started()
}
