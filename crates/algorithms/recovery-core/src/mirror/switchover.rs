//! The mirror's side of a switchover: a two-phase commit that it coordinates.
//!
//! ```text
//!   Prepare ──▶ CatchUp (until a round is short) ──▶ Freeze ──▶ LastCut ──▶ Complete ──commit──▶ Opening
//! ```
//!
//! The stage is not stored. A new driver begins at `Prepare`, since each stage can be repeated.

use std::time::Duration;

use types::assert_invariant;

use super::role::{Change, Part, Role};

/// One attempt at a switchover.
#[derive(Clone, Copy, Debug, Default)]
pub struct Switchover {
    stage: Stage,
    rounds: u32,
}

/// What the driver must do next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// Ask the source whether it could follow afterwards.
    #[default]
    Prepare,
    /// Receive and apply a cut, so that little is left for the time in which nobody takes writes.
    CatchUp,
    /// Have the source stop its writes.
    Freeze,
    /// Receive and apply a cut of the frozen source.
    LastCut,
    /// Call [`Role::commit_switchover`].
    Complete,
}

/// The source is frozen once a round of catching up is this short, or after so many rounds.
const CAUGHT_UP: Duration = Duration::from_millis(750);
const ROUNDS_MAX: u32 = 20;

impl Switchover {
    /// What the driver must do next.
    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// The work of the present stage has succeeded, after `took`.
    pub fn finish_stage(&mut self, took: Duration) {
        self.rounds += u32::from(self.stage == Stage::CatchUp);
        self.stage = match self.stage {
            Stage::Prepare => Stage::CatchUp,
            Stage::CatchUp if took >= CAUGHT_UP && self.rounds < ROUNDS_MAX => Stage::CatchUp,
            Stage::CatchUp => Stage::Freeze,
            Stage::Freeze => Stage::LastCut,
            Stage::LastCut | Stage::Complete => Stage::Complete,
        };
    }
}

impl Role {
    /// The decision. `timeline` is random, and `handback` has the parts that hold the source's data.
    pub fn commit_switchover(&self, attempt: &Switchover, timeline: u64, handback: Vec<Part>) -> Change {
        assert_invariant!(attempt.stage == Stage::Complete, FrozenBeforeOpened, "a commit at {attempt:?}");
        self.change_to(Role { switchover: self.switchover, handback, ..self.opening(timeline) })
    }
}

#[cfg(test)]
mod tests {
    use super::super::role::Phase;
    use super::super::role::tests::{NEXT_TIMELINE, broken_invariant, west};
    use super::*;

    #[test]
    fn the_source_is_frozen_after_a_short_round_or_after_many() {
        for (took, rounds) in [(Duration::ZERO, 1), (CAUGHT_UP, ROUNDS_MAX as usize)] {
            let mut attempt = Switchover::default();
            let mut stages = Vec::new();
            while attempt.stage() != Stage::Complete {
                stages.push(attempt.stage());
                attempt.finish_stage(took);
            }
            let catching_up = vec![Stage::CatchUp; rounds];
            assert_eq!(
                stages,
                [&[Stage::Prepare], &catching_up[..], &[Stage::Freeze, Stage::LastCut]].concat()
            );
        }
    }

    #[test]
    fn a_commit_before_the_last_cut_is_stopped() {
        let attempt = Switchover { stage: Stage::LastCut, rounds: 1 };
        let commit = move || west(Phase::Switching).commit_switchover(&attempt, NEXT_TIMELINE, Vec::new());
        assert_eq!(broken_invariant(commit), "FrozenBeforeOpened");
    }
}
