//! The members' processes, machines and data directories, which the steps rearrange.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cluster::process::Control;
use cluster::simulated::Simulator;
use cluster::wait::eventually;
use operator::Machines;
use rustix::process::Signal;
use sim_env::DiskFaults;

use super::ledger::Addresses;
use crate::processes::{self, Launcher};
use crate::scratch::copy_tree;
use crate::site::Site;

/// The last byte of the first new machine's address. The site's own machines are below it.
const FIRST_HOST: u8 = 32;

/// A data directory on a machine.
#[derive(Clone)]
pub struct Place {
    pub ip: Ipv4Addr,
    pub data: PathBuf,
}

/// For which other members `--initial-cluster` has the current address. It has an address of before this phase for the rest.
#[derive(Clone, Copy)]
pub enum Contacts {
    Initial,
    One(usize),
    Current,
}

/// Whether a start has `--moved-to` with its own address.
#[derive(Clone, Copy)]
pub enum Move {
    Confirmed,
    Unconfirmed,
}

/// A process is killed when its handle is dropped.
pub struct Fleet<'a> {
    site: &'a mut Site,
    processes: BTreeMap<usize, Box<dyn Control>>,
    initial_urls: Vec<String>,
    /// Where each machine's disk is mounted.
    disks: BTreeMap<Ipv4Addr, PathBuf>,
    /// The members whose running process has started on an old disk.
    old_disks: BTreeSet<usize>,
    /// Those whose disk is old if a copy has won a race for their place.
    raced: BTreeSet<usize>,
    addresses: Addresses,
    copies: u8,
}

impl<'a> Fleet<'a> {
    /// Restarts the members one after the other, because the site cannot hand their processes over.
    pub fn take_over(site: &'a mut Site, addresses: Addresses) -> anyhow::Result<Fleet<'a>> {
        let members = 0..site.setup.members;
        let initial_urls = members.clone().map(|node| site.cluster.peer_url(node)).collect();
        let disks =
            site.cluster.nodes.iter().map(|node| (node.ip, site.cluster.dir().join(&node.name))).collect();
        let (processes, old_disks, raced) = Default::default();
        let mut fleet =
            Fleet { site, processes, initial_urls, disks, old_disks, raced, addresses, copies: 0 };
        for node in members {
            fleet.site.end(node, Signal::TERM)?;
            fleet.start_as(node, Contacts::Current, Move::Unconfirmed)?;
        }
        Ok(fleet)
    }

    pub fn site(&self) -> &Site {
        self.site
    }

    pub fn len(&self) -> usize {
        self.site.setup.members
    }

    pub fn all(&self) -> Range<usize> {
        0..self.len()
    }

    pub fn name(&self, node: usize) -> String {
        self.site.cluster.name(node).to_owned()
    }

    pub fn place(&self, node: usize) -> Place {
        let node = &self.site.cluster.nodes[node];
        Place { ip: node.ip, data: node.data_dir.clone() }
    }

    pub fn old_disks(&self) -> impl Iterator<Item = usize> {
        self.old_disks.iter().copied()
    }

    pub fn start(&mut self, node: usize, contacts: Contacts) -> anyhow::Result<()> {
        self.start_as(node, contacts, Move::Confirmed)
    }

    pub fn start_as(&mut self, node: usize, contacts: Contacts, how: Move) -> anyhow::Result<()> {
        let process = self.launch(node, contacts, how)?;
        self.processes.insert(node, process);
        self.old_disks.remove(&node);
        self.raced.remove(&node);
        self.addresses.set(node, self.site.cluster.nodes[node].address("default"));
        Ok(())
    }

    pub fn start_on_old_disk(&mut self, node: usize) -> anyhow::Result<()> {
        self.start(node, Contacts::Current)?;
        self.old_disks.insert(node);
        Ok(())
    }

    pub fn start_after_race(&mut self, node: usize) -> anyhow::Result<()> {
        self.start(node, Contacts::Current)?;
        self.raced.insert(node);
        Ok(())
    }

    pub fn has_raced(&self, node: usize) -> bool {
        self.raced.contains(&node)
    }

    /// Starts one process of a copy of the cluster, which is told all its `places`. Also returns where it serves clients.
    pub fn start_among_copies(
        &mut self,
        node: usize,
        places: &[Place],
    ) -> anyhow::Result<(Box<dyn Control>, SocketAddr)> {
        let own = Vec::from_iter(self.all().map(|node| self.place(node)));
        self.all().for_each(|node| self.set_place(node, places[node].clone()));
        let process = self.launch(node, Contacts::Current, Move::Confirmed);
        let address = self.site.cluster.nodes[node].address("default");
        self.all().for_each(|node| self.set_place(node, own[node].clone()));
        Ok((process?, address))
    }

    /// Starts a second process of a member, which advertises the address of `place`.
    pub fn start_copy(&mut self, node: usize, place: &Place, how: Move) -> anyhow::Result<Box<dyn Control>> {
        let own = self.place(node);
        self.set_place(node, place.clone());
        let process = self.launch(node, Contacts::Current, how);
        self.set_place(node, own);
        process
    }

    pub fn stop(&mut self, node: usize, signal: Signal) -> anyhow::Result<()> {
        let mut process = self.take(node)?;
        process.signal(signal)?;
        eventually(|| {
            sleep(Duration::from_millis(50));
            process.exit_status()?.map(drop).context("the member does not stop")
        })
    }

    pub fn lose_power(&mut self, node: usize) -> anyhow::Result<()> {
        let _process = self.take(node)?;
        self.site.machine(node).lose_power();
        Ok(())
    }

    /// Pauses a member's process, which is no longer the member's from here on.
    pub fn freeze(&mut self, node: usize) -> anyhow::Result<Box<dyn Control>> {
        let process = self.take(node)?;
        process.signal(Signal::STOP)?;
        Ok(process)
    }

    /// Copies the data directory of a running member, at one moment.
    pub fn snapshot(&mut self, node: usize) -> anyhow::Result<PathBuf> {
        let name = self.next_name();
        let (process, snapshot) = (self.freeze(node)?, self.site.cluster.dir().join(name));
        copy_tree(&self.place(node).data, &snapshot)?;
        process.signal(Signal::CONT)?;
        self.processes.insert(node, process);
        Ok(snapshot)
    }

    /// The member's next start is on this machine, with a copy of `data`.
    pub fn copy_to(&mut self, node: usize, ip: Ipv4Addr, data: &Path) -> anyhow::Result<()> {
        let place = self.copy(ip, data)?;
        self.set_place(node, place);
        Ok(())
    }

    pub fn move_to_new_machine(&mut self, node: usize, data: &Path) -> anyhow::Result<()> {
        let place = self.copy_to_new_machine(data)?;
        self.set_place(node, place);
        Ok(())
    }

    pub fn copy_to_new_machine(&mut self, data: &Path) -> anyhow::Result<Place> {
        let ip = Ipv4Addr::new(10, 0, self.site.subnet(), FIRST_HOST + self.copies);
        let disk = self.site.cluster.dir().join(format!("machine-{}", self.copies));
        fs::create_dir(&disk)?;
        let machine = processes::machine(ip);
        machine.mount(&disk);
        machine.set_disk_faults(DiskFaults { slow: self.site.setup.sync_time, ..DiskFaults::default() });
        self.disks.insert(ip, disk);
        self.copy(ip, data)
    }

    pub fn check_exits(&mut self) -> anyhow::Result<()> {
        for (node, process) in &mut self.processes {
            if let Some(status) = process.exit_status()? {
                bail!("{} ended with {status}", self.site.cluster.name(*node));
            }
        }
        Ok(())
    }

    fn copy(&mut self, ip: Ipv4Addr, data: &Path) -> anyhow::Result<Place> {
        let name = self.next_name();
        let place = Place { ip, data: self.disks[&ip].join(name) };
        copy_tree(data, &place.data)?;
        processes::machine(ip).sync_disk();
        Ok(place)
    }

    fn launch(&self, node: usize, contacts: Contacts, how: Move) -> anyhow::Result<Box<dyn Control>> {
        let cluster = &self.site.cluster;
        let is_known = |other: usize| match contacts {
            Contacts::Initial => other == node,
            Contacts::One(known) => other == node || other == known,
            Contacts::Current => true,
        };
        let known =
            Vec::from_iter(self.all().filter(|other| is_known(*other)).map(|other| cluster.peer_url(other)));
        let entry = |other: usize| {
            let url =
                if is_known(other) { cluster.peer_url(other) } else { self.initial_urls[other].clone() };
            // After a swap, an outdated entry may repeat a current one, which the flag does not allow.
            (is_known(other) || !known.contains(&url)).then(|| format!("{}={url}", cluster.name(other)))
        };
        let mut flags = cluster.flags(node);
        let list =
            flags.iter().position(|flag| flag == "--initial-cluster").context("no --initial-cluster")? + 1;
        flags[list] = Vec::from_iter(self.all().filter_map(entry)).join(",");
        if let Move::Confirmed = how {
            flags.push(format!("--moved-to={}", cluster.peer_url(node)));
        }
        Launcher.start(&cluster.nodes[node], flags)
    }

    fn take(&mut self, node: usize) -> anyhow::Result<Box<dyn Control>> {
        let mut process = self.processes.remove(&node).context("the member does not run")?;
        let status = process.exit_status()?;
        ensure!(status.is_none(), "{} ended with {status:?}", self.name(node));
        Ok(process)
    }

    fn set_place(&mut self, node: usize, Place { ip, data }: Place) {
        let node = &mut self.site.cluster.nodes[node];
        (node.ip, node.peer_host, node.data_dir) = (ip, ip.to_string(), data);
    }

    fn next_name(&mut self) -> String {
        self.copies += 1;
        format!("copy-{}", self.copies)
    }
}
