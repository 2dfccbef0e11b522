//! The requests that a backend has not answered, and what they say about it.
//!
//! A stream is answered when its head comes. A long poll looks like a request to a frozen backend, and three rules tell them apart:
//! - A request does not count once its backend has answered any other.
//! - A backend is not silent while it has no more overdue requests than one that answers.
//! - A silent backend may compete for one more request, each time that its silence has grown fourfold.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use types::Time;

/// A request is overdue after so many typical latencies, or after the minimum.
const OVERDUE_LATENCIES: f64 = 4.0;
const OVERDUE_MIN: Duration = Duration::from_millis(250);
/// The pause before a trial, as a multiple of the silence before the last request.
const TRIAL_BACKOFF: u32 = 3;
/// A backend is reported after so many requests in a row without a good answer, over at least this long.
const STUCK_REQUESTS_MIN: usize = 3;
const STUCK_AFTER: Duration = Duration::from_secs(10);
/// Older failures are not reported: the backend may have recovered unseen.
const FAILURES_RECENT: Duration = Duration::from_secs(60);

/// When a request was sent, and its serial number in the pool.
pub(super) type Sent = (Time, u64);

/// A backend that answers nothing well, while another does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stuck {
    /// The requests and probes that it has failed or left unanswered since its last good answer.
    pub requests: usize,
    /// The time since the first of them.
    pub duration: Duration,
    /// Whether it takes no connection.
    pub is_unreachable: bool,
}

impl fmt::Display for Stuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_unreachable {
            return write!(f, "takes no connection, and has not answered for {} s", self.duration.as_secs());
        }
        write!(
            f,
            "has failed or not answered its last {} requests, over {} s",
            self.requests,
            self.duration.as_secs()
        )
    }
}

#[derive(Debug, Default)]
pub(super) struct Unanswered {
    /// Oldest first.
    awaited: VecDeque<Sent>,
    /// The requests up to here were sent before the latest good answer.
    excused_upto: Sent,
    /// How many of `awaited` that covers.
    excused: usize,
    /// The youngest request that was answered well.
    newest_answered: Sent,
    failures: Option<Failures>,
}

/// Those since the last good answer.
#[derive(Clone, Copy, Debug)]
struct Failures {
    count: usize,
    first_sent_at: Time,
    last_at: Time,
}

/// What is normal in a pool at one moment.
#[derive(Clone, Copy)]
pub(super) struct Baseline {
    pub(super) now: Time,
    pub(super) overdue_after: Duration,
    /// The overdue requests of a backend that answers.
    pub(super) long_polls: usize,
}

pub(super) fn overdue_after(typical_latency: Option<f64>) -> Duration {
    let seconds = typical_latency.unwrap_or(0.0) * OVERDUE_LATENCIES;
    if seconds <= OVERDUE_MIN.as_secs_f64() { OVERDUE_MIN } else { Duration::from_secs_f64(seconds) }
}

impl Unanswered {
    /// Threads read the clock before they take the pool's lock, so times may come slightly out of order.
    pub(super) fn add(&mut self, request: Sent) {
        if self.awaited.back().is_none_or(|newest| *newest < request) {
            self.awaited.push_back(request);
        } else {
            self.awaited.insert(self.awaited.partition_point(|other| *other < request), request);
        }
        self.excused += usize::from(request <= self.excused_upto);
    }

    /// Most answers come in order, so the oldest request is looked at before any search.
    pub(super) fn remove(&mut self, request: Sent) {
        let removed = match self.awaited.front() {
            Some(oldest) if *oldest == request => self.awaited.pop_front(),
            Some(oldest) if *oldest < request => {
                self.awaited.binary_search(&request).ok().and_then(|index| self.awaited.remove(index))
            }
            _ => None,
        };
        self.excused -= usize::from(removed.is_some() && request <= self.excused_upto);
    }

    /// Records a good answer. Returns whether a younger request was answered first.
    pub(super) fn succeed(&mut self, request: Sent) -> bool {
        self.excuse();
        self.newest_answered = self.newest_answered.max(request);
        request < self.newest_answered
    }

    pub(super) fn fail(&mut self, now: Time, (first_sent_at, _): Sent) {
        let failures = self.failures.get_or_insert(Failures { count: 0, first_sent_at, last_at: now });
        failures.count += 1;
        failures.last_at = now;
    }

    /// Nothing that has happened so far counts against the backend any more.
    pub(super) fn excuse(&mut self) {
        self.excused_upto = self.awaited.back().copied().unwrap_or_default();
        self.excused = self.awaited.len();
        self.failures = None;
    }

    /// The age of the oldest request that counts.
    pub(super) fn silence(&self, now: Time) -> Duration {
        self.awaited.get(self.excused).map_or(Duration::ZERO, |(sent_at, _)| now.since(*sent_at))
    }

    pub(super) fn overdue(&self, now: Time, after: Duration) -> usize {
        let is_overdue = |(sent_at, _): &Sent| now.since(*sent_at) >= after;
        if self.awaited.front().is_some_and(is_overdue) {
            self.awaited.partition_point(is_overdue)
        } else {
            0
        }
    }

    /// Whether the backend is to be passed over.
    pub(super) fn is_silent(&self, baseline: &Baseline) -> bool {
        let Some((last_sent_at, _)) = self.awaited.back().filter(|_| self.is_suspect(baseline)) else {
            return false;
        };
        baseline.now.since(*last_sent_at)
            < self.silence(*last_sent_at).max(baseline.overdue_after) * TRIAL_BACKOFF
    }

    pub(super) fn stuck(&self, baseline: &Baseline) -> Option<Stuck> {
        let mut stuck = Stuck { requests: 0, duration: Duration::ZERO, is_unreachable: false };
        if self.is_suspect(baseline) {
            stuck.requests = self.awaited.len() - self.excused;
            stuck.duration = self.silence(baseline.now);
        }
        if let Some(failures) = self.failures.filter(|it| baseline.now.since(it.last_at) < FAILURES_RECENT) {
            stuck.requests += failures.count;
            stuck.duration = stuck.duration.max(failures.last_at.since(failures.first_sent_at));
        }
        (stuck.requests >= STUCK_REQUESTS_MIN && stuck.duration >= STUCK_AFTER).then_some(stuck)
    }

    fn is_suspect(&self, &Baseline { now, overdue_after, long_polls }: &Baseline) -> bool {
        self.silence(now) >= overdue_after && self.overdue(now, overdue_after) > long_polls
    }
}

#[cfg(test)]
mod tests {
    use types::Rng;

    use super::*;

    #[test]
    fn the_count_of_excused_requests_follows_any_order_of_requests_and_answers() {
        let (mut rng, mut unanswered, mut sent) = (Rng::new(1), Unanswered::default(), Vec::new());
        for serial in 1..2_000 {
            match (rng.below(4), rng.pick(&sent[sent.len().saturating_sub(8)..])) {
                (0, _) => unanswered.excuse(),
                (1 | 2, Some(request)) => unanswered.remove(*request),
                _ => {
                    let request = (Time(serial + rng.below(10)), serial);
                    unanswered.add(request);
                    sent.push(request);
                }
            }
            let excused = unanswered.awaited.iter().filter(|request| **request <= unanswered.excused_upto);
            assert_eq!(unanswered.excused, excused.count());
            assert!(unanswered.awaited.iter().is_sorted());
        }
    }
}
