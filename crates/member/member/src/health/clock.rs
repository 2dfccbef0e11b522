//! Finds the time that most members agree on, and sets back the groups that are ahead of it.
//!
//! ```text
//!   Unheard ──a majority answers──▶ Disputed ──a majority's clocks agree──▶ Confirmed
//! ```
//!
//! A confirmed time stays confirmed: the monotonic clock carries it, and only a majority can move it.

use std::time::Duration;

use node::cluster_time::{self, Agreement, Offset, TOLERANCE_MS};
use serving::health::Condition;
use sim_hooks::{planted, reached};
use types::{ColdSort, WallTime};

use super::replicas::name_of;
use crate::Context;

/// A clock or a group that is further from the agreed time is wrong. Two members' own errors add up to less.
const WRONG_MS: u64 = 4 * TOLERANCE_MS;

/// After so many rounds with a leader but without the clocks of a majority, a member goes by its own.
const UNHEARD_ROUNDS_MAX: u32 = 60;

const RESET_TIMEOUT: Duration = Duration::from_secs(1);

pub struct ClockWatch {
    agreement: Agreement,
    unheard_rounds: u32,
}

/// What one round has found.
struct Round<'a> {
    own: Offset,
    /// `None` for a voter that was not heard.
    others: &'a [Option<Offset>],
    /// The latest time in this member's logs. A clock that is behind it is wrong.
    logged: Offset,
    has_leader: bool,
}

/// The sorted clocks of at least a majority.
struct Clocks {
    sorted: Vec<Offset>,
    majority: usize,
}

/// Call it before the first replica starts, so that none stamps an entry with a clock that nobody has checked.
pub fn distrust_own() {
    planted!(StartTrustsOwnClock => return);
    cluster_time::set(Agreement::Unheard);
}

impl ClockWatch {
    pub fn start() -> ClockWatch {
        let agreement = Agreement::Unheard;
        planted!(StartTrustsOwnClock => let agreement = Agreement::Confirmed(own_clock()));
        ClockWatch { agreement, unheard_rounds: 0 }
    }

    /// Acts on the first readings of a round, if they confirm a time already. A start then does not wait for a silent member.
    pub fn confirm_early(&mut self, others: &[Option<Offset>]) {
        let own = own_clock();
        if !matches!(self.agreement, Agreement::Confirmed(_))
            && let Some(clocks) = Clocks::of(own, others)
            && let Some(agreed) = clocks.confirmed(own)
        {
            self.agreement = Agreement::Confirmed(agreed);
            cluster_time::set(self.agreement);
        }
    }

    /// Acts on one round's readings. Returns what is wrong.
    pub fn compare(&mut self, context: &Context, others: &[Option<Offset>]) -> Vec<Condition> {
        let own = own_clock();
        let groups = context.keyspaces.groups();
        let logged = groups.iter().map(|group| group.node.time()).max().unwrap_or(WallTime(i64::MIN));
        let has_leader = groups.iter().any(|group| group.node.leader().is_some());
        let round = Round { own, others, logged: Offset::of(logged, Duration::ZERO), has_leader };
        let is_majority_near = self.update(&round);
        if self.agreement != Agreement::Unheard {
            cluster_time::set(self.agreement);
        }
        let mut conditions = if is_majority_near { set_back_groups(context) } else { Vec::new() };
        conditions.extend(condition(self.agreement, own));
        conditions
    }

    /// Returns whether the clocks of a majority are near the agreed time in this round.
    fn update(&mut self, round: &Round<'_>) -> bool {
        let Some(clocks) = Clocks::of(round.own, round.others) else {
            // Waiting for a quorum does not count, or a member that starts first would trust its clock by the time that it can lead.
            self.unheard_rounds = if round.has_leader { self.unheard_rounds.saturating_add(1) } else { 0 };
            if self.unheard_rounds > UNHEARD_ROUNDS_MAX {
                self.agreement = Agreement::Confirmed(round.own);
            }
            return false;
        };
        self.unheard_rounds = 0;
        let (earliest, latest) = clocks.bounds();
        let confirmed = match self.agreement {
            // Of two clocks that differ, the one that has not jumped is right.
            Agreement::Confirmed(agreed) => Some(agreed.clamp(earliest, latest)),
            Agreement::Alone | Agreement::Unheard | Agreement::Disputed { .. } => clocks.confirmed(round.own),
        };
        let Some(agreed) = confirmed else {
            reached!("a starting member hears clocks that differ, and cannot tell which is right");
            self.agreement = Agreement::Disputed { earliest, likely: clocks.likely(round.logged), latest };
            return false;
        };
        self.agreement = Agreement::Confirmed(agreed);
        clocks.is_majority_near(agreed)
    }
}

impl Clocks {
    fn of(own: Offset, others: &[Option<Offset>]) -> Option<Clocks> {
        let majority = others.len().div_ceil(2) + 1;
        let mut sorted: Vec<_> = others.iter().flatten().copied().chain([own]).collect();
        sorted.cold_sort();
        (sorted.len() >= majority).then_some(Clocks { sorted, majority })
    }

    /// A majority has reached the first time, and a majority has not passed the second. Each includes a clock that is right.
    fn bounds(&self) -> (Offset, Offset) {
        (self.sorted[self.sorted.len() - self.majority], self.sorted[self.majority - 1])
    }

    /// The time nearest to `own`, if the bounds are close enough to count as one.
    fn confirmed(&self, own: Offset) -> Option<Offset> {
        let (earliest, latest) = self.bounds();
        (earliest.0.abs_diff(latest.0) <= TOLERANCE_MS).then(|| own.clamp(earliest, latest))
    }

    /// The median. Of two middle clocks it is the earlier one, which expires nothing early, unless the logs refute only that one.
    fn likely(&self, logged: Offset) -> Offset {
        let middle = [self.sorted[(self.sorted.len() - 1) / 2], self.sorted[self.sorted.len() / 2]];
        let is_possible = |clock: &Offset| clock.0.saturating_add_unsigned(WRONG_MS) >= logged.0;
        middle.into_iter().find(is_possible).unwrap_or(middle[0])
    }

    fn is_majority_near(&self, time: Offset) -> bool {
        self.sorted.iter().filter(|clock| clock.0.abs_diff(time.0) <= TOLERANCE_MS).count() >= self.majority
    }
}

fn condition(agreement: Agreement, own: Offset) -> Option<Condition> {
    match agreement {
        Agreement::Confirmed(agreed) if own.0.abs_diff(agreed.0) > WRONG_MS => {
            let side = if own > agreed { "ahead of" } else { "behind" };
            let seconds = own.0.abs_diff(agreed.0) / 1000;
            Some(Condition::warning(
                "clock_wrong",
                format_args!(
                    "its clock is {seconds} s {side} the cluster's time, and is not used for expiry"
                ),
                "correct the clock; chronyc tracking shows its state",
            ))
        }
        Agreement::Disputed { earliest, latest, .. } if earliest.0.abs_diff(latest.0) > WRONG_MS => {
            let seconds = earliest.0.abs_diff(latest.0) / 1000;
            Some(Condition::warning(
                "clock_unconfirmed",
                format_args!(
                    "the members' clocks are {seconds} s apart, and no majority agrees; time-outs and retention can last that much longer"
                ),
                "correct the wrong clock, or start the members that are down; chronyc tracking shows a clock's state",
            ))
        }
        Agreement::Alone | Agreement::Unheard | Agreement::Disputed { .. } | Agreement::Confirmed(_) => None,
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
        planted!(ClockFreezesExpiry => continue);
        let cause =
            format!("a wrong clock has moved the time of {} {} s ahead", name_of(&group), ahead_ms / 1000);
        if group.node.trusts_peers() {
            context.host.spawn(async move {
                // The next round tries again.
                if group.node.reset_time(RESET_TIMEOUT).await.is_ok() {
                    tracing::warn!("{cause}; it is now set back");
                }
            });
        } else {
            let advice = "under PBFT it cannot go back, so expiry by the time of day is frozen until the clocks reach it";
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
        assert_eq!(after(0, 0, &[Some(-DAY), Some(-DAY), Some(0), Some(0)]), (0, true));
        assert_eq!(after(0, 0, &[Some(DAY), Some(DAY), None, None]), (0, false));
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
    fn a_starting_member_needs_a_majority_to_confirm_a_time() {
        let start = |own, others: &[_]| round(Agreement::Unheard, own, others, -2 * DAY).0;
        assert_eq!(start(DAY, &[]), Agreement::Confirmed(Offset(DAY)));
        assert_eq!(start(0, &[Some(5), None]), Agreement::Confirmed(Offset(0)));
        assert_eq!(start(DAY, &[Some(0), Some(5)]), Agreement::Confirmed(Offset(5)));
        assert_eq!(start(DAY, &[None, None]), Agreement::Unheard);
        assert_eq!(start(DAY, &[Some(0), None]), disputed(0, 0, DAY));
        assert_eq!(start(0, &[Some(DAY), None]), disputed(0, 0, DAY));
        assert_eq!(start(-DAY, &[Some(0), Some(0), None, None]), disputed(-DAY, 0, 0));

        let (agreement, _) = round(disputed(0, 0, DAY), DAY, &[Some(0), Some(0)], 0);
        assert_eq!(agreement, Agreement::Confirmed(Offset(0)), "the third member has returned");
    }

    #[test]
    fn a_clock_that_is_behind_the_log_is_not_followed() {
        let start = |logged| round(Agreement::Unheard, -DAY, &[Some(0), None], logged).0;
        assert_eq!(start(-60_000), disputed(-DAY, 0, 0));
        assert_eq!(start(DAY), disputed(-DAY, -DAY, 0), "the log refutes both");
    }

    #[test]
    fn a_member_goes_by_its_own_clock_only_after_long_with_a_leader_and_no_readings() {
        for (has_leader, expected) in [(true, Agreement::Confirmed(Offset(0))), (false, Agreement::Unheard)] {
            let mut watch = ClockWatch { agreement: Agreement::Unheard, unheard_rounds: UNHEARD_ROUNDS_MAX };
            watch.update(&Round { own: Offset(0), others: &[None, None], logged: Offset(0), has_leader });
            assert_eq!(watch.agreement, expected);
        }
    }

    #[test]
    fn a_dispute_is_reported_without_blaming_a_clock() {
        let name = |agreement| condition(agreement, Offset(DAY)).map(|condition| condition.name.to_string());
        assert_eq!(name(disputed(0, 0, DAY)).as_deref(), Some("clock_unconfirmed"));
        assert_eq!(name(Agreement::Confirmed(Offset(0))).as_deref(), Some("clock_wrong"));
        assert_eq!(name(disputed(DAY - 700, DAY - 700, DAY)), None);
    }

    fn disputed(earliest: i64, likely: i64, latest: i64) -> Agreement {
        Agreement::Disputed { earliest: Offset(earliest), likely: Offset(likely), latest: Offset(latest) }
    }

    fn round(agreement: Agreement, own: i64, others: &[Option<i64>], logged: i64) -> (Agreement, bool) {
        let mut watch = ClockWatch { agreement, unheard_rounds: 0 };
        let others: Vec<_> = others.iter().map(|clock| clock.map(Offset)).collect();
        let round = Round { own: Offset(own), others: &others, logged: Offset(logged), has_leader: true };
        let is_majority_near = watch.update(&round);
        (watch.agreement, is_majority_near)
    }

    fn after(agreed: i64, own: i64, others: &[Option<i64>]) -> (i64, bool) {
        match round(Agreement::Confirmed(Offset(agreed)), own, others, 0) {
            (Agreement::Confirmed(agreed), is_majority_near) => (agreed.0, is_majority_near),
            (other, _) => panic!("a confirmed time has become {other:?}"),
        }
    }
}
