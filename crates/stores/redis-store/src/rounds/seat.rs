//! How the clients of a merged proposal wait for it, and find their replies in its outcome.

use std::ops::Range;
use std::sync::Arc;

use node::Withdrawal;
use redis_machine::Outcome;
use serving::lifecycle::RoundTime;
use tokio::sync::SetOnce;
use trace_spans::TraceId;

use super::merge::{Replies, part_of, replies_of};
use crate::shard::RunError;

/// The proposer's side. Dropping it tells the clients that the outcome is unknown, unless they have one.
#[derive(Default)]
pub(super) struct Proposed(Arc<Shared>);

/// A client's part in a proposal. Dropping it before the answer withdraws the proposal (`LeavingWithdraws`).
pub(crate) struct Seat {
    shared: Arc<Shared>,
    steps: Range<usize>,
}

/// Holds a client's [`Answer`].
pub struct Receipt(Seat);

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
    at: RoundTime,
    trace: Option<TraceId>,
}

impl Proposed {
    pub(super) fn seat(&self, steps: Range<usize>) -> Seat {
        Seat { shared: self.0.clone(), steps }
    }

    pub(super) fn withdrawal(&self) -> Withdrawal {
        self.0.withdrawal.clone()
    }

    /// Wakes the clients.
    pub(super) fn end(&self, result: Result<Outcome, RunError>, trace: Option<TraceId>) {
        self.0.ending.set(Ending { result, at: RoundTime::now(), trace }).ok();
    }
}

impl Drop for Proposed {
    fn drop(&mut self) {
        if !self.0.ending.initialized() {
            self.end(Err(RunError::Unknown), None);
        }
    }
}

impl Seat {
    /// Waits until the proposal has ended.
    pub(crate) async fn receipt(self) -> Receipt {
        self.shared.ending.wait().await;
        Receipt(self)
    }
}

impl Receipt {
    /// How the client's request has ended.
    #[inline]
    pub fn answer(&self) -> Answer<'_> {
        let Seat { shared, steps } = &self.0;
        Answer { ending: shared.ending.get().expect("a seat has waited for its receipt"), steps }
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
    pub fn at(self) -> RoundTime {
        self.ending.at
    }

    /// The proposal's trace, if it is recorded.
    #[inline]
    pub fn trace(self) -> Option<TraceId> {
        self.ending.trace
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_request_has_replies_only_if_all_its_steps_ran() {
        let receipt = |steps_run: usize| {
            let ends = (1..=steps_run).map(|step| 5 * step).collect();
            let outcome = Outcome { replies: b"+OK\r\n".repeat(steps_run), ends, ..Outcome::default() };
            let proposed = Proposed::default();
            proposed.end(Ok(outcome), None);
            proposed.seat(0..2).receipt().now_or_never().unwrap()
        };
        assert_eq!(receipt(2).answer().replies().unwrap().ends, [5, 10]);
        assert!(receipt(1).answer().replies().is_none());
        assert_eq!(receipt(1).answer().outcome().unwrap().unwrap().ends, [5]);
        assert_eq!(receipt(0).answer().outcome(), Ok(None));
    }

    /// `LeavingWithdraws`.
    #[test]
    fn only_a_client_that_leaves_before_the_end_withdraws_the_proposal() {
        for has_ended in [false, true] {
            let proposed = Proposed::default();
            let seat = proposed.seat(0..1);
            if has_ended {
                proposed.end(Ok(Outcome::default()), None);
            }
            drop(seat);
            assert_eq!(proposed.withdrawal().is_withdrawn(), !has_ended);
        }
    }

    #[test]
    fn the_clients_of_a_proposer_that_is_gone_are_told_that_the_outcome_is_unknown() {
        let proposed = Proposed::default();
        let mut receipt = std::pin::pin!(proposed.seat(0..1).receipt());
        assert!(receipt.as_mut().now_or_never().is_none());
        drop(proposed);
        assert_eq!(receipt.now_or_never().unwrap().answer().outcome(), Err(RunError::Unknown));
    }
}
