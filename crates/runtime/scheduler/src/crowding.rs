//! Whether a thread's rounds keep serving several groups, one after the other.
//!
//! Such a thread would limit a member to what one core can do, so it should leave the groups to a pool. A thread that serves one group at
//! a time does that work itself, because a wake-up would only add to it.

use std::cell::Cell;

/// A round of this many groups is crowded.
const GROUPS_MIN: u32 = 3;

/// A crowded round adds 3 to the score and any other takes 1, so it rises while over a quarter of the rounds are crowded.
const SCORE_ON: u32 = 16;
const SCORE_MAX: u32 = 64;

#[derive(Clone, Copy)]
struct Crowding {
    /// In the current round.
    groups: u32,
    score: u32,
}

thread_local! {
    static CROWDING: Cell<Crowding> = const { Cell::new(Crowding { groups: 0, score: 0 }) };
}

/// Counts a group in this thread's round, and returns whether its recent rounds were crowded.
pub(crate) fn count_group() -> bool {
    let Crowding { groups, score } = CROWDING.get();
    CROWDING.set(Crowding { groups: groups.saturating_add(1), score });
    score >= SCORE_ON
}

pub(crate) fn end_round() {
    let Crowding { groups, score } = CROWDING.get();
    let score = match groups {
        0 => return,
        GROUPS_MIN.. => (score + 3).min(SCORE_MAX),
        _ => score.saturating_sub(1),
    };
    CROWDING.set(Crowding { groups: 0, score });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::round;

    /// The verdict after many rounds, whose sizes repeat `groups`.
    fn is_crowded_after(groups: &[u32]) -> bool {
        for count in groups.repeat(100) {
            round(|| (0..count).filter(|_| count_group()).count());
        }
        round(count_group)
    }

    #[test]
    fn only_a_thread_that_often_serves_several_groups_is_crowded() {
        assert!(!is_crowded_after(&[1, 2]));
        assert!(!is_crowded_after(&[500, 1, 1, 1, 1, 1, 1, 1]), "heartbeats fall together now and then");
        assert!(is_crowded_after(&[5, 1, 0, 0, 0]));
        assert!(is_crowded_after(&[16]));
        assert!(!is_crowded_after(&[1]), "one busy group is left");
    }
}
