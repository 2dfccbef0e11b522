//! Answers a request that may write like a read, if it turns out to change nothing.
//!
//! ```text
//!   forecast, on any state ──would write──▶ the log
//!        └──▶ lease or barrier ──▶ attempt ──meets a write──▶ the log
//!                                     └──▶ the answer
//! ```
//!
//! **Invariant** `TrialIsARead`: the attempt sees every write that was acknowledged before the request, so its answer is linearizable.
//! The forecast may be stale. It only spares a request that does write the barrier and the attempt.

use std::time::Duration;

use redis_machine::{Outcome, Request, StateGuard};
use sim_hooks::{planted, reached};
use tokio::time::timeout;

use super::{Mode, Shard, traffic};

/// A slower barrier means that the leader is in trouble. The request then waits for the next one as a write, with all of a write's time.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a forecast waits for the state while entries are applied. An overloaded replica applies them without a break. The request must
/// then wait in the log's queue, which gives each kind of write its turn, and drops those whose clients have left.
const FORECAST_TIMEOUT: Duration = Duration::from_millis(50);

impl Shard {
    /// The outcome of a request that changes nothing. `None` if it has had no effect, and must be [run](Shard::run) in the log.
    pub(crate) async fn try_as_read(&self, request: &Request) -> Option<Outcome> {
        // A mirror refuses a write whatever it would do.
        if self.node().is_read_only() {
            return None;
        }
        if !self.forecast(request).await {
            return None;
        }
        planted!(EmptyPopReadsStaleReplica => return self.read(request, Mode::Log).await);
        let is_current = self.node().is_read_local();
        planted!(ScriptReadsOldState => let is_current = is_current || super::long_script::has_script(request));
        if !is_current {
            // A failure here is not an answer. The caller logs the request, and reports the error of that proposal.
            self.node().leader()?;
            self.node().read_barrier(BARRIER_TIMEOUT).await.ok()?;
        }
        let outcome = self.read(request, Mode::Log).await;
        reached!("a request that seemed to change nothing is logged after its barrier", if outcome.is_none() && !is_current);
        reached!("a request that changes nothing is answered after a barrier", if outcome.is_some() && !is_current);
        if outcome.is_some() {
            traffic::record(&self.node().metrics().traffic, request);
        }
        outcome
    }

    /// As [`may_change_nothing`]. `false` if the state is not free in time.
    async fn forecast(&self, request: &Request) -> bool {
        let look = |state: &StateGuard<'_>| may_change_nothing(state, request, self.read_time_ms());
        // The state is mostly free, and a timer would cost more than the forecast.
        if let Some(state) = self.reader().try_lock() {
            return look(&state);
        }
        Box::pin(timeout(FORECAST_TIMEOUT, self.inspect(look))).await.unwrap_or(false)
    }
}

/// The forecast.
#[inline]
pub(crate) fn may_change_nothing(state: &StateGuard<'_>, request: &Request, now_ms: i64) -> bool {
    match request {
        Request::Batch(batch) => state.may_change_nothing(batch, now_ms),
        Request::Memcached(batch) => state.read_memcached(batch, now_ms).is_some(),
        _ => false,
    }
}
