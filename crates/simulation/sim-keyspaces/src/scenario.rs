//! Builds the cluster, dispatches its events, and gives each fault its meaning.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use event_schema::Recorder;
use keyspace_catalog::{Catalog, Mode, VOTERS_MAX};
use sim_kernel::network::{Disturbance, Network};
use sim_kernel::queue::Queue;
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::{Fault, Schedule, Target, Timed};
use sim_kernel::{Scenario, Violation};
use types::{NodeId, Time};

use crate::state::{
    Bug, Counts, Event, FAULT_PHASE, GROUP_0, Group, NODES, Node, Simulation, Version, ZONES, new_member,
};

/// How long the healed cluster may take to converge.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the converged cluster is watched for replicas or leaders that go on moving.
const QUIET_TIME: Duration = Duration::from_secs(1);

impl Scenario for Simulation {
    type Config = Option<Bug>;
    type Event = Event;

    fn build(bug: Option<Bug>, seed: u64, schedule: Schedule, _: Recorder) -> Simulation {
        let mut queue = Queue::default();
        for (index, timed) in schedule.faults.iter().enumerate() {
            queue.at(timed.at, Event::Fault(index));
            queue.at(timed.at + timed.lasts, Event::Heal(index));
        }
        let ids = || (1..=NODES).map(NodeId);
        ids().for_each(|id| queue.at(Time(0), Event::Tick(id)));
        let mut rng = random::rng(seed, Purpose::Client, [0; 3]);
        let initial_members = rng.between(2, VOTERS_MAX as u64 + 1);
        let members: Vec<_> = (1..=initial_members).map(|id| new_member(NodeId(id), true)).collect();
        let group_0 = Group { members: members.clone(), is_bootstrapped: true, ..Group::default() };
        let new_node = |id| {
            let zone = ZONES[rng.below(ZONES.len() as u64) as usize];
            (id, Node { zone, down_until: Some(Time(0)), ..Node::default() })
        };
        let mode = if seed.is_multiple_of(4) { Mode::On } else { Mode::Off };
        let nodes = ids().map(new_node).collect();
        Simulation {
            bug,
            queue,
            net: Network::new(seed, schedule.net),
            rng,
            faults: schedule.faults,
            nodes,
            groups: BTreeMap::from([(GROUP_0, group_0)]),
            history: vec![Rc::new(Version {
                generation: 1,
                catalog: Catalog::default().with_mode(mode),
                members,
            })],
            joining: BTreeSet::new(),
            dismissed: BTreeSet::new(),
            drained: BTreeSet::new(),
            with_data: BTreeSet::new(),
            leader_offset: 0,
            is_operator_idle: true,
            counts: Counts::default(),
        }
    }

    fn queue(&mut self) -> &mut Queue<Event> {
        &mut self.queue
    }

    fn fault_phase_end(&self) -> Time {
        Time(0) + FAULT_PHASE
    }

    fn handle(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Tick(id) => {
                self.tick(id);
                let next = self.queue.now() + millis_between(&mut self.rng, 20, 200);
                self.queue.at(next, Event::Tick(id));
            }
            Event::Operate => {
                self.is_operator_idle = true;
                self.operate();
            }
            Event::Read { reading, is_lost } => self.on_read(reading, is_lost),
            Event::Request(request) => self.execute(request),
            Event::Fault(index) => self.begin_fault(index),
            Event::Heal(index) => self.net.clear(index as u64),
        }
        Ok(())
    }

    fn check_step(&mut self) -> Result<(), Violation> {
        self.check_invariants()
    }

    fn drive_clients(&mut self) {
        if self.queue.now() < self.fault_phase_end() && std::mem::take(&mut self.is_operator_idle) {
            let next = self.queue.now() + millis_between(&mut self.rng, 1, 300);
            self.queue.at(next, Event::Operate);
        }
    }

    fn check_end(&mut self) -> Result<(), Violation> {
        self.net.heal(&self.nodes.keys().copied().collect());
        let limit = self.queue.now() + CONVERGE_TIMEOUT;
        // A request that was delayed may still arrive, and is then undone.
        let mut detail = String::new();
        while self.queue.now() < limit {
            let before = self.activity();
            let until = self.queue.now() + QUIET_TIME;
            self.run_until(until, |_| false)?;
            detail = match self.unfinished() {
                None if self.activity() == before => return Ok(()),
                None => "replicas or leaders go on moving".to_owned(),
                Some(unfinished) => unfinished,
            };
        }
        Err(Violation { check: "Converges", detail })
    }
}

impl Simulation {
    /// Changes whenever the catalog, a group's voters or a leader does.
    fn activity(&self) -> (usize, Counts) {
        (self.history.len(), Counts { writes: 0, ..self.counts })
    }

    fn begin_fault(&mut self, index: usize) {
        let Timed { at, lasts, fault } = self.faults[index].clone();
        let until = at + lasts;
        let (shape, disturbance) = match fault {
            Fault::Crash { who, .. } => {
                return self.resolve(who).into_iter().for_each(|id| self.crash(id, until));
            }
            Fault::Pause { who } | Fault::Suspend { who } | Fault::SlowCpu { who, .. } => {
                return self.resolve(who).into_iter().for_each(|id| self.node(id).paused_until = until);
            }
            Fault::Transfer { .. } | Fault::Reset { .. } => {
                self.groups.values_mut().for_each(|group| group.incumbent = None);
                return self.leader_offset += 1;
            }
            Fault::Cut { shape } => (shape, Disturbance::Cut),
            Fault::Clog { shape } => (shape, Disturbance::Clog(until)),
            Fault::Storm { shape, net } => (shape, Disturbance::Storm(net)),
            // Disks and clocks are the protocols' concern, and the operator draws its own changes of membership.
            _ => return,
        };
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        let links = shape.links(&nodes, |target| self.resolve(target));
        self.net.disturb(index as u64, links, disturbance);
    }

    /// Node numbers wrap around the current members, so that faults still hit after the first members have left.
    fn resolve(&self, target: Target) -> Vec<NodeId> {
        let members: Vec<NodeId> = self.latest().members.iter().map(|member| member.id).collect();
        let leader = self.leader(GROUP_0);
        match target {
            Target::All => members,
            Target::Node(id) => vec![members[id.0 as usize % members.len()]],
            Target::Leader => leader.into_iter().collect(),
            Target::Follower => members.into_iter().find(|id| Some(*id) != leader).into_iter().collect(),
        }
    }
}
