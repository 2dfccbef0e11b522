//! When a submitter's next proposal may leave: batching by waiting for those before, without a fixed delay.
//!
//! ```text
//!   few proposals under way ──▶ send at once          (few clients: no delay at all)
//!   `proposals_max` of them ──▶ collect until one is executed, or `hold_max` has passed
//! ```
//!
//! The more clients there are, the more gather while proposals are under way, and the less each costs: every
//! proposal wakes each thread of every replica once, however many commands it holds. Nagle's algorithm
//! (RFC 896), with a bound for the case that a proposal is lost, and for disks so slow that they want several
//! writes under way.

use std::collections::VecDeque;
use std::time::Duration;

use types::Time;

/// Decides whether new commands may be proposed now.
#[derive(Clone, Debug)]
pub(crate) struct Pacing {
    proposals_max: usize,
    hold_max: Duration,
    /// Proposals that are neither executed nor too old to wait for: the highest number each carried, and when
    /// it left.
    under_way: VecDeque<(u64, Time)>,
}

impl Pacing {
    /// Nothing is under way. A `hold_max` of zero never holds anything up.
    pub(crate) fn new(proposals_max: usize, hold_max: Duration) -> Pacing {
        Pacing { proposals_max, hold_max, under_way: VecDeque::new() }
    }

    /// Whether to send now. `lowest` is the lowest number without an outcome: all below have been executed.
    pub(crate) fn may_send(&mut self, now: Time, lowest: u64) -> bool {
        let hold_max = self.hold_max;
        self.under_way.retain(|(last, sent_at)| *last >= lowest && now < *sent_at + hold_max);
        self.under_way.len() < self.proposals_max
    }

    /// A proposal left, with numbers up to `last`.
    pub(crate) fn sent(&mut self, now: Time, last: u64) {
        self.under_way.push_back((last, now));
    }

    /// What is under way may be lost: do not wait for it.
    pub(crate) fn reset(&mut self) {
        self.under_way.clear();
    }

    /// When to stop waiting.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.under_way.front().map(|(_, sent_at)| *sent_at + self.hold_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_while_enough_is_under_way_but_not_for_long() {
        let mut pacing = Pacing::new(4, Duration::from_nanos(10));
        for number in 1..=4 {
            assert!(pacing.may_send(Time(number), 1));
            pacing.sent(Time(number), number);
        }
        assert!(!pacing.may_send(Time(5), 1), "number 1 has no outcome");
        assert_eq!(pacing.deadline(), Some(Time(11)));
        assert!(pacing.clone().may_send(Time(11), 1), "it may be lost");
        assert!(pacing.may_send(Time(5), 2));
        pacing.sent(Time(5), 5);
        assert!(!pacing.may_send(Time(5), 2));
    }

    #[test]
    fn zero_never_holds_anything_up() {
        let mut pacing = Pacing::new(1, Duration::ZERO);
        pacing.sent(Time(5), 1);
        assert!(pacing.may_send(Time(5), 1));
    }
}
