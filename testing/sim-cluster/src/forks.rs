//! `--forks`: history forks under open work, and services outside the cluster remember both sides. Consecutive seeds take turns at
//! each kind of fork.

use cluster::Cluster;
use cluster::tools::Althing;
use workloads::forks::Fork;

use crate::journal;
use crate::setup::{KEY_FILE, Setup, pick};
use crate::site::{self, PORTS, Site};

/// The planted bugs that only these runs find.
pub const BUGS: [&str; 3] = ["fork-holds-nothing", "services-are-not-paused", "repair-without-bump"];

/// It takes the site's settings and network, and starts clusters of its own.
pub fn run(site: &mut Site) -> anyhow::Result<()> {
    let fork = Fork::ALL[(site.setup.seed % Fork::ALL.len() as u64) as usize];
    let production = plan(&site.setup, site.setup.members, 1)?;
    let second = plan(&site.setup, pick(&mut site.rng, &[1, 3]), 2)?;
    journal::note(None, "checked", fork.run(production, second, &mut site.rng)?);
    Ok(())
}

fn plan(setup: &Setup, members: usize, subnet: u8) -> anyhow::Result<Cluster> {
    let althing = Althing { binary: "althing".into(), consensus: setup.protocol };
    // The operator's commands have no key.
    let flags: Vec<_> = setup.flags.iter().filter(|flag| !flag.ends_with(KEY_FILE)).collect();
    let mut cluster = Cluster::plan_at(&althing, &vec![PORTS; members])?.with_flags(&flags);
    site::place(&mut cluster, subnet)?;
    Ok(cluster)
}
