//! Two modelled clusters, and the checks of what their clients see.

use crate::mirror::{Change, Holdings, Phase, Role, Start};

/// Group 0, which has the role, and one more.
pub(super) const GROUPS: usize = 2;

/// A wrong driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    FrozenSourceGivesUp,
    LateFreezeReplacesLaterOne,
    RoleStoredWithoutComparing,
    LastCutSkipped,
    FenceAnsweredBeforeFreeze,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Violation {
    /// Breaks `OneWriter`.
    TwoWriters,
    /// Breaks `OneWriter`.
    LostWrite,
    /// Breaks `FencedMeansStopped`.
    FencedSourceWrites,
    /// The faults have ended, and no cluster takes writes or none follows.
    Stuck,
}

pub(super) struct Simulation {
    pub(super) clusters: [Cluster; 2],
    pub(super) bug: Option<Bug>,
    /// How many writes each group has acknowledged, in either cluster.
    acknowledged: [u64; GROUPS],
    last_id: u64,
    pub(super) forced_promotions: u64,
    pub(super) switchovers: u64,
    pub(super) was_fenced: bool,
}

#[derive(Default)]
pub(super) struct Cluster {
    pub(super) role: Role,
    pub(super) groups: [Group; GROUPS],
}

#[derive(Clone, Copy, Default)]
pub(super) struct Group {
    mode: Mode,
    step: StepNumber,
    /// Its data.
    pub(super) writes: u64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Writable,
    Frozen,
    Following,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StepNumber {
    pub(super) generation: u64,
    pub(super) sequence: u64,
}

#[derive(Clone, Copy)]
pub(super) enum Action {
    Freeze,
    Thaw,
    /// Takes the source's data, which is so many writes.
    Follow(u64),
    Open,
}

impl Simulation {
    /// Cluster 1 has become the mirror of cluster 0, and has not copied it yet.
    pub(super) fn new(bug: Option<Bug>) -> Simulation {
        let source = Role::default().identify(1, 2).unwrap().role().clone();
        let start = Start { peer: urls(), timeline: 2, log: 0, delay_ms: None, is_saved: false, cluster: 3 };
        let mirror = Role::default().start(start, &Holdings::default()).unwrap().role().clone();
        let frozen = Group { mode: Mode::Frozen, ..Group::default() };
        Simulation {
            clusters: [
                Cluster { role: source, ..Cluster::default() },
                Cluster { role: mirror, groups: [frozen; GROUPS] },
            ],
            bug,
            acknowledged: [0; GROUPS],
            last_id: 3,
            forced_promotions: 0,
            switchovers: 0,
            was_fenced: false,
        }
    }

    /// A number above all earlier ones.
    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// The compare-and-set of a role. Returns whether it took effect.
    pub(super) fn store(&mut self, side: usize, change: &Change) -> bool {
        let (stored, next) = (&mut self.clusters[side].role, change.role());
        if next.generation != stored.generation + 1 && self.bug != Some(Bug::RoleStoredWithoutComparing) {
            return false;
        }
        *stored = Role { generation: stored.generation + 1, ..next.clone() };
        if next.phase == Phase::Opening {
            self.forced_promotions += u64::from(next.forced_at_ms.is_some());
            self.switchovers += u64::from(next.forced_at_ms.is_none());
        }
        true
    }

    /// Clients write to each group that lets them.
    pub(super) fn write_everywhere(&mut self) -> Result<(), Violation> {
        for group in 0..GROUPS {
            let is_writable = self.clusters.each_ref().map(|it| it.groups[group].mode == Mode::Writable);
            for side in (0..2).filter(|side| is_writable[*side]) {
                self.check_write(side, group, is_writable[1 - side])?;
                self.clusters[side].groups[group].writes += 1;
                self.acknowledged[group] += 1;
            }
        }
        self.was_fenced |= self.clusters.iter().any(|cluster| cluster.role.is_peer_fenced);
        Ok(())
    }

    fn check_write(&self, side: usize, group: usize, has_rival: bool) -> Result<(), Violation> {
        let has_all = self.clusters[side].groups[group].writes == self.acknowledged[group];
        match self.forced_promotions {
            0 if has_rival => Err(Violation::TwoWriters),
            0 if !has_all => Err(Violation::LostWrite),
            1 if self.clusters[1 - side].role.is_peer_fenced => Err(Violation::FencedSourceWrites),
            _ => Ok(()),
        }
    }
}

impl Cluster {
    pub(super) fn takes_writes(&self) -> bool {
        self.role.phase == Phase::Primary && self.groups.iter().all(|group| group.mode == Mode::Writable)
    }

    /// Whether every group holds a copy from the present source.
    pub(super) fn is_complete(&self) -> bool {
        let is_copied = |it: &Group| it.mode == Mode::Following && it.step.generation == self.role.relay;
        self.groups.iter().all(is_copied)
    }
}

impl Group {
    /// Takes a step as the applier of a real group does: once, and only if it fits the mode.
    pub(super) fn take(&mut self, number: StepNumber, action: Action) {
        if number <= self.step {
            return;
        }
        self.mode = match (action, self.mode) {
            (Action::Thaw, Mode::Following) => return,
            (Action::Thaw | Action::Open, _) => Mode::Writable,
            (Action::Freeze, Mode::Writable) => Mode::Frozen,
            (Action::Freeze, mode) => mode,
            (Action::Follow(writes), _) => {
                self.writes = writes;
                Mode::Following
            }
        };
        self.step = number;
    }
}

/// Each cluster has one peer, so the addresses do not matter.
pub(super) fn urls() -> Vec<String> {
    vec!["http://peer".to_owned()]
}
