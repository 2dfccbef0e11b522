//! Learns whether clients write again as soon as they are answered.
//!
//! Each answer is matched with one later write, which must come in time. Looping clients match nearly all of their answers. Clients that
//! arrive at random leave many unmatched, unless they are so many that every round is large.
//!
//! It matches answers and not connections, because gRPC and pools put many clients on one connection.

use std::collections::VecDeque;

use types::Time;

/// A matched answer adds 1 to the score and an unmatched one takes this much, so it rises while over four in five are matched.
const MISS_PENALTY: usize = 4;

/// Longer than a run of luck.
const SCORE_ON: usize = 64;

/// Looping clients of which a few are late are still awaited.
const SCORE_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Returns {
    /// The answers without a match, oldest first.
    unmatched: VecDeque<Answers>,
    /// The sum of their counts.
    expected: usize,
    score: usize,
}

#[derive(Debug)]
struct Answers {
    round: u64,
    count: usize,
    deadline: Time,
}

impl Returns {
    /// Whether the clients that are answered next can be expected back at once.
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

    /// Expects `count` clients of `round` back by `deadline`.
    pub(super) fn expect(&mut self, round: u64, count: usize, deadline: Time) {
        self.expected += count;
        match self.unmatched.back_mut().filter(|answers| answers.round == round) {
            Some(answers) => *answers = Answers { round, count: answers.count + count, deadline },
            None => self.unmatched.push_back(Answers { round, count, deadline }),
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
