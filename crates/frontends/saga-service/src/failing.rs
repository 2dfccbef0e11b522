//! The states of the transactions that this member drives, and those whose calls keep failing, for `doctor` and the metrics.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use saga_core::{Millis, Transaction};
use service_kit::work::{WorkCounts, WorkKind, WorkState};
use serving::health::Condition;
use types::sync::lock;

use crate::{records, work};

/// A service that restarts is back sooner.
const FAILING_FOR_MAX: Duration = Duration::from_secs(30);

/// By gid.
#[derive(Default)]
pub(crate) struct Failing {
    failures: Mutex<BTreeMap<String, Failure>>,
    /// With the time of creation.
    states: Mutex<BTreeMap<String, (WorkState, Millis)>>,
}

struct Failure {
    since: Instant,
    last_error: String,
}

/// Lists one transaction until this is dropped.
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
        let more = match lasting().count() - 1 {
            0 => String::new(),
            others => format!(" (and {others} more)"),
        };
        let cause = format!("saga {gid} {failed}: {}{more}", oldest.last_error);
        let advice = "start or repair the service that they call, or submit them with a longer request_timeout if it is only slow; `althing saga show` lists the calls, and `althing saga skip` gives one up";
        let condition = Condition::warning("sagas_failing", cause, advice).about("saga", gid);
        Some(condition.for_readers("sagas", gid, format!("a saga {failed}{more}")))
    }

    pub(crate) fn count(&self, counts: &mut WorkCounts) {
        let now = records::now();
        for (state, created_at) in lock(&self.states).values() {
            counts.add(WorkKind::Saga, *state, Duration::from_millis(now.saturating_sub(*created_at)));
        }
    }

    fn failures(&self) -> MutexGuard<'_, BTreeMap<String, Failure>> {
        lock(&self.failures)
    }
}

impl Tracked<'_> {
    pub(crate) fn update(&self, transaction: &Transaction) {
        self.set(transaction.last_failure());
        lock(&self.failing.states)
            .insert(self.gid.to_owned(), (work::state(transaction), transaction.created_at));
    }

    /// A fork holds it, so it makes no calls that could fail.
    pub(crate) fn hold(&self, transaction: &Transaction) {
        self.set(None);
        lock(&self.failing.states).insert(self.gid.to_owned(), (WorkState::InDoubt, transaction.created_at));
    }

    fn set(&self, error: Option<&str>) {
        let mut failures = self.failing.failures();
        let since = failures.remove(self.gid).map_or_else(Instant::now, |failure| failure.since);
        if let Some(error) = error {
            failures.insert(self.gid.to_owned(), Failure { since, last_error: error.to_owned() });
        }
    }
}

impl Drop for Tracked<'_> {
    fn drop(&mut self) {
        self.failing.failures().remove(self.gid);
        lock(&self.failing.states).remove(self.gid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_failures_are_reported_and_named_only_to_the_sagas_readers() {
        let failing = Failing::default();
        let later =
            || failing.condition(Instant::now() + 2 * FAILING_FOR_MAX).map(|condition| condition.cause);
        let tracked = failing.track("order-1");
        tracked.set(Some("connection refused"));
        assert_eq!(failing.condition(Instant::now()), None);
        assert_eq!(later().unwrap(), "saga order-1 has been failing for over 30 s: connection refused");
        let mut hidden = failing.condition(Instant::now() + 2 * FAILING_FOR_MAX).unwrap();
        hidden.redact(|needed| (needed.scope.as_deref(), &*needed.name) != (Some("sagas"), "order-1"));
        assert_eq!(hidden.cause, "a saga has been failing for over 30 s");
        assert_eq!(hidden.subject.unwrap().id, "");
        let second = failing.track("order-2");
        second.set(Some("timed out"));
        assert!(later().unwrap().ends_with(" (and 1 more)"));
        drop(second);
        tracked.set(None);
        assert_eq!(later(), None);
        tracked.set(Some("timed out"));
        drop(tracked);
        assert_eq!(later(), None);
    }
}
