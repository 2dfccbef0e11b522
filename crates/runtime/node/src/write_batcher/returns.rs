//! Learns whether clients write again as soon as they are answered.
//!
//! Each answer is matched with one later write, which must come within the time that the answered write took. Looping clients match
//! nearly all of their answers. Clients that arrive at random leave many unmatched, unless they are so many that every batch is large.
//!
//! It matches answers and not connections, because gRPC and pools put many clients on one connection.

use std::collections::VecDeque;

use types::Time;

/// A matched answer adds 1 to the score and an unmatched one takes this much, so it rises while over four in five are matched.
const MISS_PENALTY: usize = 4;

/// Longer than a run of luck.
const SCORE_ON: usize = 64;

/// Looping clients that are all late once are still awaited.
const SCORE_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Returns {
    /// The writes without an answer, by the time of their release.
    in_flight: VecDeque<Writes>,
    in_flight_count: usize,
    /// The answers without a match, by the time at which they count as unmatched.
    expected: VecDeque<Writes>,
    score: usize,
}

#[derive(Debug)]
struct Writes {
    at: Time,
    count: usize,
}

impl Returns {
    /// Whether the clients that are answered next can be expected back at once.
    pub(super) fn are_prompt(&self) -> bool {
        self.score >= SCORE_ON
    }

    pub(super) fn released(&mut self, now: Time, count: usize) {
        self.in_flight.push_back(Writes { at: now, count });
        self.in_flight_count += count;
    }

    /// All but the latest `in_flight` writes have been answered.
    pub(super) fn answered(&mut self, now: Time, in_flight: usize) {
        while let Some(Writes { at, count }) =
            take(&mut self.in_flight, self.in_flight_count.saturating_sub(in_flight))
        {
            self.in_flight_count -= count;
            self.expected.push_back(Writes { at: now + now.since(at), count });
        }
    }

    pub(super) fn arrived(&mut self, now: Time, mut count: usize) {
        while let Some(missed) = self.expected.front().filter(|expected| expected.at < now) {
            self.score = self.score.saturating_sub(MISS_PENALTY * missed.count);
            self.expected.pop_front();
        }
        while let Some(matched) = take(&mut self.expected, count) {
            count -= matched.count;
            self.score = (self.score + matched.count).min(SCORE_MAX);
        }
    }
}

/// Takes up to `count` writes from the first item of `queue`.
fn take(queue: &mut VecDeque<Writes>, count: usize) -> Option<Writes> {
    let first = queue.front_mut().filter(|_| count > 0)?;
    if first.count <= count {
        return queue.pop_front();
    }
    first.count -= count;
    Some(Writes { at: first.at, count })
}
