//! Finds the time that most members agree on, and sets back the groups that are ahead of it.

use std::time::Duration;

use node::Feature;
use node::cluster_time::{self, Offset, TOLERANCE_MS};
use serving::health::Condition;
use types::ColdSort;

use super::replicas::name_of;
use crate::Context;

/// A clock or a group that is further from the agreed time is wrong. Two members' own errors add up to less.
const WRONG_MS: u64 = 4 * TOLERANCE_MS;

/// After so many rounds without the clocks of a majority, a member goes by its own.
const UNHEARD_ROUNDS_MAX: u32 = 60;

const RESET_TIMEOUT: Duration = Duration::from_secs(1);

pub struct ClockWatch {
    agreed: Offset,
    unheard_rounds: u32,
}

impl ClockWatch {
    pub fn start() -> ClockWatch {
        let agreed = own_clock();
        cluster_time::agree(agreed);
        ClockWatch { agreed, unheard_rounds: 0 }
    }

    /// Acts on one round's readings, one for each other member. Returns what is wrong.
    pub fn compare(&mut self, context: &Context, others: &[Option<Offset>]) -> Vec<Condition> {
        let own = own_clock();
        let is_confirmed = self.update(own, others);
        cluster_time::agree(self.agreed);
        let mut conditions = if is_confirmed { set_back_groups(context) } else { Vec::new() };
        let error_ms = own.0.abs_diff(self.agreed.0);
        if error_ms > WRONG_MS {
            let side = if own > self.agreed { "ahead of" } else { "behind" };
            conditions.push(Condition::warning(
                "clock_wrong",
                format_args!(
                    "its clock is {} s {side} the cluster's time, and is not used for expiry",
                    error_ms / 1000
                ),
                "correct the clock; chronyc tracking shows its state",
            ));
        }
        conditions
    }

    /// Takes the median. Returns whether the clocks of a majority are near it.
    fn update(&mut self, own: Offset, others: &[Option<Offset>]) -> bool {
        let majority = others.len().div_ceil(2) + 1;
        let mut clocks: Vec<_> = others.iter().flatten().copied().chain([own]).collect();
        if clocks.len() < majority {
            self.unheard_rounds = self.unheard_rounds.saturating_add(1);
            if self.unheard_rounds > UNHEARD_ROUNDS_MAX {
                self.agreed = own;
            }
            return false;
        }
        self.unheard_rounds = 0;
        clocks.cold_sort();
        // Of two middle clocks, the one that has not jumped is right.
        let middle = [clocks[(clocks.len() - 1) / 2], clocks[clocks.len() / 2]];
        self.agreed = self.agreed.clamp(middle[0], middle[1]);
        clocks.iter().filter(|clock| clock.0.abs_diff(self.agreed.0) <= TOLERANCE_MS).count() >= majority
    }
}

fn own_clock() -> Offset {
    Offset::of(cluster_time::system(), Duration::ZERO)
}

/// Returns a condition for each group that is ahead and cannot be set back.
fn set_back_groups(context: &Context) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for group in context.keyspaces.groups().into_iter().filter(|it| it.is_leader() && it.node.is_serving()) {
        let ahead_ms = group.node.time().0.saturating_sub(cluster_time::now().0);
        if ahead_ms <= WRONG_MS.cast_signed() {
            continue;
        }
        sim_hooks::planted!(ClockFreezesExpiry => continue);
        let cause =
            format!("a wrong clock has moved the time of {} {} s ahead", name_of(&group), ahead_ms / 1000);
        if group.node.version().has(Feature::TimeReset) {
            context.host.spawn(async move {
                // The next round tries again.
                if group.node.reset_time(RESET_TIMEOUT).await == Ok(true) {
                    tracing::warn!("{cause}; it is now set back");
                }
            });
        } else {
            let advice =
                "althing upgrade finalize lets it go back; until then, expiry by the time of day is frozen";
            conditions.push(Condition::critical("time_ahead", cause, advice).in_keyspace(&group.keyspace));
        }
    }
    conditions
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    #[test]
    fn a_minority_of_clocks_cannot_move_the_time() {
        assert_eq!(after(0, DAY, &[Some(0), Some(5)]), (5, true));
        assert_eq!(after(DAY, DAY, &[Some(0), Some(5)]), (5, true), "it started with the wrong clock");
        assert_eq!(after(0, 0, &[Some(-DAY), Some(-DAY), Some(0), Some(0)]), (0, true));
        assert_eq!(after(0, DAY, &[Some(0), None]), (0, false));
        assert_eq!(after(0, 0, &[Some(-DAY), None]), (0, false));
        assert_eq!(after(0, DAY, &[None, None]), (0, false));
    }

    #[test]
    fn the_time_follows_a_majority_in_both_directions() {
        assert_eq!(after(DAY, 0, &[Some(0), None]), (0, true));
        assert_eq!(after(0, 0, &[Some(DAY), Some(DAY)]), (DAY, true));
        assert_eq!(after(DAY, 0, &[]), (0, true));
    }

    #[test]
    fn a_member_that_hears_no_clocks_goes_by_its_own_in_the_end() {
        let mut watch = ClockWatch { agreed: Offset(DAY), unheard_rounds: UNHEARD_ROUNDS_MAX };
        assert!(!watch.update(Offset(0), &[None, None]));
        assert_eq!(watch.agreed, Offset(0));
    }

    fn after(agreed: i64, own: i64, others: &[Option<i64>]) -> (i64, bool) {
        let mut watch = ClockWatch { agreed: Offset(agreed), unheard_rounds: 0 };
        let others: Vec<_> = others.iter().map(|clock| clock.map(Offset)).collect();
        let is_confirmed = watch.update(Offset(own), &others);
        (watch.agreed.0, is_confirmed)
    }
}
