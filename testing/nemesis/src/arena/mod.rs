//! Everything that exists because of a run, and has to be gone after it: namespaces, processes, disks.
//!
//! Dropping the arena removes all of it, also when a run ends early. What a run left behind that was killed
//! itself is removed when the next arena is built; two at a time are refused.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::tools::{Althing, run};
use cluster::tracer::Tracer;
use rustix::fs::FlockOperation;
use rustix::process::Signal;
use tokio::runtime::Handle;

mod disks;
mod launch;
mod machines;
mod needs;
mod net;
mod tally;

pub use disks::{Disk, DiskKind, SmallDisk};
pub use launch::{CLIENT_PORT, Clock, archive};
pub use needs::Needs;
pub use net::{Cut, address, face};
pub use operator::{Change, Step};
pub use tally::Tally;

use cluster::{Client, Cluster};
use launch::Launch;
use net::Net;

use crate::relay::{Addresses, Relay, Tamper};

/// Sizes of clusters that a run can have.
pub const NODES_MAX: usize = 7;

/// How long a node may take to start serving while nothing is wrong with the others.
const START_LIMIT: Duration = Duration::from_secs(30);

/// How long a node may take to end after SIGTERM.
const END_LIMIT: Duration = Duration::from_secs(15);

const LOCK: &str = "/run/althing-nemesis.lock";

/// The place of a run.
pub struct Arena {
    /// The nodes, by their place in the ring.
    pub cluster: Cluster,
    /// What their data directories are on.
    pub disks: Vec<Disk>,
    /// How many of the nodes founded the cluster; clients know these. Whoever is beyond comes and goes.
    pub founders: usize,
    /// What was done to files, and what came of it.
    pub tally: Tally,
    /// Whether the members run every service.
    pub has_services: bool,
    /// The nodes whose disks a fault has damaged since they became members.
    pub damaged: BTreeSet<usize>,
    /// The program that the cluster is upgraded from.
    release: Option<PathBuf>,
    launches: Vec<Launch>,
    /// Changes of members that are under way.
    changes: Vec<Change>,
    runtime: Handle,
    /// strace, where it is attached.
    tracers: Vec<Option<Tracer>>,
    relay: Option<Relay>,
    net: Net,
    /// Held while the arena exists; dropped last.
    _lock: File,
}

/// What an arena is built for.
pub struct Building<'a> {
    /// What is tested.
    pub althing: &'a Althing,
    /// The program that the initial members start with instead.
    pub upgrade_from: Option<&'a Path>,
    /// How many nodes.
    pub nodes: usize,
    /// Where data and logs go.
    pub directory: &'a Path,
    /// What it must be able to do.
    pub needs: Needs,
    /// What the relay runs on.
    pub runtime: &'a Handle,
    /// Seed of what the relay and the disks throw dice for.
    pub seed: u64,
    /// How many of the nodes lie, the last ones.
    pub liars: usize,
}

impl Arena {
    /// Builds the place and starts every node.
    ///
    /// # Errors
    /// Something is missing that cannot be installed, another run goes on, or a node does not start.
    pub fn build(building: &Building<'_>) -> anyhow::Result<Arena> {
        ensure!(
            rustix::process::geteuid().is_root(),
            "namespaces and filters are made by root only: run this as root"
        );
        let lock = File::create(LOCK).with_context(|| format!("cannot open {LOCK}"))?;
        rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive)
            .with_context(|| format!("another run goes on, and holds {LOCK}"))?;
        building.needs.install()?;
        net::sweep();
        disks::sweep();
        disks::prepare_mounts()?;
        let Building { nodes: count, directory, needs, seed, .. } = *building;
        let founders = count;
        let count = founders + usize::from(needs.spare);
        let net = Net::build(count, needs.relay)?;
        let mut arena = Arena {
            cluster: launch::plan(building, count)?,
            launches: (0..count).map(|node| Launch::new(node, building)).collect::<anyhow::Result<_>>()?,
            disks: Vec::new(),
            founders,
            has_services: needs.services,
            damaged: BTreeSet::new(),
            release: building.upgrade_from.map(Path::to_owned),
            tally: Tally::default(),
            changes: Vec::new(),
            runtime: building.runtime.clone(),
            tracers: (0..count).map(|_| None).collect(),
            relay: None,
            net,
            _lock: lock,
        };
        for node in 0..count {
            arena.disks.push(Disk::prepare(needs.disks, node, directory, seed)?);
            arena.cluster.nodes[node].data_dir = arena.disks[node].data();
        }
        if needs.relay {
            let secret = |node: usize| (node, arena.cluster.nodes[node].data_dir.join("member/key"));
            let liars = (founders - building.liars..founders).map(secret).collect();
            arena.relay = Some(Relay::start(building.runtime, count, ADDRESSES, liars, seed)?);
        }
        for node in 0..building.nodes {
            arena.revive(node)?;
        }
        for node in 0..building.nodes {
            arena.wait_until_serving(node)?;
        }
        Ok(arena)
    }

    /// Sends a signal to node `node` if it runs.
    ///
    /// # Errors
    /// The system refuses.
    pub fn signal(&mut self, node: usize, signal: Signal) -> anyhow::Result<()> {
        self.cluster.pid(node).map_or(Ok(()), |_| self.cluster.signal(node, signal))
    }

    /// Sends a signal that ends node `node`, and waits for its end.
    ///
    /// # Errors
    /// It does not end.
    pub fn end(&mut self, node: usize, signal: Signal) -> anyhow::Result<()> {
        if self.cluster.pid(node).is_none() {
            return Ok(());
        }
        // It may be standing still.
        [signal, Signal::CONT].into_iter().try_for_each(|signal| self.cluster.signal(node, signal))?;
        let ended = self.cluster.wait_until_ended_within(END_LIMIT, node);
        if ended.is_err() {
            self.cluster.kill(&[node])?;
        }
        ended.map(drop).with_context(|| format!("after {signal:?}"))
    }

    /// Starts node `node` if it does not run.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn revive(&mut self, node: usize) -> anyhow::Result<()> {
        if self.cluster.pid(node).is_some() || self.launches[node].is_out {
            return Ok(());
        }
        self.cluster.nodes[node].launcher = self.launches[node].launcher();
        self.cluster.set_binary(&self.launches[node].binary);
        self.cluster.spawn(node)
    }

    /// Sets the clocks of node `node`.
    ///
    /// # Errors
    /// They cannot be set.
    pub fn set_clock(&mut self, node: usize, clock: Clock) -> anyhow::Result<()> {
        self.launches[node].set_clock(clock)
    }

    /// How node `node` has ended without having been told to; reported once.
    fn ended_by_itself(&mut self, node: usize) -> Option<ExitStatus> {
        self.cluster.exit_status(node).ok()??;
        self.cluster.wait_until_ended(node).ok()
    }

    /// Waits until node `node` says that it is healthy.
    ///
    /// # Errors
    /// It ends, or takes too long.
    pub fn wait_until_serving(&mut self, node: usize) -> anyhow::Result<()> {
        let served = self.cluster.wait_until_serving_within(START_LIMIT, node);
        // The error reports an end, so `ended_by_themselves` must not.
        served.inspect_err(|_| _ = self.ended_by_itself(node))
    }

    /// Nodes whose process has ended without having been told to, each reported once.
    pub fn ended_by_themselves(&mut self) -> Vec<(usize, ExitStatus)> {
        self.cluster.all().into_iter().filter_map(|node| Some((node, self.ended_by_itself(node)?))).collect()
    }

    /// Loses these packets from now on, and no others.
    ///
    /// # Errors
    /// The filters cannot be set.
    pub fn cut(&self, cuts: &[Cut]) -> anyhow::Result<()> {
        self.net.cut(cuts)
    }

    /// Tampers with what these nodes send to peers and are sent by them, and with nothing else.
    ///
    /// # Errors
    /// The arena was built without a relay.
    pub fn tamper(&self, victims: &[usize], tamper: Tamper) -> anyhow::Result<()> {
        let relay = self.relay.as_ref().context("the arena was built without a relay")?;
        relay.tamper(victims, tamper);
        Ok(())
    }

    /// How often members lied, if any were to.
    pub fn lies(&self) -> u64 {
        self.relay.as_ref().map_or(0, Relay::lies)
    }

    /// Injects into system calls of these nodes, as strace's `--inject` spells it, from now on.
    ///
    /// # Errors
    /// strace cannot be started.
    pub fn trace(&mut self, victims: &[usize], inject: &str) -> anyhow::Result<()> {
        for &node in victims {
            if let Some(pid) = self.cluster.nodes[node].pid() {
                self.tracers[node] = Some(Tracer::attach(pid, inject)?);
            }
        }
        Ok(())
    }

    /// Injects nothing into these nodes any more.
    pub fn untrace(&mut self, victims: &[usize]) {
        victims.iter().for_each(|&node| self.tracers[node] = None);
    }

    /// Where clients reach the nodes.
    pub fn endpoints(&self) -> Vec<String> {
        (0..self.founders).map(|node| format!("http://{}:{}", address(node), CLIENT_PORT)).collect()
    }

    /// The `althing` commands, at these endpoints.
    pub fn admin(&self) -> Client {
        let timeouts =
            [("ETCDCTL_DIAL_TIMEOUT", "3s".to_owned()), ("ETCDCTL_COMMAND_TIMEOUT", "10s".to_owned())];
        Client::new(self.cluster.program().to_owned(), self.endpoints().join(",")).with(timeouts)
    }

    /// Begins to change who is a member: [`tend`](Arena::tend) goes on with it.
    pub fn begin(&mut self, change: Change) {
        self.changes.push(change);
    }

    /// Lets changes that strike `node` go on to their end.
    pub fn release(&mut self, node: usize) {
        self.changes.iter_mut().filter(|change| change.node() == node).for_each(Change::release);
    }

    /// Whether a change of `node` is under way, so that its process may end; of any node if there is none.
    pub fn is_changing(&self, node: Option<usize>) -> bool {
        self.changes.iter().any(|change| node.is_none_or(|node| change.may_end(node)))
    }

    /// Whether `node` is started with damaged files, so that its process may end.
    pub fn is_mending(&self, node: usize) -> bool {
        self.changes.iter().any(|change| change.node() == node && change.is_mending())
    }

    /// Goes on with all changes as far as they can without waiting.
    ///
    /// # Errors
    /// A process or a directory cannot be handled.
    pub fn tend(&mut self) -> anyhow::Result<()> {
        let mut changes = std::mem::take(&mut self.changes);
        let gone_on = changes.iter_mut().try_for_each(|change| change.go_on(self));
        changes.retain(|change| !change.is_done());
        self.changes.append(&mut changes);
        gone_on
    }

    /// What the changes that are under way wait for.
    pub fn waits_for(&self) -> Vec<String> {
        self.changes.iter().map(ToString::to_string).collect()
    }

    /// The number of the node that is no founder.
    ///
    /// # Errors
    /// The arena was built without.
    pub fn spare(&self) -> anyhow::Result<usize> {
        ensure!(self.cluster.nodes.len() > self.founders, "the arena was built without a spare node");
        Ok(self.founders)
    }

    /// Empties a data directory.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn empty(&self, node: usize) -> anyhow::Result<()> {
        let data = &self.cluster.nodes[node].data_dir;
        if data.exists() {
            run(Command::new("find").arg(data).args(["-mindepth", "1", "-delete"]))?;
        }
        // Or a loss of power could bring back what belongs to a member that was removed.
        match self.disks[node].faulty() {
            Ok(disk) => disk.settle(),
            Err(_) => Ok(()),
        }
    }
}

const ADDRESSES: Addresses = Addresses { node: address, face, port: launch::PEER_PORT };

impl Drop for Arena {
    fn drop(&mut self) {
        self.changes.clear();
        self.tracers.clear();
        self.disks.iter().flat_map(Disk::faulty).for_each(|disk| disk.misbehave(Default::default()));
        for node in self.cluster.all() {
            // It may have ended already.
            drop(self.end(node, Signal::KILL));
        }
        self.disks.clear();
        disks::sweep();
    }
}

/// Empties a directory, or creates it.
///
/// # Errors
/// The file system refuses.
pub fn fresh_directory(path: &Path) -> anyhow::Result<PathBuf> {
    if path.exists() {
        fs::remove_dir_all(path).with_context(|| format!("cannot empty {}", path.display()))?;
    }
    fs::create_dir_all(path).with_context(|| format!("cannot create {}", path.display()))?;
    Ok(path.canonicalize()?)
}
