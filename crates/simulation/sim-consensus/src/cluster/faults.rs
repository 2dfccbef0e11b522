//! Applies the scheduled faults to the cluster, and skips damage that a correct cluster could not survive.

use std::collections::BTreeSet;
use std::time::Duration;

use consensus::{Consensus, Input};
use event_schema::{Details, Kind, Stamp};
use sim_kernel::Violation;
use sim_kernel::network::Disturbance;
use sim_kernel::random::{self, Purpose};
use sim_kernel::schedule::{Fault, Shape, Target, Timed};
use types::{NodeId, Time};

use super::Cluster;
use crate::node::Node;
use crate::process::Incoming;
use crate::shared::{Event, Stop};
use crate::{convert, scheduled};

impl<P: Consensus> Cluster<P> {
    fn links(&self, shape: &Shape) -> BTreeSet<(NodeId, NodeId)> {
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        shape.links(&nodes, |target| self.resolve(target))
    }

    pub(super) fn begin_fault(&mut self, number: usize) -> Result<(), Violation> {
        let Some(timed) = self.schedule.faults.get(number).filter(|_| self.in_fault_phase).cloned() else {
            return Ok(());
        };
        let Timed { at, lasts, fault } = timed;
        *self.shared.counters.faults.entry(fault.kind()).or_default() += 1;
        self.shared.record(None, Stamp::NONE, Kind::Net, || Details::named(fault.to_string()));
        self.shared.queue.at(at + lasts, Event::FaultEnds { fault: number });
        let key = number as u64;
        match fault {
            Fault::Cut { shape } => self.disturb(key, &shape, Disturbance::Cut),
            Fault::Clog { shape } => self.disturb(key, &shape, Disturbance::Clog(at + lasts)),
            Fault::Storm { shape, net } => self.disturb(key, &shape, Disturbance::Storm(net)),
            Fault::Crash { who, point, rot } => {
                for id in self.resolve(who) {
                    let rot = if self.may_rot(id) { rot } else { 0 };
                    self.with_node(id, |node, shared| {
                        if node.process.is_none() {
                            return Ok(());
                        }
                        (node.down_for, node.rot) = (lasts, rot);
                        node.arm(point, key, shared)
                    })?;
                }
            }
            Fault::Wipe { who } => {
                for id in self.resolve(who) {
                    if !self.may_rot(id) || !self.has_intact_initial_peer(id) {
                        continue;
                    }
                    self.with_node(id, |node, _| {
                        if node.process.is_none() {
                            return Ok(());
                        }
                        (node.down_for, node.disk_is_lost) = (lasts, true);
                        Err(Stop::Crash("lost disk"))
                    })?;
                }
            }
            Fault::Disk { who, armed } => {
                for id in self.resolve(who) {
                    let harms = armed.fault.is_damage(armed.act);
                    if (!harms || self.may_rot(id))
                        && let Some(node) = self.nodes.get_mut(&id)
                    {
                        node.at_risk |= harms;
                        node.disk.arm(key, armed);
                    }
                }
            }
            Fault::Drift { who, ppm } => self.drift(who, Some(ppm)),
            Fault::Member { who, change } => self.change_members(key, who, change)?,
            Fault::Transfer { to } => self.transfer_leadership(key, to)?,
            Fault::Operator { .. } => {}
            Fault::Drop { shape, skip } => {
                let links = self.links(&shape);
                self.shared.net.drop_one(key, links, skip);
            }
            Fault::Timeout { who } => {
                for id in self.resolve(who) {
                    self.with_process(id, |process, shared| {
                        process.force_timeout(shared);
                        Ok(())
                    })?;
                }
            }
            Fault::Request { who, request } => {
                let asked = scheduled::client_request(request, &self.schedule.faults[..number]);
                if let Some((at, (client, request))) = self.resolve(who).first().zip(asked) {
                    self.submit(client, *at, request)?;
                }
            }
            Fault::Pause { who } => self.pause(who, at + lasts),
            Fault::Reset { shape } => self.reset(&shape)?,
            Fault::Poison { who } => self.poison(key, who)?,
            Fault::SlowCpu { who, extra } => self.slow(who, extra, |node| &mut node.extra_step),
            Fault::SlowDisk { who, extra } => self.slow(who, extra, |node| &mut node.extra_sync),
            Fault::SlowApply { who, extra } => self.slow(who, extra, |node| &mut node.extra_apply),
            Fault::Clock { who, step_ms } => {
                self.resolve(who).into_iter().for_each(|id| self.step_wall_clock(id, step_ms));
            }
            Fault::Suspend { who } => {
                self.pause(who, at + lasts);
                self.disturb(key, &Shape::Around { who, says: false, hears: true }, Disturbance::Cut);
            }
            Fault::Strobe { who, step_ms, every } => {
                for id in self.resolve(who) {
                    self.strobe(id, step_ms, every, at + lasts);
                }
            }
        }
        Ok(())
    }

    pub(super) fn end_fault(&mut self, number: usize) {
        if !self.in_fault_phase {
            return;
        }
        match self.schedule.faults.get(number).map(|timed| timed.fault.clone()) {
            Some(
                Fault::Cut { .. }
                | Fault::Clog { .. }
                | Fault::Storm { .. }
                | Fault::Suspend { .. }
                | Fault::Drop { .. },
            ) => self.shared.net.clear(number as u64),
            // A slow leader may be nobody's leader any more: all are made fast again.
            Some(Fault::SlowCpu { .. }) => {
                self.slow(Target::All, Duration::ZERO, |node| &mut node.extra_step)
            }
            Some(Fault::SlowDisk { .. }) => {
                self.slow(Target::All, Duration::ZERO, |node| &mut node.extra_sync)
            }
            Some(Fault::SlowApply { .. }) => {
                self.slow(Target::All, Duration::ZERO, |node| &mut node.extra_apply)
            }
            Some(Fault::Drift { .. }) => self.drift(Target::All, None),
            Some(Fault::Disk { .. }) => self.nodes.values().for_each(|node| node.disk.disarm(number as u64)),
            _ => {}
        }
    }

    fn drift(&mut self, who: Target, ppm: Option<i64>) {
        for id in self.resolve(who) {
            if let Some(node) = self.nodes.get_mut(&id) {
                node.set_drift(ppm, &mut self.shared);
            }
        }
    }

    pub(crate) fn disturb(&mut self, fault: u64, shape: &Shape, what: Disturbance) {
        let links = self.links(shape);
        self.shared.net.disturb(fault, links, what);
    }

    /// Tells everybody at whom a link ends that its other end cannot be reached. What was on its way may still arrive.
    fn reset(&mut self, shape: &Shape) -> Result<(), Violation> {
        for (peer, told) in self.links(shape) {
            self.with_process(told, |process, shared| {
                process.take(Incoming::Input(Input::Unreachable { peer }), shared);
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Has somebody propose the beginning of a command, or noise.
    fn poison(&mut self, fault: u64, who: Target) -> Result<(), Violation> {
        for id in self.resolve(who) {
            let mut rng = random::rng(self.shared.seed, Purpose::Client, [u64::MAX, fault + 1, id.0]);
            let bytes = convert::poison(&mut rng);
            self.with_process(id, |process, shared| {
                process.take(Incoming::Proposal(bytes), shared);
                Ok(())
            })?;
        }
        Ok(())
    }

    fn pause(&mut self, who: Target, until: Time) {
        for id in self.resolve(who) {
            let Some(node) = self.nodes.get_mut(&id) else { continue };
            if node.paused_until.is_none_or(|set| set < until) {
                node.paused_until = Some(until);
                self.shared.queue.at(until, Event::Resume { node: id });
                self.shared.record(id, Stamp::NONE, Kind::Pause, Details::none);
            }
        }
    }

    pub(super) fn step_wall_clock(&mut self, id: NodeId, step_ms: i64) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.wall_skew_ms = node.wall_skew_ms.saturating_add(step_ms);
        if let Some(process) = &mut node.process {
            process.skew(node.wall_skew_ms);
        }
    }

    /// Jumps there and back again, and so on until the end; there and back are a pair, so that it ends where it began.
    pub(super) fn strobe(&mut self, node: NodeId, step_ms: i64, every: Duration, until: Time) {
        let there = self.shared.now();
        if there >= until {
            return;
        }
        let (back, again) = (there + every, there + every * 2);
        self.step_wall_clock(node, step_ms);
        self.shared.queue.at(back, Event::WallStep { node, step_ms: step_ms.saturating_neg() });
        self.shared.queue.at(again, Event::Strobe { node, step_ms, every, until });
    }

    fn slow(&mut self, who: Target, extra: Duration, what: fn(&mut Node<P>) -> &mut Duration) {
        for id in self.resolve(who) {
            let Some(node) = self.nodes.get_mut(&id) else { continue };
            *what(node) = extra;
            if let Some(process) = &mut node.process {
                (process.extra_sync, process.extra_apply) = (node.extra_sync, node.extra_apply);
                process.extra_step = node.extra_step;
            }
        }
    }

    /// Whether another initial member is intact. If all of them lose their disks, they may bootstrap a new cluster.
    fn has_intact_initial_peer(&self, id: NodeId) -> bool {
        let is_whole = |other: &NodeId| self.nodes.get(other).is_some_and(|node| !node.was_rotten());
        self.shared.setup.voters().iter().any(|initial| *initial != id && is_whole(initial))
    }

    /// The fault budget: damage never reaches more nodes at once than a correct cluster survives.
    fn may_rot(&self, id: NodeId) -> bool {
        let memberships = &self.shared.oracle.memberships;
        let is_well =
            |other: NodeId| other != id && self.nodes.get(&other).is_some_and(|node| !node.was_rotten());
        memberships.is_bootstrapped()
            && memberships.can_do_with(is_well)
            && !memberships.is_busy(self.shared.now(), self.admin_timeout())
    }
}
