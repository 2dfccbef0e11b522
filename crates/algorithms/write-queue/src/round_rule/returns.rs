//! Learns whether the clients that are answered write again together.
//!
//! Each answer is matched with one later write, which must come in time. If the log has fallen idle, that time counts from the first
//! write that follows. Looping clients and repeated bursts match nearly all of their answers.
//!
//! It matches answers and not connections, because gRPC and pools put many clients on one connection.

use std::collections::VecDeque;
use std::time::Duration;

use types::Time;

/// A matched answer adds 1 to the score and an unmatched one takes this much, so it rises while over four in five are matched.
const MISS_PENALTY: usize = 4;

/// Longer than a run of luck.
const SCORE_ON: usize = 64;

/// Looping clients of which a few are late are still awaited.
const SCORE_MAX: usize = 256;

/// After a longer pause, a write is no sign that the clients of the last burst are coming too.
const PAUSE_MAX: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Returns {
    /// The answers without a match, oldest first.
    unmatched: VecDeque<Answers>,
    /// The sum of their counts.
    expected: usize,
    score: usize,
    /// How long the clients of the latest answers may take.
    allowance: Duration,
}

#[derive(Debug)]
struct Answers {
    round: u64,
    count: usize,
    deadline: Time,
    /// Whether the deadline counts from a first return. It moves only once, or a client that has left would be expected for ever.
    is_renewed: bool,
}

impl Returns {
    /// Whether the clients that are answered next can be expected back together.
    #[inline]
    pub(super) fn are_prompt(&self) -> bool {
        self.score >= SCORE_ON
    }

    /// How many answered clients have not written again.
    #[inline]
    pub(super) fn expected(&self) -> usize {
        self.expected
    }

    /// When the last of them is late.
    #[inline]
    pub(super) fn deadline(&self) -> Time {
        self.unmatched.back().map_or(Time(0), |answers| answers.deadline)
    }

    /// Expects `count` clients of `round` back within `allowance`.
    pub(super) fn expect(&mut self, now: Time, round: u64, count: usize, allowance: Duration) {
        self.expected += count;
        self.allowance = allowance;
        let earlier = self.unmatched.pop_back_if(|answers| answers.round == round);
        let count = count + earlier.map_or(0, |answers| answers.count);
        self.unmatched.push_back(Answers { round, count, deadline: now + allowance, is_renewed: false });
    }

    /// A write has found the log idle, so the time of the expected clients begins again.
    #[inline]
    pub(super) fn handle_first_return(&mut self, now: Time) {
        let can_wait = |answers: &&mut Answers| !answers.is_renewed && now <= answers.deadline + PAUSE_MAX;
        for answers in self.unmatched.iter_mut().rev().take_while(can_wait) {
            answers.deadline = now + self.allowance;
            answers.is_renewed = true;
        }
    }

    /// Gives up on the clients that are late, and returns whether there were any.
    #[inline]
    pub(super) fn expire(&mut self, now: Time) -> bool {
        let before = self.expected;
        while let Some(late) = self.unmatched.front().filter(|answers| answers.deadline < now) {
            self.expected -= late.count;
            self.score = self.score.saturating_sub(MISS_PENALTY * late.count);
            self.unmatched.pop_front();
        }
        self.expected < before
    }

    #[inline]
    pub(super) fn handle_arrived(&mut self, mut count: usize) {
        while count > 0
            && let Some(oldest) = self.unmatched.front_mut()
        {
            let matched = count.min(oldest.count);
            count -= matched;
            oldest.count -= matched;
            self.expected -= matched;
            self.score = (self.score + matched).min(SCORE_MAX);
            if oldest.count == 0 {
                self.unmatched.pop_front();
            }
        }
    }
}
