//! The end of some runs: history forks under open work, and services outside the cluster remember both sides. Consecutive seeds take
//! turns at each kind of fork.

use cluster::Cluster;
use cluster::tools::Althing;
use workloads::forks::Fork;

use crate::archive::DIRECTORY;
use crate::journal;
use crate::setup::pick;
use crate::site::{self, PORTS, Site};

/// What the members need from their first start on.
pub fn flags(seed: u64) -> Vec<String> {
    fork_of(seed).flags(DIRECTORY).into_iter().map(str::to_owned).collect()
}

/// All workloads must have ended, and authentication must be off.
pub fn run(site: &mut Site) -> anyhow::Result<()> {
    let althing = Althing { binary: "althing".into(), consensus: site.setup.protocol };
    let fork = fork_of(site.setup.seed);
    let own_flags = site.setup.flags.iter().filter(|flag| !fork.flags(DIRECTORY).contains(&flag.as_str()));
    let members = pick(&mut site.rng, &[1, 3]);
    let mut second =
        Cluster::plan_at(&althing, &vec![PORTS; members])?.with_flags(&Vec::from_iter(own_flags));
    site::place(&mut second, 2)?;
    journal::note(None, "checked", fork.run(&mut site.cluster, second, DIRECTORY, &mut site.rng)?);
    Ok(())
}

fn fork_of(seed: u64) -> Fork {
    Fork::ALL[(seed % Fork::ALL.len() as u64) as usize]
}
