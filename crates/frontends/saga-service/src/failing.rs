//! The transactions whose calls keep failing, for `doctor`.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use saga_core::Transaction;
use serving::health::Condition;
use types::sync::lock;

/// A service that restarts is back sooner.
const FAILING_FOR_MAX: Duration = Duration::from_secs(30);

/// By gid.
#[derive(Default)]
pub(crate) struct Failing(Mutex<BTreeMap<String, Failure>>);

struct Failure {
    since: Instant,
    /// The last error, unless the transaction belongs to a user: every user may read a condition.
    error: Option<String>,
}

/// Lists one transaction while its calls fail, and until this is dropped.
pub(crate) struct Tracked<'a> {
    failing: &'a Failing,
    gid: &'a str,
}

impl Failing {
    pub(crate) fn track<'a>(&'a self, gid: &'a str) -> Tracked<'a> {
        Tracked { failing: self, gid }
    }

    pub(crate) fn condition(&self, now: Instant) -> Option<Condition> {
        let failures = self.failures();
        let lasting = || {
            failures
                .iter()
                .filter(|(_, failure)| now.saturating_duration_since(failure.since) > FAILING_FOR_MAX)
        };
        let (gid, oldest) = lasting().min_by_key(|(_, failure)| failure.since)?;
        let failed = format!("has been failing for over {} s", FAILING_FOR_MAX.as_secs());
        let (mut cause, named) = match &oldest.error {
            Some(error) => (format!("saga {gid} {failed}: {error}"), gid.as_str()),
            None => (format!("a saga {failed}"), ""),
        };
        if let others @ 1.. = lasting().count() - 1 {
            cause += &format!(" (and {others} more)");
        }
        let advice = "start or repair the service that they call; the dashboard's page Sagas shows each call";
        Some(Condition::warning("sagas_failing", cause, advice).about("saga", named))
    }

    fn failures(&self) -> MutexGuard<'_, BTreeMap<String, Failure>> {
        lock(&self.0)
    }
}

impl Tracked<'_> {
    pub(crate) fn update(&self, transaction: &Transaction) {
        self.set(transaction.last_failure(), transaction.owner.is_some());
    }

    fn set(&self, error: Option<&str>, has_owner: bool) {
        let mut failures = self.failing.failures();
        let since = failures.remove(self.gid).map_or_else(Instant::now, |failure| failure.since);
        if let Some(error) = error {
            failures.insert(
                self.gid.to_owned(),
                Failure { since, error: (!has_owner).then(|| error.to_owned()) },
            );
        }
    }
}

impl Drop for Tracked<'_> {
    fn drop(&mut self) {
        self.failing.failures().remove(self.gid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_failures_are_reported_and_a_users_saga_is_not_named() {
        let failing = Failing::default();
        let later =
            || failing.condition(Instant::now() + 2 * FAILING_FOR_MAX).map(|condition| condition.cause);
        let tracked = failing.track("order-1");
        tracked.set(Some("connection refused"), false);
        assert_eq!(failing.condition(Instant::now()), None);
        assert_eq!(later().unwrap(), "saga order-1 has been failing for over 30 s: connection refused");
        tracked.set(Some("connection refused"), true);
        assert_eq!(later().unwrap(), "a saga has been failing for over 30 s");
        let second = failing.track("order-2");
        second.set(Some("timed out"), false);
        assert!(later().unwrap().ends_with(" (and 1 more)"));
        drop(second);
        tracked.set(None, false);
        assert_eq!(later(), None);
        tracked.set(Some("timed out"), false);
        drop(tracked);
        assert_eq!(later(), None);
    }
}
