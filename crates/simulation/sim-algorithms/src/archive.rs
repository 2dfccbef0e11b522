//! The continuous archive's core against a modelled object store.
//!
//! `n1` is the store. Every other node stands for a whole cluster, whose consensus is taken for granted: production is at `n2`, and the
//! `operator` starts drills and copies of its disks at the others. A crash restarts all members of a cluster. A lost message is a
//! request that hangs, and a duplicate is one that arrives late.

mod bucket;
mod cluster;
mod excuse;
mod leader;
mod link;
mod moments;
mod operator;
mod oracle;
mod store;
mod succession;

use std::collections::BTreeMap;
use std::time::Duration;

use event_schema::{Details, Kind};
use recovery_core::archive::writer::{Done, JobKind, Read, Settings, Wanted};
use recovery_core::archive::{Bugs, Preference, Target};
use sim_kernel::Violation;
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::{CrashPoint, Schedule};
use storage::SimDisk;
use types::{NodeId, Rng};

use self::cluster::Cluster;
use self::excuse::Excuse;
use self::leader::Leader;
use self::link::Link;
use self::operator::Operator;
pub(crate) use self::oracle::INVARIANTS;
use self::oracle::{INTERVAL, Oracle, Restore};
use self::store::{Reply, Request, Store};
use crate::Options;
use crate::environment::{Step, Traced};
use crate::leaderless::leaderless_schedule;
use crate::report::{Figure, Statistics};
use crate::simulation::{self, Simulation, System};

type Env = simulation::Env<Archive>;
type Checked = Result<(), Violation>;

const STORE: NodeId = NodeId(1);
const PRODUCTION: NodeId = NodeId(2);

/// After the faults, the archive must have caught up within this time, and then keep its promise for that long.
const SETTLE_LIMIT: Duration = Duration::from_secs(200);
const CALM: Duration = Duration::from_secs(12);
const CHECK_PERIOD: Duration = Duration::from_millis(100);

pub(crate) struct Archive {
    settings: Settings,
    rng: Rng,
    store: Store,
    /// `None` while uploads take no time to send.
    link: Option<Link>,
    clusters: BTreeMap<NodeId, Cluster>,
    /// Of the clusters that run.
    leaders: BTreeMap<NodeId, Leader>,
    operator: Operator,
    oracle: Oracle,
    /// The last number that a request, a term or a timeline has got.
    serial: u64,
}

#[derive(Clone)]
pub(crate) enum Message {
    Request(u64, Request),
    Reply(u64, Reply),
}

pub(crate) enum Timer {
    /// The store has worked on a request for long enough.
    Serve(NodeId, u64, Request),
    /// A timer of the leader with this term.
    Leader(u64, LeaderTimer),
    Operator,
    Link,
    /// A restore that has chosen its timeline reads the files.
    Restore(Box<Restore>),
}

pub(crate) enum LeaderTimer {
    Cut,
    Open,
    Inspect,
    Advance,
    Read(Wanted, Read),
    Job(JobKind, Option<Done>),
    NoReply(u64),
}

impl System for Archive {
    type Message = Message;
    type Timer = Timer;

    const FAULT_PHASE: Duration = Duration::from_secs(60);
    const CRASH_POINTS: &[CrashPoint] = &[];

    fn new(options: Options, env: &Env) -> Archive {
        let mut rng = random::rng(env.seed, Purpose::Client, [0; 3]);
        let settings = Settings {
            interval: Duration::from_secs(rng.between(1, 2)),
            base_interval: Duration::from_secs(rng.between(3, 20)),
            retention: Duration::from_secs(rng.between(15, 60)),
            verify_interval: Duration::from_secs(10),
            deletion_delay: Duration::from_secs(10),
            creates_missing: false,
            bugs: bugs(&options),
        };
        Archive {
            settings,
            store: Store::new(Duration::from_millis(*rng.pick(&[5, 50, 250, 1500]).unwrap_or(&0))),
            clusters: [(PRODUCTION, Cluster::new(1, &mut rng))].into(),
            leaders: BTreeMap::new(),
            link: None,
            operator: Operator::draw(&mut rng, !options.scripted),
            oracle: Oracle::default(),
            serial: 1,
            rng,
        }
    }

    fn boot(&mut self, env: &mut Env, node: NodeId) -> Step {
        env.record(node, Kind::Role, || Details::named(if node == STORE { "store" } else { "cluster" }));
        if node == STORE {
            env.set_timer(STORE, env.now() + millis_between(&mut self.rng, 500, 3000), Timer::Operator);
        } else if self.clusters.contains_key(&node) {
            self.elect(env, node);
        }
        Ok(())
    }

    fn crash(&mut self, _: &mut Env, node: NodeId) {
        self.leaders.remove(&node);
    }

    fn deliver(&mut self, env: &mut Env, from: NodeId, to: NodeId, message: Message) -> Step {
        match message {
            Message::Request(id, request) if self.store.hangs(&request, &mut self.rng) => {
                env.statistics.increase("hung", 1);
                env.record(STORE, Kind::Drop, || Message::Request(id, request).details());
            }
            Message::Request(id, request) => {
                env.set_timer(STORE, env.now() + self.store.latency, Timer::Serve(from, id, request));
            }
            Message::Reply(id, reply) => self.on_reply(env, to, id, Some(reply)),
        }
        Ok(())
    }

    fn fire(&mut self, env: &mut Env, node: NodeId, timer: Timer) -> Step {
        match timer {
            Timer::Serve(client, id, request) => {
                let reply = self.store.serve(request, self.settings.bugs);
                self.oracle.succession.note_timelines(&self.store, env.now());
                self.oracle.check_mount(&self.store);
                env.send(STORE, client, Message::Reply(id, reply));
            }
            Timer::Leader(term, timer)
                if self.leaders.get(&node).is_some_and(|leader| leader.term == term) =>
            {
                self.on_timer(env, node, timer);
            }
            Timer::Leader(..) => {}
            Timer::Link => self.tick_link(env),
            Timer::Operator => {
                self.operate(env);
                self.begin_restore(env);
                env.set_timer(STORE, env.now() + millis_between(&mut self.rng, 200, 3000), Timer::Operator);
            }
            Timer::Restore(restore) => self.finish_restore(env, &restore),
        }
        Ok(())
    }

    fn leader(&self) -> NodeId {
        PRODUCTION
    }

    fn disk(&self, _: NodeId) -> Option<&SimDisk> {
        None
    }

    fn take_violation(&mut self) -> Option<Violation> {
        self.oracle.violation.take()
    }

    fn check_end(simulation: &mut Simulation<Archive>) -> Result<(), Violation> {
        let Simulation { system, env, .. } = simulation;
        if env.node_count() < 2 {
            return Ok(());
        }
        system.calm_down(env);
        simulation.run_for(simulation.env.last_arrival.since(simulation.env.now()).min(SETTLE_LIMIT))?;
        if simulation.env.nodes().take(2).any(|node| !simulation.env.is_up(node)) {
            return Ok(());
        }
        // The first success may be a chance one, while an audit or a fork is still to come.
        for _ in 0..2 {
            simulation.settle(CALM, SETTLE_LIMIT, Archive::check_interval)?;
        }
        undisturbed(simulation, INTERVAL, keeps_the_interval)?;
        simulation.system.check_files()?;
        bucket::check(simulation)
    }
}

impl Archive {
    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// What the operator of a running cluster would restore with.
    fn preference(&self, node: NodeId) -> Option<Preference> {
        let cluster = self.clusters.get(&node)?;
        let target =
            Target { own: Some(cluster.own()?), disks: vec![cluster.disk.clone()], may_hold_data: true };
        Some(Preference::Target(target))
    }
}

fn keeps_the_interval(simulation: &mut Simulation<Archive>) -> Checked {
    for _ in 0..CALM.as_millis() / CHECK_PERIOD.as_millis() {
        simulation.run_for(CHECK_PERIOD)?;
        simulation.system.check_interval(&simulation.env)?;
    }
    Ok(())
}

/// A cluster may notice a copy of itself only now. It then stops writing, forks, and sends whole logs, so `check` gets a second round.
fn undisturbed(
    simulation: &mut Simulation<Archive>,
    check: &str,
    round: fn(&mut Simulation<Archive>) -> Checked,
) -> Checked {
    let timelines = |system: &Archive| {
        Vec::from_iter(system.clusters.values().map(|it| it.own().map(|own| own.timeline)))
    };
    let before = timelines(&simulation.system);
    let forks =
        |system: &Archive| timelines(system) != before || system.leaders.values().any(Leader::has_met_rival);
    match round(simulation) {
        Err(violation) if violation.check == check && forks(&simulation.system) => {
            simulation.run_for(CALM)?;
            round(simulation)
        }
        outcome => outcome,
    }
}

#[cfg(development)]
fn bugs(options: &Options) -> Bugs {
    Bugs { planted: if let Some(crate::Planted::Archive(bug)) = options.planted { Some(bug) } else { None } }
}

#[cfg(not(development))]
fn bugs(_: &Options) -> Bugs {
    Bugs::default()
}

impl Traced for Message {
    fn details(&self) -> Details {
        match self {
            Message::Request(_, request) => request.details(),
            Message::Reply(..) => Details::named("Reply"),
        }
    }
}

pub(crate) fn schedule(seed: u64, nodes: u64) -> Schedule {
    leaderless_schedule(seed, nodes, Archive::FAULT_PHASE, Duration::from_secs(3))
}

pub(crate) fn figures(statistics: &Statistics) -> Vec<Figure> {
    let count = |key, label| Figure::new(key, label, statistics.count(key));
    let mut figures = vec![
        count("restored", "restores that were compared with their history"),
        count("hung", "uploads that hung"),
        count("lost_files", "files that were lost or damaged"),
        count("clock_steps", "steps of a clock"),
        count("drills", "drills"),
        count("copies", "clusters on copied disks"),
        count("successors", "clusters that were lost and restored"),
        count("forks", "timelines that forked"),
        count("merges", "merges of segments"),
    ];
    figures.extend(Excuse::figures(statistics));
    figures
}
