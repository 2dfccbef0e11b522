//! Further clusters, each in a subnet of its own, and the links between them.

use std::collections::BTreeSet;
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster::wait::eventually;
use event_schema::Kind;
use operator::Machines;
use rustix::process::Signal;
use sim_env::CONTROLLER_IP;
use types::sync::lock;

use crate::mirror::LINK_DELAY;
use crate::mix::Feature;
use crate::scenario::await_replicas;
use crate::setup::Setup;
use crate::site::Site;
use crate::{initial_root, journal};

/// The lower ones belong to the run's earlier phases.
const FIRST_SUBNET: u8 = 4;
/// They would fill `system` before a restore does.
const PORTS_OF_SYSTEM: [&str; 3] = ["dns", "gateway", "gossip"];

pub struct Sites {
    next_subnet: u8,
    /// These reach only the clients, the databases and the destination.
    isolated: Arc<Mutex<BTreeSet<u8>>>,
}

impl Sites {
    /// Takes over the network. All faults must have ended.
    pub fn new(first: &Site) -> Sites {
        let sites = Sites { next_subnet: FIRST_SUBNET, isolated: Arc::default() };
        let (local, isolated) = (first.delays(), sites.isolated.clone());
        sim_env::set_network(move |now, from, to| {
            let subnets = [from, to].map(|ip| ip.octets()[2]);
            if subnets[0] == subnets[1] || [from, to].contains(&CONTROLLER_IP) {
                return local(now, from, to);
            }
            subnets.iter().all(|subnet| !lock(&isolated).contains(subnet)).then_some(LINK_DELAY)
        });
        sites
    }

    pub fn set_isolated(&self, site: &Site, is_isolated: bool) {
        let subnet = site.subnet();
        journal::record(None, Kind::Net, format!("the subnet {subnet} is isolated: {is_isolated}"));
        match is_isolated {
            true => lock(&self.isolated).insert(subnet),
            false => lock(&self.isolated).remove(&subnet),
        };
    }

    /// Lays out a cluster on new machines.
    pub fn lay_out(&mut self, setup: Setup) -> anyhow::Result<Site> {
        self.next_subnet += 1;
        Site::in_subnet(setup, self.next_subnet - 1)
    }

    /// Starts an empty cluster with the settings of `like`, on new machines. Beside backups, it begins anew.
    pub fn start(&mut self, like: &Site, members: usize) -> anyhow::Result<Site> {
        let mut setup = empty_setup(like, members);
        setup.mix.features.retain(|feature| *feature != Feature::Zones);
        let mut site = self.lay_out(setup)?;
        launch(&mut site)?;
        begun_anew(site)
    }
}

/// Starts an empty cluster on the machines of a lost one, with new disks. It has the same names and addresses.
/// Beside backups, it waits for their restore.
pub fn start_in_place(lost: &Site, members: usize) -> anyhow::Result<Site> {
    let mut site = Site::in_subnet(empty_setup(lost, members), lost.subnet())?;
    for (new, old) in site.cluster.nodes.iter_mut().zip(&lost.cluster.nodes) {
        // The clients of the restored cluster do not log in.
        let stays = |flag: &&String| **flag != initial_root::flag() && !flag.starts_with("--listen=");
        new.flags = old.flags.iter().filter(stays).cloned().collect();
    }
    if launch(&mut site)? { Ok(site) } else { begun_anew(site) }
}

/// Leads the connections of `from` to the addresses of `old` to the machines of `new`, as a changed name does.
pub fn redirect(from: &Site, old: &Site, new: &Site) {
    for client in from.cluster.all() {
        for (node, target) in old.cluster.nodes.iter().zip((0..new.setup.members).cycle()) {
            sim_env::set_alias(from.machine(client), node.ip, new.machine(target));
        }
    }
}

/// Waits until every member serves, and has its replicas in sync.
pub fn await_members(site: &mut Site) -> anyhow::Result<()> {
    (0..site.setup.members).try_for_each(|node| site.cluster.wait_until_serving(node))?;
    if site.setup.members > 1 { await_replicas(&site.admin()) } else { Ok(()) }
}

fn empty_setup(like: &Site, members: usize) -> Setup {
    let mut setup = Setup { members, ..like.setup.clone() };
    setup.mix.services.retain(|service| !PORTS_OF_SYSTEM.contains(&service.port));
    setup
}

/// Starts the members, and returns whether their directory for backups holds some. They must then wait, even after a crash.
fn launch(site: &mut Site) -> anyhow::Result<bool> {
    let flags = site.cluster.flags(0);
    let directory = flags.iter().find_map(|flag| fs::read_dir(flag.strip_prefix("--backup-to=")?).ok());
    let has_backups = directory.into_iter().flatten().flatten().any(|entry| entry.path().is_dir());
    let members = 0..site.setup.members;
    members.clone().try_for_each(|node| site.revive(node))?;
    if has_backups {
        members.clone().try_for_each(|node| site.cluster.wait_until_undecided(node))?;
        let victim = site.rng.below(members.end as u64) as usize;
        match site.rng.below(2) {
            0 => site.lose_power(victim, Duration::ZERO)?,
            _ => site.end(victim, Signal::KILL)?,
        }
        site.revive(victim)?;
        members.into_iter().try_for_each(|node| site.cluster.wait_until_undecided(node))?;
        journal::note(None, "checked", "the empty cluster waits beside its backups");
    }
    Ok(has_backups)
}

/// The command changes nothing in a cluster that does not wait.
fn begun_anew(mut site: Site) -> anyhow::Result<Site> {
    eventually(|| site.admin().run("begin-anew"))?;
    await_members(&mut site)?;
    Ok(site)
}
