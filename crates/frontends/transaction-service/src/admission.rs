//! Limits open transactions so that a failing participant or a greedy user exhausts only its own share.
//!
//! A share is relative to what is still free, so each further failure leaves room for the rest too.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use http::StatusCode;
use service_kit::ApiError;
use tokio::time::Instant;
use transaction_contract::operation::Target;

use crate::limits::OPEN_MAX;
use crate::record::Record;

/// With fewer open transactions, no share can be exhausted.
pub const UNCONTENDED_MAX: usize = OPEN_MAX / 2;

/// A user may hold this many times what is free. That is more than a participant's share, which leaves room for its other work.
const USER_FACTOR: usize = 3;
const RECOUNT_EVERY: Duration = Duration::from_millis(100);

/// A count of the unfinished transactions.
pub struct Census {
    taken_at: Instant,
    total: usize,
    by_user: HashMap<String, usize>,
    /// By the participants that they may be waiting for.
    by_targets: HashMap<BTreeSet<Target>, usize>,
}

impl Census {
    pub fn new() -> Census {
        Census { taken_at: Instant::now(), total: 0, by_user: HashMap::new(), by_targets: HashMap::new() }
    }

    pub fn is_outdated(&self) -> bool {
        self.taken_at.elapsed() > RECOUNT_EVERY
    }

    pub fn count(&mut self, record: &Record) {
        if record.is_finished() {
            return;
        }
        let undecided = record.targets.iter().filter(|_| record.state.outcome().is_none());
        let awaited = record.pending().map(|branch| &branch.target).chain(undecided);
        *self.by_targets.entry(awaited.cloned().collect()).or_default() += 1;
        if let Some(user) = &record.user {
            *self.by_user.entry(user.clone()).or_default() += 1;
        }
        self.total += 1;
    }

    /// Whether this user may open another transaction.
    pub fn check_user(&self, user: Option<&str>) -> Result<(), ApiError> {
        match user.and_then(|user| self.by_user.get(user)) {
            _ if self.free() == 0 => Err(refusal(self.total, "are open")),
            Some(held) if *held >= USER_FACTOR * self.free() => Err(refusal(*held, "of yours are open")),
            _ => Ok(()),
        }
    }

    /// Whether another transaction may use these participants.
    pub fn check_targets(&self, targets: &BTreeSet<Target>) -> Result<(), ApiError> {
        let waiting =
            self.by_targets.iter().filter(|(awaited, _)| !awaited.is_empty() && awaited.is_subset(targets));
        match waiting.max_by_key(|(_, held)| **held) {
            Some((awaited, held)) if *held >= self.free() => {
                let names: Vec<String> = awaited.iter().map(Target::to_string).collect();
                Err(refusal(*held, &format!("are waiting for {}", names.join(" or "))))
            }
            _ => Ok(()),
        }
    }

    fn free(&self) -> usize {
        OPEN_MAX.saturating_sub(self.total)
    }
}

fn refusal(count: usize, what: &str) -> ApiError {
    let message = format!("{count} transactions {what}; `althing tx list --open` shows them");
    ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too_many_transactions", message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use transaction_contract::xid::{Attempt, TransactionId};

    #[test]
    fn each_failing_participant_and_greedy_user_leaves_room() {
        let mut census = Census::new();
        let mut fill = |user: &str, names: &[&str]| {
            let attempt = Attempt { origin: 1, epoch: 1, sequence: 1 };
            let mut record = Record::new(TransactionId::assigned(attempt), attempt);
            record.user = Some(user.to_owned());
            record.targets = names.iter().map(|name| Target::Resource((*name).to_owned())).collect();
            let before = census.total;
            while census.check_user(Some(user)).and(census.check_targets(&record.targets)).is_ok() {
                census.count(&record);
            }
            census.total - before
        };
        assert_eq!(fill("ann", &["mail"]), 4096);
        assert_eq!(fill("bob", &["mail", "db"]), 0);
        assert_eq!(fill("ann", &[]), 2048);
        assert_eq!(fill("ann", &["db"]), 0);
        assert_eq!(fill("bob", &["db"]), 1024);
    }
}
