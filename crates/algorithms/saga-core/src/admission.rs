//! What a transaction asks of the [`Scheduler`](crate::Scheduler), and whether a new saga can finish in time.
//!
//! The order of calls alone does not survive an overload: the queue grows until each saga begins just before its time-out, and then
//! all calls go to sagas that are rolled back. So such a saga is refused before it is stored.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::progress::Target;
use crate::scheduler::{Call, Destination, Priority};
use crate::transaction::{Callback, Status, TransType, Transaction};

/// The wait may take one part in this many of the time that a saga's calls leave. The rest is for errors of the estimate, and for
/// the waits between its steps.
const SPARE_TIME_PARTS: u32 = 2;
/// A wait of one part in this many of a saga's time is always accepted. A destination's mean may come from slower calls than this saga's.
const SHORT_WAIT_PARTS: u32 = 10;

/// What a new transaction can expect of a destination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Estimate {
    /// Until its first call begins. Zero while no call waits there.
    pub wait: Duration,
    /// For each call.
    pub call_time: Duration,
}

/// A new saga would wait too long for its turn.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the saga was not stored: it would wait {:.1} s behind other calls to {address}, and could not finish within {} s",
    wait.as_secs_f64(),
    time_limit.as_secs()
)]
pub struct Overloaded {
    /// The destination with the longest wait.
    pub address: String,
    /// At all its destinations together.
    pub wait: Duration,
    /// The time that the saga has.
    pub time_limit: Duration,
    /// When the queue will be short enough, if nothing more arrives.
    pub retry_after: Duration,
}

impl Transaction {
    /// How one of its pending calls is queued.
    pub fn call_for(&self, target: Target) -> Call {
        let destination = self.destination_of(self.callback(target));
        let is_done = |call: &Callback| call.status == Status::Succeed && !call.url.is_empty();
        let has_begun = match (target, self.trans_type) {
            (Target::CheckBack, _) => false,
            (Target::Undo(_), _) | (Target::Forward(_), TransType::Tcc | TransType::Xa) => true,
            (Target::Forward(_), _) => self.branches.iter().any(|branch| is_done(&branch.forward)),
        };
        let is_left = |call: &Callback| {
            call.status == Status::Prepared && call.url.host_and_port() == destination.address
        };
        let branches = self.branches.iter();
        let calls_left = match target {
            Target::CheckBack => 1,
            // These are queued together, so each counts only itself.
            _ if self.options.is_concurrent || self.trans_type == TransType::Xa => 1,
            Target::Forward(_) => branches.filter(|branch| is_left(&branch.forward)).count(),
            Target::Undo(_) => branches.filter(|branch| branch.needs_undo && is_left(&branch.undo)).count(),
        };
        let priority = if has_begun { Priority::Begun } else { Priority::New };
        Call { destination, priority, calls_left: calls_left as u32 }
    }

    /// Refuses a new saga that would wait too long to finish within `time_limit`. Without a queue, nothing is refused.
    pub fn admit(
        &self,
        time_limit: Duration,
        estimate_of: &dyn Fn(&Destination) -> Estimate,
    ) -> Result<(), Overloaded> {
        let mut waits = BTreeMap::new();
        let mut running = Duration::ZERO;
        for action in self.branches.iter().map(|branch| &branch.forward).filter(|call| !call.url.is_empty()) {
            let destination = self.destination_of(action);
            let Estimate { wait, call_time } = estimate_of(&destination);
            waits.insert(destination.address, wait);
            running = if self.options.is_concurrent { running.max(call_time) } else { running + call_time };
        }
        let wait: Duration = waits.values().sum();
        let spare = time_limit.saturating_sub(running);
        let wait_max = (spare / SPARE_TIME_PARTS).max(time_limit / SHORT_WAIT_PARTS);
        if wait <= wait_max {
            return Ok(());
        }
        let (address, _) = waits.into_iter().max_by_key(|(_, wait)| *wait).expect("a wait has a destination");
        Err(Overloaded { address, wait, time_limit, retry_after: wait - wait_max })
    }

    fn destination_of(&self, call: &Callback) -> Destination {
        Destination { user: self.owner.clone(), address: call.url.host_and_port().to_owned() }
    }
}
