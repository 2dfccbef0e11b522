//! Links between members get a fixed delay, and syncs and clients' links take no time. A job's time is then its round trips.

use std::time::Duration;

use cluster::wait::eventually;
use operator::Machines;
use sim_env::{CONTROLLER_IP, DiskFaults};
use workloads::round_trips::{Jobs, ROUND_TRIP};

use crate::site::Site;

/// Returns the table of `docs/internals/request-costs.md`, on lines of its own.
pub fn measure(site: &Site) -> anyhow::Result<String> {
    let set_sync_time = |slow| {
        for node in site.cluster.running() {
            site.machine(node).set_disk_faults(DiskFaults { slow, ..DiskFaults::default() });
        }
    };
    let jobs = Jobs::prepare(&site.cluster)?;
    set_sync_time(Duration::ZERO);
    sim_env::set_network(|_, from, to| {
        Some(if [from, to].contains(&CONTROLLER_IP) { Duration::ZERO } else { ROUND_TRIP / 2 })
    });
    let members = site.cluster.addresses("default");
    let table = jobs.count(members[0], members[1])?;
    sim_env::set_network(site.delays());
    set_sync_time(site.setup.sync_time);
    eventually(|| site.admin().run("automation on"))?;
    Ok(format!("\n{table}"))
}
