//! Measures this member's replicas every second, exchanges the results with the others, and turns them into the planner's signals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use keyspace_catalog::{Catalog, Fault, GroupId, Memory, Replica, ReplicaFault, SYSTEM, ShardLoad, Signals};
use node::{Notice, Outage};
use sim_hooks::planted;
use types::sync::lock;
use types::{NodeId, Wire};

use crate::census::{Census, FaultReport, Fitness, INTERVAL, ReplicaLoad, Vitals};
use crate::cluster::Keyspaces;
use crate::disk_probe::DiskFault;
use crate::downtime::Downtime;
use crate::group::RunningGroup;

/// The channel of group 0's notices that carries the reports.
const CHANNEL: u8 = 2;

/// The channel of the probes that show whether a link carries large packets.
const PROBE_CHANNEL: u8 = 3;

/// A probe fills the largest packets in use, which are jumbo frames.
const PROBE: [u8; 9216] = [0; 9216];

/// A longer time between two measurements means that the whole process was paused, which is not held against a replica.
const ELAPSED_MAX: Duration = Duration::from_secs(3);

/// How long each of this member's replicas has been bad.
#[derive(Default)]
struct Faults(BTreeMap<(GroupId, Replica), Downtime>);

impl Keyspaces {
    /// The size and the request rate of each group, as its replicas have last reported them.
    pub fn shard_loads(&self) -> BTreeMap<GroupId, ShardLoad> {
        self.census().loads(Instant::now())
    }

    /// The members whose small packets reach this one, and whose large ones do not.
    pub fn members_losing_large_packets(&self) -> Vec<NodeId> {
        self.census().missed_probes(Instant::now())
    }

    /// What the planner is told, given the `live` members. The rings count as filled until somebody has asked.
    pub(crate) fn signals(&self, catalog: &Catalog, live: &BTreeSet<NodeId>) -> Signals {
        let (followers, now) = (self.lower_priorities(), Instant::now());
        let held = self.held_groups();
        let census = self.census();
        let fitness = || live.iter().filter_map(|member| Some((*member, census.fitness(*member, now)?)));
        let room = |member: &NodeId| Some((*member, census.report(*member, now)?.disk_room?));
        Signals {
            now: node::cluster_time::now(),
            overdue: census.overdue(),
            are_rings_filled: true,
            shards: census.loads(now),
            disk_room: live.iter().filter_map(room).collect(),
            memory: fitness().filter_map(|(member, it)| Some((member, it.memory?))).collect(),
            in_memory: fitness().flat_map(|(_, it)| &it.in_memory).copied().collect(),
            faults: fitness()
                .flat_map(|(_, it)| &it.faults)
                .map(|it| ((it.group, it.replica), it.fault))
                .collect(),
            slow: fitness().filter(|(_, it)| it.stays_slow).map(|(member, _)| member).collect(),
            held,
            followers,
            lacks_sizes: live
                .iter()
                .any(|it| catalog.is_registered(*it) && census.report(*it, now).is_none()),
            are_rates_settled: census.are_rates_settled(now),
        }
    }

    pub(crate) fn census(&self) -> MutexGuard<'_, Census> {
        lock(&self.0.census)
    }

    /// It may wait for the state machines' locks.
    fn replica_loads(&self) -> Vec<ReplicaLoad> {
        let groups = self.groups();
        let loads = groups.iter().map(|group| ReplicaLoad {
            group: group.id,
            bytes: group.usage().size_bytes,
            requests: group.node.metrics().traffic.rate(),
        });
        loads.collect()
    }

    /// It may wait for the state machines' locks.
    fn fitness(&self, faults: Vec<FaultReport>, stays_slow: bool) -> Fitness {
        // The registry's copy of `system` is in no replica, and takes from the same memory.
        let memory = budget::memory::usage().map(|usage| Memory {
            capacity_bytes: usage.keyspace_bytes_max.saturating_sub(budget::memory::keyspace_bytes(SYSTEM)),
            headroom_bytes: usage.headroom_bytes,
        });
        planted!(PlannerIgnoresMemory => let memory = None);
        let without_engine =
            self.groups().into_iter().filter(|group| group.handle.pending_disk_bytes().is_none());
        let in_memory = without_engine.map(|group| group.id).collect();
        let (disk, now) = (self.disk_health(), Instant::now());
        let sync_micros = disk.sync_time(now).map(|time| time.as_micros() as u64);
        Fitness {
            memory,
            in_memory,
            faults,
            sync_micros,
            is_avoided: disk.is_avoided(now),
            stays_slow,
            misses_probes_of: Vec::new(),
        }
    }

    fn report(&self, catalog: &Catalog, replicas: Vec<ReplicaLoad>, fitness: Fitness) {
        let (default, now) = (&self.0.default, Instant::now());
        let members: Vec<_> = default.members().iter().map(|member| member.id).collect();
        let hears = self.heard(&members);
        let mut census = self.census();
        census.update(&members, catalog.dead(), &hears, now);
        let broken_links = census.broken_links(default.id(), now) as u32;
        let is_probing = census.poll_probe(now);
        let fitness = Fitness { misses_probes_of: census.missed_probes(now), ..fitness };
        let vitals = Vitals { hears, broken_links, disk_room: budget::disk::room(), replicas, fitness };
        let bytes = vitals.to_bytes();
        census.record(default.id(), vitals, now);
        drop(census);
        for member in members.into_iter().filter(|member| *member != default.id()) {
            default.send_notice(member, CHANNEL, &bytes);
            if is_probing {
                let probe = &PROBE[..];
                planted!(LinkProbesAreSmall => let probe = &probe[..0]);
                default.send_bulk_notice(member, PROBE_CHANNEL, probe);
            }
        }
    }
}

impl Faults {
    /// Looks at each replica, and returns those that do not work.
    fn observe(&mut self, keyspaces: &Keyspaces, elapsed: Duration) -> Vec<FaultReport> {
        let running =
            keyspaces.groups().into_iter().map(|group| ((group.id, group.replica), fault_of(&group)));
        let failed = keyspaces.0.running.borrow().failed_groups.clone();
        let (earlier, mut reports) = (std::mem::take(&mut self.0), Vec::new());
        for (key @ (group, replica), fault) in
            running.chain(failed.into_iter().map(|key| (key, Some(Fault::Failed))))
        {
            let mut downtime =
                earlier.get(&key).copied().unwrap_or(Downtime::new(keyspaces.replace_dead_after()));
            downtime.observe(fault.is_some(), elapsed.min(ELAPSED_MAX));
            self.0.insert(key, downtime);
            let is_overdue = downtime.is_overdue();
            planted!(BadReplicaStays => let is_overdue = false);
            reports.extend(fault.map(|fault| FaultReport {
                group,
                replica,
                fault: ReplicaFault { fault, is_overdue },
            }));
        }
        reports
    }
}

/// A replica that reaches no leader is not at fault: its group or the network is.
fn fault_of(RunningGroup { node, .. }: &RunningGroup) -> Option<Fault> {
    let faults = [
        (node.has_failed(), Fault::Failed),
        (node.is_recovering(), Fault::WithoutVote),
        (node.outage() == Some(Outage::Stalled), Fault::Stalled),
    ];
    faults.into_iter().find_map(|(has_it, fault)| has_it.then_some(fault))
}

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    tokio::join!(measure(&keyspaces), receive(&keyspaces), receive_probes(&keyspaces));
}

async fn measure(keyspaces: &Keyspaces) {
    let (mut layouts, mut faults, mut measured_at) = (Vec::new(), Faults::default(), Instant::now());
    let mut slowness = Downtime::new(keyspaces.replace_dead_after());
    loop {
        let now = Instant::now();
        let elapsed = now - std::mem::replace(&mut measured_at, now);
        keyspaces.groups().iter().for_each(|group| group.node.metrics().traffic.tick(now));
        keyspaces
            .supervised_replicas()
            .iter()
            .filter_map(|replica| replica.handle.traffic())
            .for_each(|it| it.tick(now));
        let catalog = keyspaces.catalog();
        if keyspaces.takes_part() {
            // A reshard moves requests from one group to another.
            let current: Vec<_> =
                catalog.keyspaces().iter().map(|it| it.layout.clone()).filter(|it| !it.is_empty()).collect();
            if std::mem::replace(&mut layouts, current) != layouts {
                keyspaces.census().disturb(now);
            }
            slowness.observe(
                matches!(keyspaces.disk_fault(), Some(DiskFault::Slow(_))),
                elapsed.min(ELAPSED_MAX),
            );
            let stays_slow = slowness.is_overdue();
            let measured = keyspaces.clone();
            let faults = faults.observe(keyspaces, elapsed);
            let measure = move || (measured.replica_loads(), measured.fitness(faults, stays_slow));
            if let Some((replicas, fitness)) =
                supervisor::propagate_panic(supervisor::spawn_blocking(measure).await)
            {
                keyspaces.report(&catalog, replicas, fitness);
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn receive_probes(keyspaces: &Keyspaces) {
    let mut notices = keyspaces.default_store().notices(PROBE_CHANNEL);
    while let Some(Notice { from, .. }) = notices.recv().await {
        keyspaces.census().record_probe(from, Instant::now());
    }
}

async fn receive(keyspaces: &Keyspaces) {
    let mut notices = keyspaces.default_store().notices(CHANNEL);
    while let Some(Notice { from, body }) = notices.recv().await {
        if let Ok(vitals) = Vitals::from_bytes(body) {
            keyspaces.census().record(from, vitals, Instant::now());
        }
    }
}
