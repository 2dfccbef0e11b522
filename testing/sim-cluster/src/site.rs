//! The simulated machines of a cluster, with a supervisor that restarts members and timers that end faults.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use cluster::tools::Althing;
use cluster::{Client, Cluster};
use operator::{Change, Machines, Step};
use rustix::process::Signal;
use sim_env::{DiskFaults, Machine};
use sim_kernel::network::{Network, NetworkProfile};
use sim_kernel::random::{self, Purpose};
use tokio::runtime::{Handle, Runtime};
use types::sync::lock;
use types::{NodeId, Rng, Time};
use workloads::applications::Holders;
use workloads::applications::incidents::{self, Incident};

use crate::child::Failure;
use crate::journal;
use crate::mix::Feature;
use crate::outages;
use crate::processes;
use crate::setup::Setup;

pub const PORTS: (u16, u16) = (2379, 2380);
const TICK: Duration = Duration::from_millis(100);
/// Between an exit that a fault explains and the next start.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// About how long after SIGTERM a member has sent its clients away.
const STOP_TIME: Duration = Duration::from_millis(600);

/// What a nearly full disk has left.
const LITTLE_ROOM_BYTES: u64 = 64 << 20;

type Timer = Box<dyn FnOnce(&mut Site) -> anyhow::Result<()>>;

/// The initial members, and one spare machine after them.
pub struct Site {
    pub setup: Setup,
    pub cluster: Cluster,
    pub network: Arc<Mutex<Network>>,
    pub rng: Rng,
    /// The member whose files have been damaged.
    pub damaged: Option<usize>,
    /// The member whose clone has run. If that took its place, its own disk is old.
    pub cloned: Option<usize>,
    /// Whether a member is to go on losing power.
    pub is_flapping: bool,
    states: Vec<State>,
    timers: BTreeMap<(Duration, u64), Timer>,
    last_key: u64,
    /// Each with the time at which its `Hold` ends.
    changes: BTreeMap<Lane, (Change, Duration)>,
    tasks: Vec<(&'static str, JoinHandle<()>)>,
    runtime: Runtime,
}

/// The operator makes one change of each kind at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    Members,
    Leader,
    Shards,
    Backup,
    Settings,
}

/// One fault of a disk. Several may overlap.
#[derive(Clone, Copy)]
pub enum DiskTrouble {
    Slow(Duration),
    SyncFails,
    WriteFails,
    Full,
    /// It has less than its reserve.
    NearlyFull,
    Hangs,
}

#[derive(Default)]
struct State {
    is_member: bool,
    down_until: Duration,
    /// Its process has had SIGTERM.
    is_stopping: bool,
    /// Its process has met a failing disk, and so may exit with an error.
    may_fail: bool,
    disk: BTreeMap<u64, DiskTrouble>,
    /// How long a sync that begins now takes.
    sync_time: Duration,
    /// By then, the syncs that began before the last change of `sync_time` have ended.
    earlier_syncs_end: Duration,
    clock_offset_ms: i64,
}

/// Gives each member a machine at `10.0.SUBNET.x`, and a disk.
pub fn place(cluster: &mut Cluster, subnet: u8) -> anyhow::Result<()> {
    let dir = cluster.dir().to_owned();
    for (node, host) in cluster.nodes.iter_mut().zip(1..) {
        let disk = dir.join(&node.name);
        node.ip = Ipv4Addr::new(10, 0, subnet, host);
        (node.peer_host, node.data_dir) = (node.ip.to_string(), disk.join("data"));
        fs::create_dir(&disk)?;
        processes::machine(node.ip).mount(&disk);
    }
    Ok(())
}

impl Site {
    /// Lays the cluster out on a reliable network, without starting it.
    pub fn new(setup: Setup) -> anyhow::Result<Site> {
        let site = Site::in_subnet(setup, 0)?;
        sim_env::set_network(site.delays());
        Ok(site)
    }

    /// What the site's network does to a packet from or to one of its machines.
    pub fn delays(&self) -> impl Fn(Duration, Ipv4Addr, Ipv4Addr) -> Option<Duration> + Send + use<> {
        let network = self.network.clone();
        move |now, from, to| {
            let (now, [from, to]) = (
                Time(0) + now,
                [from, to].map(|ip| NodeId(journal::node_at(ip).map_or(0, |node| node.0 & 0xf))),
            );
            lock(&network).send(now, (from, to)).arrives.map(|arrives| arrives.since(now))
        }
    }

    /// Like [`Site::new`], but the caller gives [`Site::delays`] to the simulation.
    pub fn in_subnet(setup: Setup, subnet: u8) -> anyhow::Result<Site> {
        let althing = Althing { binary: "althing".into(), consensus: setup.protocol };
        let mut ports: Vec<_> =
            setup.mix.services.iter().map(|it| it.port).filter(|port| !port.is_empty()).collect();
        ports.extend(setup.has_gossip().then_some("gossip"));
        ports.extend(setup.has(Feature::Narrow).then_some(crate::narrow::KEYSPACE));
        ports.extend(setup.lasting().iter().flat_map(|_| crate::lasting::KEYSPACES));
        let mut cluster = Cluster::plan_at(&althing, &vec![PORTS; setup.members])?
            .with_flags(&setup.flags)
            .with_ports(&ports)?;
        if !setup.has(Feature::Authentication) {
            cluster.open_ports(&setup.redis_ports());
        }
        cluster.plan_joiner(PORTS)?;
        if setup.has(Feature::Zones) {
            // No zone has half of the initial members, which doctor would report.
            cluster = cluster.with_zones(&["a", "b", "c", "d", "a", "b", "c", "d"]);
        }
        for (index, node) in cluster.nodes.iter_mut().enumerate() {
            node.flags.extend(setup.flags_of(index));
            node.flags.extend(
                setup.has_port(Holders::NODE_PORT).then(|| crate::consul_nodes::name_flag(&node.name)),
            );
        }
        place(&mut cluster, subnet)?;
        if setup.has_service(crate::outside::SERVICE) {
            cluster.nodes.iter_mut().for_each(|node| node.peer_host = sim_env::host_name(node.ip));
        }
        let network = Arc::new(Mutex::new(Network::new(setup.seed, NetworkProfile::RELIABLE)));
        Ok(Site {
            states: (0..=setup.members)
                .map(|node| State { is_member: node < setup.members, ..State::default() })
                .collect(),
            rng: random::rng(setup.seed, Purpose::Operator, [0; 3]),

            damaged: None,
            cloned: None,
            is_flapping: false,
            timers: BTreeMap::new(),
            last_key: 0,
            changes: BTreeMap::new(),
            tasks: Vec::new(),
            runtime: tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?,
            setup,
            cluster,
            network,
        })
    }

    /// The third byte of its machines' addresses.
    pub fn subnet(&self) -> u8 {
        self.cluster.nodes[0].ip.octets()[2]
    }

    pub fn machine(&self, node: usize) -> Machine {
        processes::machine(self.cluster.nodes[node].ip)
    }

    /// A number that no other fault or timer has.
    pub fn next_key(&mut self) -> u64 {
        self.last_key += 1;
        self.last_key
    }

    /// Sets a timer.
    pub fn after(&mut self, delay: Duration, act: impl FnOnce(&mut Site) + 'static) {
        self.try_after(delay, |site| {
            act(site);
            Ok(())
        });
    }

    /// Sets a timer that can fail.
    pub fn try_after(
        &mut self,
        delay: Duration,
        act: impl FnOnce(&mut Site) -> anyhow::Result<()> + 'static,
    ) {
        let key = self.next_key();
        self.timers.insert((sim_env::now() + delay, key), Box::new(act));
    }

    pub fn has_timers(&self) -> bool {
        !self.timers.is_empty()
    }

    /// Runs blocking work beside the faults. Its error fails `check`, and it must end once the faults have.
    pub fn background(
        &mut self,
        check: &'static str,
        work: impl FnOnce() -> anyhow::Result<()> + Send + 'static,
    ) {
        let task = move || work().unwrap_or_else(|error| journal::fail(Failure::new(check, error)));
        self.tasks.push((check, std::thread::spawn(task)));
    }

    pub fn is_free(&self, lane: Lane) -> bool {
        !self.changes.contains_key(&lane)
    }

    /// Begins a change whose `Hold` ends after `lasts`, unless its lane is busy.
    pub fn change(
        &mut self,
        lane: Lane,
        node: usize,
        lasts: Duration,
        steps: &[&[Step]],
    ) -> anyhow::Result<()> {
        match self.changes.get(&lane) {
            Some((other, _)) => journal::note(None, "skipped", format!("the operator is busy with {other}")),
            None => {
                _ = self.changes.insert(lane, (Change::new(node, &steps.concat()), sim_env::now() + lasts))
            }
        }
        self.continue_changes()
    }

    /// Signals a member, if it runs.
    pub fn signal(&self, node: usize, signal: Signal) -> anyhow::Result<()> {
        self.cluster.pid(node).map_or(Ok(()), |_| self.cluster.signal(node, signal))
    }

    /// Sends SIGTERM. The member starts again once it has ended and `lasts` has passed.
    pub fn stop(&mut self, node: usize, lasts: Duration) -> anyhow::Result<()> {
        let is_alone = (0..self.setup.members).all(|other| !self.is_restarting(other));
        match is_alone {
            true => incidents::note(Incident::PlannedStop, STOP_TIME),
            false => incidents::note(Incident::Disturbance("a stop while another member is down"), lasts),
        }
        self.keep_down(node, lasts);
        self.states[node].is_stopping = true;
        self.signal(node, Signal::TERM)
    }

    /// Cuts a member's power for this long.
    pub fn lose_power(&mut self, node: usize, lasts: Duration) -> anyhow::Result<()> {
        self.machine(node).lose_power();
        incidents::note(Incident::Silence(node), lasts);
        self.keep_down(node, lasts);
        self.end(node, Signal::KILL)
    }

    /// Delays a member's next start.
    pub fn keep_down(&mut self, node: usize, lasts: Duration) {
        self.states[node].down_until = self.states[node].down_until.max(sim_env::now() + lasts);
    }

    /// Lets a member that is kept down start with the next step.
    pub fn release(&mut self, node: usize) {
        self.states[node].down_until = Duration::ZERO;
    }

    pub fn trouble_disk(&mut self, node: usize, trouble: DiskTrouble, lasts: Duration) {
        let key = self.next_key();
        self.states[node].disk.insert(key, trouble);
        self.update_disk(node);
        self.after(lasts, move |site| {
            site.states[node].disk.remove(&key);
            site.update_disk(node);
        });
    }

    pub fn end_disk_troubles(&mut self, node: usize) {
        self.states[node].disk.clear();
        self.update_disk(node);
    }

    /// A sync that has begun on a slow disk stays slow after that fault has ended.
    pub fn await_slow_syncs(&self) {
        let end = self.states.iter().map(|state| state.earlier_syncs_end).max().unwrap_or_default();
        std::thread::sleep(end.saturating_sub(sim_env::now()));
    }

    pub fn shift_clock(&mut self, node: usize, step_ms: i64) {
        self.states[node].clock_offset_ms += step_ms;
        self.machine(node).shift_wall_clock(step_ms.saturating_mul(1_000_000));
    }

    /// Sets how the network behaves between faults, and ends those.
    pub fn set_network(&self, profile: NetworkProfile) {
        *lock(&self.network) = Network::new(self.setup.seed, profile);
    }

    /// Ends what no timer ends.
    pub fn heal(&mut self) {
        self.set_network(NetworkProfile::RELIABLE);
        for node in self.cluster.all() {
            self.shift_clock(node, -self.states[node].clock_offset_ms);
        }
    }

    /// Whether a member is stopping or down.
    pub fn is_restarting(&self, node: usize) -> bool {
        self.states[node].is_stopping || self.cluster.pid(node).is_none()
    }

    /// The changes, tasks and restarts that are not done.
    pub fn unfinished(&self) -> Vec<String> {
        let changes = self.changes.values().map(|(change, _)| change.to_string());
        let tasks =
            self.tasks.iter().filter(|(_, task)| !task.is_finished()).map(|(name, _)| (*name).to_owned());
        let restarts = (0..self.setup.members)
            .filter(|node| self.is_restarting(*node))
            .map(|node| format!("the restart of {}", self.cluster.name(node)));
        changes.chain(tasks).chain(restarts).collect()
    }

    /// Sleeps until something may be due, and does it.
    pub fn step(&mut self) -> anyhow::Result<()> {
        let next = self.timers.keys().next().map(|(at, _)| at.saturating_sub(sim_env::now()));
        std::thread::sleep(next.map_or(TICK, |next| next.min(TICK)));
        self.check_exits()?;
        while let Some(timer) = self.timers.first_entry().filter(|timer| timer.key().0 <= sim_env::now()) {
            timer.remove()(self)?;
        }
        if !self.is_free(Lane::Members) {
            incidents::note(Incident::Disturbance("a change of members"), TICK);
        }
        if self.states.iter().any(|state| state.clock_offset_ms != 0) {
            incidents::note(Incident::WrongClock, TICK);
        }
        if self.setup.has_short_logs() {
            for at in journal::take_installations() {
                incidents::note_past(Incident::SkippedEntries, sim_env::now() - at);
            }
        }
        self.continue_changes()?;
        self.cluster.all().into_iter().try_for_each(|node| self.revive(node))
    }

    /// Fails the run if a member has ended for no reason.
    pub fn check_exits(&mut self) -> anyhow::Result<()> {
        for node in self.cluster.all() {
            let Some(status) = self.cluster.exit_status(node)? else { continue };
            self.cluster.wait_until_ended(node)?;
            let State { is_stopping, may_fail, .. } = self.states[node];
            let is_changed = self.changes.values().any(|(change, _)| change.may_end(node));
            let is_expected = match status.code() {
                Some(0) | None => is_stopping,
                Some(1) => may_fail || is_changed,
                Some(_) => is_changed,
            };
            if !is_expected {
                let detail = format!(
                    "{} ended with {status}: {}",
                    self.cluster.name(node),
                    self.cluster.log_tail(node)
                );
                journal::fail(Failure::new("no unexpected exit", detail));
            }
            if !status.success() {
                self.keep_down(node, RESTART_DELAY);
            }
        }
        Ok(())
    }

    fn continue_changes(&mut self) -> anyhow::Result<()> {
        for (lane, (mut change, held_until)) in std::mem::take(&mut self.changes) {
            if sim_env::now() >= held_until {
                change.release();
            }
            change.go_on(self)?;
            if change.is_removing() {
                outages::note_removal(self.cluster.nodes[change.node()].ip);
            }
            if !change.is_done() {
                self.changes.insert(lane, (change, held_until));
            }
        }
        Ok(())
    }

    fn update_disk(&mut self, node: usize) {
        let mut faults = DiskFaults { slow: self.setup.sync_time, ..DiskFaults::default() };
        for trouble in self.states[node].disk.values() {
            match trouble {
                DiskTrouble::Slow(extra) => faults.slow += *extra,
                DiskTrouble::SyncFails => faults.sync_fails = true,
                DiskTrouble::WriteFails => faults.write_fails = true,
                DiskTrouble::Full => faults.room = Some(0),
                DiskTrouble::NearlyFull => faults.room = faults.room.or(Some(LITTLE_ROOM_BYTES)),
                DiskTrouble::Hangs => faults.hangs = true,
            }
        }
        let state = &mut self.states[node];
        state.may_fail |= faults.sync_fails || faults.write_fails || faults.room.is_some();
        state.earlier_syncs_end = state.earlier_syncs_end.max(sim_env::now() + state.sync_time);
        state.sync_time = faults.slow;
        self.machine(node).set_disk_faults(faults);
    }
}

impl Machines for Site {
    fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    fn admin(&self) -> Client {
        let urls: Vec<_> = (0..self.setup.members).map(|node| self.cluster.url("default", node)).collect();
        Client::new(self.cluster.program().to_owned(), urls.join(","))
    }

    fn token(&self) -> Option<String> {
        workloads::net::token()
    }

    fn runtime(&self) -> &Handle {
        self.runtime.handle()
    }

    fn end(&mut self, node: usize, signal: Signal) -> anyhow::Result<()> {
        self.cluster.pid(node).map_or(Ok(()), |_| self.cluster.stop(node, signal).map(drop))
    }

    fn revive(&mut self, node: usize) -> anyhow::Result<()> {
        let state = &mut self.states[node];
        if !state.is_member || state.down_until > sim_env::now() || self.cluster.pid(node).is_some() {
            return Ok(());
        }
        (state.is_stopping, state.may_fail) = (false, false);
        self.update_disk(node);
        self.cluster.spawn(node)
    }

    fn set_member(&mut self, node: usize, is_member: bool) {
        self.states[node].is_member = is_member;
        self.cluster.nodes[node].joins = true;
    }

    fn empty(&self, node: usize) -> anyhow::Result<()> {
        let data = &self.cluster.nodes[node].data_dir;
        if data.exists() {
            fs::remove_dir_all(data)?;
        }
        self.machine(node).sync_disk();
        Ok(())
    }

    fn record_repair(&mut self, node: usize, has_recovered: bool) {
        let outcome = if has_recovered { "it has recovered" } else { "it is replaced" };
        journal::note(journal::node_at(self.cluster.nodes[node].ip), "repair", outcome);
    }
}
