//! The cluster's version: the one that it is born at, and the step from the last release's to the newest.

use anyhow::ensure;
use cluster::Client;
use cluster::wait::eventually;
use keyspaces::Version;
use operator::Machines;
use sim_kernel::random::millis_between;

use crate::mix::Feature;
use crate::schedule::ROUND;
use crate::setup::Setup;
use crate::site::Site;

/// With this knob a new cluster is born at the last release's version.
pub const KNOB: &str = "keyspaces::first_raise::VERSIONS_BEHIND";

/// A new cluster needs no command to get its version, however its members have started.
pub fn check_birth(admin: &Client, setup: &Setup) -> anyhow::Result<()> {
    let expected = if setup.has(Feature::Bft) {
        Version::BASE
    } else if setup.has(Feature::Upgrade) {
        Version::OLDEST_SERVED
    } else {
        Version::SUPPORTED
    };
    check_active(admin, expected)
}

/// The operator tries once to finalize while the faults run.
pub fn arm(site: &mut Site) {
    let at = millis_between(&mut site.rng, 0, ROUND.as_millis() as u64);
    site.after(at, |site| {
        let admin = site.admin();
        // A fault may refuse or interrupt it, which `finish` makes up for.
        std::thread::spawn(move || admin.run("upgrade finalize").ok());
    });
}

/// Finalizes the healed cluster, whose workloads still run.
pub fn finish(admin: &Client) -> anyhow::Result<()> {
    eventually(|| admin.run("upgrade finalize"))?;
    check_active(admin, Version::SUPPORTED)
}

fn check_active(admin: &Client, version: Version) -> anyhow::Result<()> {
    let status = eventually(|| admin.run("upgrade status"))?;
    ensure!(
        status.contains(&format!("version {version} is active")),
        "version {version} is not active:\n{status}"
    );
    Ok(())
}
