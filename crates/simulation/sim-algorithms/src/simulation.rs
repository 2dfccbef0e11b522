//! Runs a [`System`] under a fault schedule: boots, crashes, pauses and network faults are the same for all algorithms.

use std::collections::BTreeSet;
use std::time::Duration;

use event_schema::{Details, Kind, Recorder, Stamp};
use sim_inspector::{TimerInspector, Timers};
use sim_kernel::network::{Disturbance, Link};
use sim_kernel::queue::Queue;
use sim_kernel::schedule::{CrashPoint, Fault, MemberChange, Schedule, Shape, Target, Timed, written_value};
use sim_kernel::{Scenario, Violation};
use storage::SimDisk;
use types::{NodeId, Time};

use crate::Options;
use crate::environment::{
    Clocks, Crashed, Envelope, Environment, Event, Machine, Scheduled, Step, Traced, index,
};

/// A crash that lasts this long is permanent: the node stays down when the other faults end.
pub(crate) const PERMANENT: Duration = Duration::from_secs(3600);

/// The environment of a system.
pub(crate) type Env<S> = Environment<<S as System>::Message, <S as System>::Timer>;

/// The nodes of one algorithm, with their workload and checks.
pub(crate) trait System: Sized {
    type Message: Traced;
    type Timer;

    /// The least time during which faults occur.
    const FAULT_PHASE: Duration;
    /// The points at which its nodes call [`Environment::reach`]. A crash at any other point happens at once.
    const CRASH_POINTS: &[CrashPoint];

    fn new(options: Options, env: &Env<Self>) -> Self;

    /// Is shown the run's faults before any node starts.
    fn prepare(&mut self, _: &[Timed]) {}

    /// Starts a node from its disk.
    fn boot(&mut self, env: &mut Env<Self>, node: NodeId) -> Step;

    /// Drops all that a node had only in memory.
    fn crash(&mut self, env: &mut Env<Self>, node: NodeId);

    /// Empties the disk of a node that is down. Called only if the algorithm supports the fault.
    fn wipe(&mut self, _: &mut Env<Self>, _: NodeId) {}

    /// Adds or removes a member. Called only if the algorithm supports the fault.
    fn change_member(&mut self, _: &mut Env<Self>, _: NodeId, _: MemberChange) {}

    /// Carries out an operator's action. Called only if the algorithm supports it.
    fn operate(&mut self, _: &mut Env<Self>, _: NodeId, _: &str) {}

    /// Makes a request at a running node. Called only for those that the algorithm lists.
    fn request(&mut self, _: &mut Env<Self>, _: NodeId, _: Scheduled) {}

    fn deliver(&mut self, env: &mut Env<Self>, from: NodeId, to: NodeId, message: Self::Message) -> Step;

    fn fire(&mut self, env: &mut Env<Self>, node: NodeId, timer: Self::Timer) -> Step;

    /// A running node's timeouts, for the trace. `None` if the algorithm has none, or records them itself.
    fn timers(&self, _: NodeId) -> Option<Timers> {
        None
    }

    /// The node that a schedule calls `leader`.
    fn leader(&self) -> NodeId;

    fn disk(&self, node: NodeId) -> Option<&SimDisk>;

    /// The first violation that a step has caused.
    fn take_violation(&mut self) -> Option<Violation>;

    /// Runs a workload that may last longer than the fault phase. Faults are healed only afterwards.
    fn finish_workload(_: &mut Simulation<Self>) -> Result<(), Violation> {
        Ok(())
    }

    /// Checks liveness. All faults but permanent crashes have ended.
    fn check_end(simulation: &mut Simulation<Self>) -> Result<(), Violation>;
}

pub(crate) struct Simulation<S: System> {
    pub system: S,
    pub env: Env<S>,
    /// Emptied when the fault phase ends.
    faults: Vec<Timed>,
    fault_phase_end: Time,
    /// One for each node if the trace has timers, and otherwise none.
    inspectors: Vec<TimerInspector>,
}

impl<S: System> Scenario for Simulation<S> {
    /// The options and the number of nodes.
    type Config = (Options, u64);
    type Event = Event<S::Message, S::Timer>;

    fn build((options, nodes): Self::Config, seed: u64, schedule: Schedule, recorder: Recorder) -> Self {
        let mut env = Environment::new(seed, nodes, schedule.net, recorder);
        env.nodes().for_each(|node| env.queue.at(Time(0), Event::Boot(node)));
        let mut faults = schedule.faults;
        faults.retain(|timed| options.algorithm.supports(&timed.fault));
        let mut fault_phase_end = Time(0) + S::FAULT_PHASE;
        for (number, timed) in faults.iter().enumerate() {
            env.queue.at(timed.at, Event::FaultBegins(number));
            fault_phase_end = fault_phase_end.max(timed.at + Duration::from_millis(1));
        }
        let inspectors =
            vec![TimerInspector::default(); if options.trace_state { env.node_count() } else { 0 }];
        let mut system = S::new(options, &env);
        system.prepare(&faults);
        Simulation { system, env, faults, fault_phase_end, inspectors }
    }

    fn queue(&mut self) -> &mut Queue<Self::Event> {
        &mut self.env.queue
    }

    fn fault_phase_end(&self) -> Time {
        self.fault_phase_end
    }

    fn handle(&mut self, event: Self::Event) -> Result<(), Violation> {
        self.env.cause = Stamp::NONE;
        if let Event::Deliver(Envelope { to: node, .. })
        | Event::Timer { node, .. }
        | Event::Request { node, .. } = &event
        {
            let paused_until = self.env.machine(*node).paused_until;
            if paused_until > self.env.now() {
                self.env.last_arrival = self.env.last_arrival.max(paused_until);
                self.env.queue.at(paused_until, event);
                return Ok(());
            }
        }
        match event {
            Event::Deliver(envelope) => self.deliver(envelope),
            Event::Timer { node, boot, cause, timer } => {
                if self.env.is_up(node) && self.env.machine(node).boots == boot {
                    self.env.cause = cause;
                    self.step(node, |system, env| system.fire(env, node, timer));
                }
            }
            Event::Request { node, cause, scheduled } => {
                if self.env.is_up(node) {
                    self.env.cause = cause;
                    self.step(node, |system, env| {
                        system.request(env, node, scheduled);
                        Ok(())
                    });
                }
            }
            Event::Boot(node) => self.boot(node),
            Event::FaultBegins(number) => self.begin_fault(number),
            Event::FaultEnds(number) => self.end_fault(number),
        }
        Ok(())
    }

    fn check_step(&mut self) -> Result<(), Violation> {
        self.system.take_violation().map_or(Ok(()), Err)
    }

    /// Each node's workload is one of its timers.
    fn drive_clients(&mut self) {}

    fn check_end(&mut self) -> Result<(), Violation> {
        S::finish_workload(self)?;
        self.heal();
        S::check_end(self)
    }
}

impl<S: System> Simulation<S> {
    /// Runs until `check` passes, which is tried every `interval`. Returns its last failure if `limit` passes first.
    pub fn settle(
        &mut self,
        interval: Duration,
        limit: Duration,
        check: impl Fn(&S, &Env<S>) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        let deadline = self.env.now() + limit;
        loop {
            self.run_for(interval)?;
            match check(&self.system, &self.env) {
                Err(_) if self.env.now() < deadline => {}
                result => return result,
            }
        }
    }

    pub fn run_for(&mut self, time: Duration) -> Result<(), Violation> {
        self.run_until(self.env.now() + time, |_| false).map(drop)
    }

    /// Starts a node now, if it is down.
    pub fn restart(&mut self, node: NodeId) {
        let now = self.env.now();
        self.env.machine_mut(node).down_until = now;
        self.env.queue.at(now, Event::Boot(node));
    }

    fn step(&mut self, node: NodeId, step: impl FnOnce(&mut S, &mut Env<S>) -> Step) {
        if let Err(Crashed { down_for }) = step(&mut self.system, &mut self.env) {
            self.crash(node, down_for);
        } else if let Some(inspector) = self.inspectors.get_mut(index(node))
            && let Some((kind, details)) =
                self.system.timers(node).and_then(|timers| inspector.observe(timers))
        {
            self.env.record(node, kind, || details);
        }
    }

    fn deliver(&mut self, envelope: Envelope<S::Message>) {
        let (link, is_shown) = ((envelope.from, envelope.to), envelope.message.is_shown());
        if !self.env.is_up(envelope.to)
            || self.env.network.is_cut(link)
            || (is_shown && self.env.network.take_drop(link))
        {
            return self.env.lose(&envelope);
        }
        let Envelope { from, to, id, cause, message } = envelope;
        self.env.cause = cause;
        if is_shown {
            self.env.cause = self.env.record(to, Kind::Deliver, || message.details().peer(from).message(id));
        }
        self.step(to, |system, env| system.deliver(env, from, to, message));
    }

    fn boot(&mut self, node: NodeId) {
        let now = self.env.now();
        let machine = self.env.machine_mut(node);
        if machine.is_up || now < machine.down_until {
            return;
        }
        machine.is_up = true;
        machine.boots += 1;
        let kind = if machine.boots == 1 { Kind::Spawn } else { Kind::Restart };
        self.env.cause = self.env.record(node, kind, Details::none);
        self.step(node, |system, env| system.boot(env, node));
    }

    /// Crashes a node, or keeps it down for longer.
    fn crash(&mut self, node: NodeId, down_for: Duration) {
        let until = self.env.now() + down_for;
        let machine = self.env.machine_mut(node);
        machine.down_until = machine.down_until.max(until);
        machine.paused_until = Time(0);
        if std::mem::take(&mut machine.is_up) {
            self.env.statistics.crashes += 1;
            self.env.record(node, Kind::Crash, Details::none);
            self.system.crash(&mut self.env, node);
        }
        self.env.queue.at(until, Event::Boot(node));
    }

    fn begin_fault(&mut self, number: usize) {
        let Some(Timed { at, lasts, fault }) = self.faults.get(number).cloned() else { return };
        *self.env.statistics.faults.entry(fault.kind()).or_default() += 1;
        self.env.cause = self.env.record(None, Kind::Net, || Details::named(fault.to_string()));
        self.env.queue.at(at + lasts, Event::FaultEnds(number));
        match fault {
            Fault::Cut { shape } => self.disturb(number, &shape, Disturbance::Cut),
            Fault::Clog { shape } => self.disturb(number, &shape, Disturbance::Clog(at + lasts)),
            Fault::Storm { shape, net } => self.disturb(number, &shape, Disturbance::Storm(net)),
            Fault::Drop { shape, skip } => {
                let links = self.links(&shape);
                self.env.network.drop_one(number as u64, links, skip);
            }
            Fault::Request { who, request } => {
                for node in self.resolve(who) {
                    let scheduled =
                        Scheduled { request, lasts, value: written_value(&self.faults[..number]) };
                    self.env.queue.at(at, Event::Request { node, cause: self.env.cause, scheduled });
                }
            }
            Fault::Crash { who, point, .. } if S::CRASH_POINTS.contains(&point) => {
                self.change(who, |machine| machine.armed = Some((point, lasts)));
            }
            Fault::Crash { who, .. } => {
                self.resolve(who).into_iter().for_each(|node| self.crash(node, lasts))
            }
            Fault::Wipe { who } => {
                for node in self.resolve(who) {
                    self.crash(node, lasts);
                    self.system.wipe(&mut self.env, node);
                }
            }
            Fault::Member { who, change } => {
                for node in self.resolve(who) {
                    self.system.change_member(&mut self.env, node, change);
                }
            }
            Fault::Operator { who, action } => {
                for node in self.resolve(who) {
                    self.system.operate(&mut self.env, node, &action);
                }
            }
            Fault::Pause { who } => self.change(who, |machine| {
                machine.paused_until = machine.paused_until.max(at + lasts);
            }),
            Fault::SlowCpu { who, extra } => self.change(who, |machine| machine.message_delay = extra),
            Fault::SlowDisk { who, extra } => self.change(who, |machine| machine.sync_delay = extra),
            Fault::Drift { who, ppm } => self.change_clocks(who, |clocks| clocks.mono.set_drift(at, ppm)),
            Fault::Clock { who, step_ms } => self.change_clocks(who, |clocks| {
                clocks.wall_base_ms = clocks.wall_base_ms.saturating_add(step_ms);
            }),
            Fault::Disk { who, armed } => self.disks(who).for_each(|disk| disk.arm(number as u64, armed)),
            _ => {}
        }
    }

    fn end_fault(&mut self, number: usize) {
        // The leader may be another node by now.
        let affected = |who: Target| if matches!(who, Target::Node(_)) { who } else { Target::All };
        match self.faults.get(number).map(|timed| &timed.fault) {
            Some(&Fault::SlowCpu { who, .. }) => {
                self.change(affected(who), |machine| machine.message_delay = Duration::ZERO);
            }
            Some(&Fault::SlowDisk { who, .. }) => {
                self.change(affected(who), |machine| machine.sync_delay = Duration::ZERO);
            }
            Some(&Fault::Drift { who, .. }) => self.end_drift(affected(who)),
            Some(Fault::Disk { .. }) => self.disks(Target::All).for_each(|disk| disk.disarm(number as u64)),
            _ => self.env.network.clear(number as u64),
        }
    }

    /// Ends all faults but permanent crashes.
    fn heal(&mut self) {
        self.env.cause = Stamp::NONE;
        self.env.record(None, Kind::Net, || Details::named("heal"));
        (0..self.faults.len()).for_each(|number| self.env.network.clear(number as u64));
        self.faults.clear();
        self.end_drift(Target::All);
        self.env.network.heal(&self.env.nodes().collect());
        self.disks(Target::All).for_each(SimDisk::disarm_all);
        for node in self.env.nodes() {
            let Machine { is_up, boots, down_until, .. } = *self.env.machine(node);
            *self.env.machine_mut(node) = Machine { is_up, boots, down_until, ..Machine::default() };
            if down_until.since(self.env.now()) < PERMANENT / 2 {
                self.restart(node);
            }
        }
    }

    fn resolve(&self, target: Target) -> Vec<NodeId> {
        let leader = self.system.leader();
        match target {
            Target::All => self.env.nodes().collect(),
            Target::Node(wanted) => self.env.nodes().filter(|node| *node == wanted).collect(),
            Target::Leader => vec![leader],
            Target::Follower => vec![NodeId(leader.0 % self.env.node_count() as u64 + 1)],
        }
    }

    fn change(&mut self, who: Target, change: impl Fn(&mut Machine)) {
        self.resolve(who).into_iter().for_each(|node| change(self.env.machine_mut(node)));
    }

    fn change_clocks(&mut self, who: Target, change: impl Fn(&mut Clocks)) {
        self.resolve(who).into_iter().for_each(|node| change(&mut self.env.clocks[index(node)]));
    }

    fn end_drift(&mut self, who: Target) {
        let now = self.env.now();
        self.change_clocks(who, |clocks| clocks.mono.set_drift(now, 0));
    }

    fn disks(&self, who: Target) -> impl Iterator<Item = &SimDisk> {
        self.resolve(who).into_iter().filter_map(|node| self.system.disk(node))
    }

    fn disturb(&mut self, number: usize, shape: &Shape, what: Disturbance) {
        let links = self.links(shape);
        self.env.network.disturb(number as u64, links, what);
    }

    fn links(&self, shape: &Shape) -> BTreeSet<Link> {
        let nodes: Vec<NodeId> = self.env.nodes().collect();
        shape.links(&nodes, |target| self.resolve(target))
    }
}
