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
    previous_round: Duration,
    last_round: Duration,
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
/// An election or a short outage does not explain a round of this length.
const LONG_ROUND: Duration = Duration::from_secs(15);

impl Switchover {
    /// What the driver must do next.
    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// The last round of catching up, if it has outlasted a long one. The backlog is then growing, so the driver must give up.
    pub fn growing_round(&self) -> Option<Duration> {
        [LONG_ROUND, self.previous_round, self.last_round].is_sorted().then_some(self.last_round)
    }

    /// The work of the present stage has succeeded, after `took`.
    pub fn finish_stage(&mut self, took: Duration) {
        if self.stage == Stage::CatchUp {
            self.rounds += 1;
            self.previous_round = std::mem::replace(&mut self.last_round, took);
        }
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
    fn only_long_rounds_that_grow_end_the_attempt() {
        for (rounds, growing) in [([27, 50], Some(50)), ([50, 27], None), ([2, 50], None), ([1, 2], None)] {
            let mut attempt = Switchover::default();
            attempt.finish_stage(LONG_ROUND);
            for seconds in rounds {
                assert_eq!(attempt.growing_round(), None);
                attempt.finish_stage(Duration::from_secs(seconds));
            }
            assert_eq!(attempt.growing_round(), growing.map(Duration::from_secs), "{rounds:?}");
        }
    }

    #[test]
    fn a_commit_before_the_last_cut_is_stopped() {
        let attempt = Switchover { stage: Stage::LastCut, ..Switchover::default() };
        let commit = move || west(Phase::Switching).commit_switchover(&attempt, NEXT_TIMELINE, Vec::new());
        assert_eq!(broken_invariant(commit), "FrozenBeforeOpened");
    }
}
