//! Faults that break nothing outright, so that the cluster and `doctor` find them only by measuring.

use std::time::Duration;

use operator::measured::{self, VICTIM};
use operator::symptoms;
use sim_kernel::network::{Disturbance, NetworkProfile};
use types::NodeId;
use types::sync::lock;
use workloads::excuses;

use super::{KEYSPACES, checks};
use crate::attrition::{FOR_GOOD, pass};
use crate::journal;
use crate::site::{DiskTrouble, Site};

const DELAY: Duration = Duration::from_millis(150);
const SLOW: NetworkProfile =
    NetworkProfile { delay_min: DELAY, delay_max: DELAY, ..NetworkProfile::RELIABLE };
const LOSSY: NetworkProfile = NetworkProfile { loss_ppm: 250_000, ..NetworkProfile::RELIABLE };

/// The victim needs far longer to catch up than `can-stop` waits.
const MISSED_MEBIBYTES: usize = 12;
const CATCH_UP_BYTES_PER_SECOND: u64 = 512 << 10;

const VICTIMS_LINKS: [(usize, usize); 2] = [(0, VICTIM), (1, VICTIM)];

/// The faults of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measured {
    /// All links are slow, and then only a leader's.
    SlowLinks,
    StarvedLeader,
    /// `can-stop` is asked just after a disk hangs, and just after a member returns far behind.
    FreshFaults,
    /// A file is lost; a command keeps failing; a firewall drops a port, and new peer connections; then packets are lost; then the inodes run out.
    MachineFaults,
}

/// Ends with the faults removed.
pub fn run(site: &mut Site, faults: Measured) -> anyhow::Result<()> {
    match faults {
        Measured::SlowLinks => slow_links(site),
        Measured::StarvedLeader => {
            let_leaders_settle(site)?;
            measured::starved_leader_is_replaced(&site.cluster)
        }
        Measured::FreshFaults => fresh_faults(site),
        Measured::MachineFaults => machine_faults(site),
    }
}

/// Leaders still move to their preferred members: those of new keyspaces, and those of a member whose disk had a fault in the last 20 s.
fn let_leaders_settle(site: &mut Site) -> anyhow::Result<()> {
    pass(site, 22_000, 22_000)
}

fn slow_links(site: &mut Site) -> anyhow::Result<()> {
    let_leaders_settle(site)?;
    measured::let_victim_lead(&site.cluster)?;
    checks::clients_recover(site, &[0, 1])?;
    let of_victim = disturb(site, &VICTIMS_LINKS, SLOW);
    let of_others = disturb(site, &[(0, 1)], SLOW);
    measured::leaders_stay(&site.cluster)?;
    lock(&site.network).clear(of_others);
    measured::leaders_leave(&site.cluster)?;
    checks::clients_recover(site, &[0, 1])?;
    measured::doctor_begins_with(&site.cluster, "its commits take")?;
    lock(&site.network).clear(of_victim);
    Ok(())
}

fn fresh_faults(site: &mut Site) -> anyhow::Result<()> {
    measured::stop_is_allowed(&site.cluster)?;
    site.trouble_disk(VICTIM, DiskTrouble::Hangs, FOR_GOOD);
    measured::stop_is_refused(&site.cluster, "a disk began to hang")?;
    site.end_disk_troubles(VICTIM);
    measured::stop_is_allowed(&site.cluster)?;

    let [first, second, victim] = [0, 1, VICTIM].map(|node| site.cluster.nodes[node].ip);
    measured::leave_victim_behind(&site.cluster, KEYSPACES[0], MISSED_MEBIBYTES)?;
    sim_env::set_rate(&[first, second], &[victim], Some(CATCH_UP_BYTES_PER_SECOND));
    measured::stop_is_refused(&site.cluster, "a member returned far behind")?;
    sim_env::set_rate(&[first, second], &[victim], None);
    measured::stop_is_allowed(&site.cluster)
}

fn machine_faults(site: &mut Site) -> anyhow::Result<()> {
    symptoms::lost_file_is_named(&site.cluster)?;
    symptoms::failing_command_is_named(&site.cluster, KEYSPACES[0])?;

    let machine = site.machine(VICTIM);
    let port = site.cluster.port(KEYSPACES[0], VICTIM);
    machine.set_port_blocked(port, true);
    measured::doctor_begins_with(&site.cluster, &format!("cannot reach the {} port", KEYSPACES[0]))?;
    machine.set_port_blocked(port, false);

    let peer_port = site.cluster.nodes[VICTIM].peer_port;
    machine.set_port_blocked(peer_port, true);
    symptoms::closed_peer_port_is_named(&site.cluster)?;
    machine.set_port_blocked(peer_port, false);

    let loss = disturb(site, &VICTIMS_LINKS, LOSSY);
    measured::doctor_begins_with(&site.cluster, "packets are lost")?;
    lock(&site.network).clear(loss);

    machine.set_out_of_inodes(true);
    lack_of_inodes_is_named(site)?;
    machine.set_out_of_inodes(false);
    Ok(())
}

/// A member that needs a new file before it has reported the lack cannot go on. Then doctor can say only that it is down.
fn lack_of_inodes_is_named(site: &Site) -> anyhow::Result<()> {
    let began = sim_env::now();
    let named = measured::doctor_begins_with(&site.cluster, "0 inodes left");
    let is_stop = |line: &str| line.contains("No space left on device") && line.contains("restarting in");
    if named.is_ok() || !journal::has_line_since(began, is_stop) {
        return named;
    }
    excuses::grant("doctor did not name a lack of inodes", "its member needed a file first");
    measured::doctor_begins_with(&site.cluster, "does not answer")
}

/// Disturbs both directions between each pair of members. Returns the key that clears the fault.
fn disturb(site: &mut Site, pairs: &[(usize, usize)], profile: NetworkProfile) -> u64 {
    let id = |node: usize| NodeId(node as u64 + 1);
    let links = pairs.iter().flat_map(|&(a, b)| [(id(a), id(b)), (id(b), id(a))]).collect();
    let key = site.next_key();
    lock(&site.network).disturb(key, links, Disturbance::Storm(profile));
    key
}
