//! What the crate `mirror` does around each decision, in operations between which anything else can happen.

use std::collections::VecDeque;
use std::time::Duration;

use super::simulation::{Action, Bug, GROUPS, Simulation, StepNumber, urls};
use crate::mirror::{
    Change, Holdings, Outcome, Phase, Promote, Promotion, Received, Role, Stage, Start, Supersession,
    Switchover, Versions,
};

const VERSIONS: Versions = Versions { source: 4, mirror: 4 };

/// A driver or an operator's command, with its calls to the other cluster.
#[derive(Clone)]
pub(super) struct Job {
    side: usize,
    /// The role of its own cluster, as its first operation has read it.
    role: Role,
    operations: VecDeque<Operation>,
}

#[derive(Clone)]
pub(super) enum Operation {
    /// A leader begins to do what the role asks for.
    Drive,
    Promote {
        is_forced: bool,
    },
    Start {
        is_saved: bool,
    },
    /// A driver gives its switchover up, while its calls may still be on their way.
    TimeOut,
    /// The job ends if the role has changed.
    Store {
        side: usize,
        change: Change,
    },
    Step {
        side: usize,
        group: usize,
        number: StepNumber,
        action: Action,
    },
    /// Receives a cut, and applies it.
    Fetch,
    Switch(Switchover),
    /// A frozen source asks its mirror.
    AskOutcome,
    /// An operator's promotion asks the other cluster.
    Probe {
        is_reachable: bool,
    },
    /// Tells the old source of its successor.
    Fence,
}

impl Job {
    pub(super) fn new(side: usize, first: Operation) -> Job {
        Job { side, role: Role::default(), operations: [first].into() }
    }

    pub(super) fn is_done(&self) -> bool {
        self.operations.is_empty()
    }

    pub(super) fn run_next(&mut self, simulation: &mut Simulation) {
        let Some(operation) = self.operations.pop_front() else { return };
        if self.role.generation == 0 {
            self.role = simulation.clusters[self.side].role.clone();
        }
        match self.run(operation, simulation) {
            Some(next) => next.into_iter().rev().for_each(|next| self.operations.push_front(next)),
            None => self.operations.clear(),
        }
    }

    /// Returns the operations that come next, or `None` if the job has failed.
    fn run(&self, operation: Operation, simulation: &mut Simulation) -> Option<Vec<Operation>> {
        let peer = simulation.clusters[1 - self.side].role.clone();
        match operation {
            Operation::Drive => Some(self.drive(simulation)),
            Operation::Promote { is_forced } => self.promote(is_forced, simulation),
            Operation::Start { is_saved } => self.start(is_saved, &peer, simulation),
            Operation::TimeOut => (self.role.phase == Phase::Switching).then(|| self.give_up()),
            Operation::Store { side, change } => simulation.store(side, &change).then(Vec::new),
            Operation::Step { side, group, number, action } => {
                simulation.clusters[side].groups[group].take(number, action);
                Some(Vec::new())
            }
            Operation::Fetch => self.fetch(&peer, simulation),
            Operation::Switch(attempt) => {
                Some(self.switch(attempt, peer, simulation).unwrap_or_else(|| self.give_up()))
            }
            Operation::AskOutcome => self.ask_outcome(peer, simulation),
            Operation::Probe { is_reachable } => {
                let answer = is_reachable.then_some(&peer);
                Some(vec![self.store(self.role.promote_after_asking(answer, simulation.next_id()).ok()?)])
            }
            Operation::Fence => self.fence(&peer, simulation),
        }
    }

    fn drive(&self, simulation: &mut Simulation) -> Vec<Operation> {
        let every_group = |action| steps(self.side, &self.role, action);
        match self.role.phase {
            Phase::Primary if self.role.has_unfenced_peer() => {
                [every_group(Action::Thaw), vec![Operation::Fence]].concat()
            }
            Phase::Primary => every_group(Action::Thaw),
            Phase::Mirror => vec![Operation::Fetch],
            Phase::Switching => vec![Operation::Switch(Switchover::default())],
            Phase::Forcing => {
                let cut_ms = simulation.clusters[self.side].is_complete().then_some(0);
                vec![self.store(self.role.finish_forcing(cut_ms, simulation.next_id()))]
            }
            Phase::Opening => {
                [every_group(Action::Open), vec![self.store(self.role.finish_opening(false))]].concat()
            }
            Phase::Frozen => vec![Operation::AskOutcome],
            Phase::Superseded => every_group(Action::Freeze),
        }
    }

    fn promote(&self, is_forced: bool, simulation: &Simulation) -> Option<Vec<Operation>> {
        let cut_ms = simulation.clusters[self.side].is_complete().then_some(0);
        let received = Received { received_ms: cut_ms, complete_ms: cut_ms };
        match self.role.promote(Promote { is_forced, until_ms: None }, received).ok()? {
            Promotion::Begin(change) => Some(vec![self.store(change)]),
            Promotion::UnderWay => None,
            Promotion::AskPeer => Some(vec![Operation::Probe { is_reachable: !is_forced }]),
        }
    }

    fn start(&self, is_saved: bool, source: &Role, simulation: &Simulation) -> Option<Vec<Operation>> {
        self.role.check_source(source, VERSIONS).ok()?;
        let holdings = Holdings {
            used_keyspace: Some("default".to_owned()),
            is_complete: simulation.clusters[self.side].is_complete(),
            is_declined: false,
        };
        let start = Start {
            peer: urls(),
            timeline: source.timeline,
            log: source.log,
            delay_ms: None,
            is_saved,
            cluster: 0,
        };
        Some(vec![self.store(self.role.start(start, &holdings).ok()?)])
    }

    fn fetch(&self, source: &Role, simulation: &mut Simulation) -> Option<Vec<Operation>> {
        let number = StepNumber { generation: self.role.relay, sequence: simulation.next_id() };
        let step = |group: usize| {
            let action = Action::Follow(simulation.clusters[1 - self.side].groups[group].writes);
            Operation::Step { side: self.side, group, number, action }
        };
        source.is_source_of(self.role.timeline).then(|| (0..GROUPS).map(step).collect())
    }

    /// `None` if the source refuses.
    fn switch(
        &self,
        mut attempt: Switchover,
        source: Role,
        simulation: &mut Simulation,
    ) -> Option<Vec<Operation>> {
        let mut work = match attempt.stage() {
            Stage::Prepare => source.check_may_yield(&self.role, VERSIONS).ok().map(|()| Vec::new())?,
            Stage::LastCut if simulation.bug == Some(Bug::LastCutSkipped) => Vec::new(),
            Stage::CatchUp | Stage::LastCut => self.fetch(&source, simulation)?,
            Stage::Freeze => self.freeze(source, simulation)?,
            Stage::Complete => {
                return Some(vec![self.store(self.role.commit_switchover(
                    &attempt,
                    simulation.next_id(),
                    Vec::new(),
                ))]);
            }
        };
        attempt.finish_stage(Duration::ZERO);
        work.push(Operation::Switch(attempt));
        Some(work)
    }

    fn freeze(&self, mut source: Role, simulation: &Simulation) -> Option<Vec<Operation>> {
        if simulation.bug == Some(Bug::LateFreezeReplacesLaterOne) && source.switchover > self.role.switchover
        {
            source.switchover = 0;
        }
        let change = source.freeze_for(&self.role, VERSIONS, urls(), 0).ok()?;
        Some(self.stop_peer(&source, change))
    }

    fn ask_outcome(&self, mut mirror: Role, simulation: &Simulation) -> Option<Vec<Operation>> {
        if simulation.bug == Some(Bug::FrozenSourceGivesUp) && mirror.phase == Phase::Switching {
            mirror = mirror.give_up(String::new()).role().clone();
        }
        match self.role.outcome(&mirror) {
            Outcome::Ended(change) | Outcome::Committed(change) => Some(vec![self.store(change)]),
            Outcome::Undecided | Outcome::Stranger | Outcome::Forgotten => None,
        }
    }

    fn fence(&self, source: &Role, simulation: &Simulation) -> Option<Vec<Operation>> {
        let mut work = match source.supersede(&self.role, urls()) {
            Supersession::Unaffected if self.role.has_fenced(source) => Vec::new(),
            Supersession::Unaffected | Supersession::Busy => return None,
            Supersession::Stop(change) => self.stop_peer(source, change),
            Supersession::GiveUp(change) => vec![Operation::Store { side: 1 - self.side, change }],
        };
        let place = if simulation.bug == Some(Bug::FenceAnsweredBeforeFreeze) { 0 } else { work.len() };
        work.insert(place, self.store(self.role.mark_peer_fenced()));
        Some(work)
    }

    /// The other cluster stores `change`, if there is one, and freezes its groups.
    fn stop_peer(&self, peer: &Role, change: Option<Change>) -> Vec<Operation> {
        let side = 1 - self.side;
        let freezes = steps(side, change.as_ref().map_or(peer, Change::role), Action::Freeze);
        change.map(|change| Operation::Store { side, change }).into_iter().chain(freezes).collect()
    }

    fn give_up(&self) -> Vec<Operation> {
        vec![self.store(self.role.give_up(String::new()))]
    }

    fn store(&self, change: Change) -> Operation {
        Operation::Store { side: self.side, change }
    }
}

/// The one step that each group takes under `role`.
fn steps(side: usize, role: &Role, action: Action) -> Vec<Operation> {
    let number = StepNumber { generation: role.generation, sequence: 0 };
    (0..GROUPS).map(|group| Operation::Step { side, group, number, action }).collect()
}
