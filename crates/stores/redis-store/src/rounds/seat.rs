//! How the clients of a merged proposal wait for it, and find their replies in its outcome.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use node::Withdrawal;
use redis_machine::Outcome;
use tokio::sync::SetOnce;

use super::merge::{Replies, part_of, replies_of};
use crate::shard::RunError;

/// The proposer's side. Dropping it tells the clients that the outcome is unknown, unless they have one.
#[derive(Default)]
pub(super) struct Proposed(Arc<Shared>);

/// A client's part in a proposal. Dropping it before the answer withdraws the proposal (`LeavingWithdraws`).
pub struct Seat {
    shared: Arc<Shared>,
    steps: Range<usize>,
}

/// How a proposal has ended for one of its clients.
#[derive(Clone, Copy)]
pub struct Answer<'a> {
    ending: &'a Ending,
    steps: &'a Range<usize>,
}

#[derive(Default)]
struct Shared {
    ending: SetOnce<Ending>,
    withdrawal: Withdrawal,
}

struct Ending {
    /// An empty outcome if nothing has run.
    result: Result<Outcome, RunError>,
    at: Instant,
    elapsed: Duration,
}

impl Proposed {
    pub(super) fn seat(&self, steps: Range<usize>) -> Seat {
        Seat { shared: self.0.clone(), steps }
    }

    pub(super) fn withdrawal(&self) -> Withdrawal {
        self.0.withdrawal.clone()
    }

    /// Wakes the clients. `during` is from the opening of their round until now.
    pub(super) fn end(&self, result: Result<Outcome, RunError>, during: Range<Instant>) {
        self.0.ending.set(Ending { result, at: during.end, elapsed: during.end - during.start }).ok();
    }
}

impl Drop for Proposed {
    fn drop(&mut self) {
        if !self.0.ending.initialized() {
            let now = Instant::now();
            self.end(Err(RunError::Unknown), now..now);
        }
    }
}

impl Seat {
    /// Waits until the proposal has ended. Cancel safe.
    pub async fn answer(&self) -> Answer<'_> {
        Answer { ending: self.shared.ending.wait().await, steps: &self.steps }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        if !self.shared.ending.initialized() {
            self.shared.withdrawal.withdraw();
        }
    }
}

impl<'a> Answer<'a> {
    /// The client's outcome. `None` if its request has not run, and never will.
    ///
    /// # Errors
    /// [`RunError`].
    pub fn outcome(self) -> Result<Option<Outcome>, RunError> {
        Ok(part_of(self.ending.result.as_ref().map_err(RunError::clone)?, self.steps.clone()))
    }

    /// The replies to a Redis client without a copy, if all of its commands have run. Otherwise its [`outcome`](Self::outcome) tells more.
    #[inline]
    pub fn replies(self) -> Option<Replies<'a>> {
        replies_of(self.ending.result.as_ref().ok()?, self.steps.clone())
    }

    /// When it ended. All clients share one reading of the clock.
    #[inline]
    pub fn at(self) -> Instant {
        self.ending.at
    }

    /// How long the first client of the round has waited.
    #[inline]
    pub fn elapsed(self) -> Duration {
        self.ending.elapsed
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_clients_of_a_proposer_that_is_gone_are_told_that_the_outcome_is_unknown() {
        let proposed = Proposed::default();
        let seat = proposed.seat(0..1);
        assert!(seat.answer().now_or_never().is_none());
        drop(proposed);
        assert_eq!(seat.answer().now_or_never().unwrap().outcome(), Err(RunError::Unknown));
    }
}
