//! What a model, a service or a budget says about its own health.
//!
//! Each [`Collector`](crate::prometheus::Collector) adds to one [`Report`]. The status, the doctor, the dashboard, the alerts and the
//! anomaly detector read that report, and know no part by name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use api_types::health::{Condition, Requests, Severity};
use metrics::Counter;
use types::sync::lock;

use crate::failures::{Attempts, Reason, RequestKind, Tally};

/// The health of a member's parts at one moment.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// What is wrong now.
    pub conditions: Vec<Condition>,
    /// The requests that each service has answered.
    pub requests: Vec<Requests>,
    /// What requests wait for now, unless they block on purpose.
    pub waits: Vec<Wait>,
    /// How often each service has answered with each error.
    pub errors: BTreeMap<ErrorName, u64>,
    /// How often each kind of request has failed for each reason.
    pub failures: BTreeMap<(RequestKind, Reason), Tally>,
    /// The services whose [`Requests::seconds`] include no waiting on purpose, so that a long mean time is a fault.
    pub prompt_services: BTreeSet<&'static str>,
}

/// Requests that wait. After a few seconds it becomes a critical condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The name of that condition.
    pub name: &'static str,
    /// The service or protocol.
    pub service: String,
    /// The keyspace of the requests.
    pub keyspace: String,
    /// How long the oldest has waited.
    pub age: Duration,
    /// What for, as a noun phrase.
    pub cause: &'static str,
    /// What to do about it.
    pub advice: &'static str,
}

/// One error of one service. Every user may read it, so it comes from a fixed set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ErrorName {
    /// The service or protocol.
    pub service: String,
    /// As its clients see it.
    pub error: &'static str,
    /// Whose fault it is.
    pub kind: ErrorKind,
}

/// The errors that concern a whole service. Those of single operations are in [`Report::failures`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ErrorKind {
    /// It counts among [`Requests::errors`].
    Server,
    /// Credentials were missing, wrong, expired or revoked.
    Credentials,
    /// The client lacked a right, or had not logged in.
    Permission,
    /// A connection was turned away.
    Connection,
    /// `--allow-outbound` forbade a connection that this member needed.
    Outbound,
}

/// Counts [`Requests`] from any thread.
#[derive(Debug, Default)]
pub struct RequestCounters {
    count: Counter,
    errors: Mutex<BTreeMap<&'static str, u64>>,
    micros: Counter,
    kinds: Mutex<BTreeMap<String, Arc<Attempts>>>,
}

impl Report {
    /// Adds a condition.
    pub fn add(&mut self, condition: Condition) {
        self.conditions.push(condition);
    }

    /// Adds to the total of one error.
    pub fn count_error(&mut self, service: &str, error: &'static str, kind: ErrorKind, count: u64) {
        if count > 0 {
            *self.errors.entry(ErrorName { service: service.to_owned(), error, kind }).or_default() += count;
        }
    }

    /// Adds requests to those of their service.
    pub fn count(&mut self, more: Requests) {
        match self.requests.iter_mut().find(|known| known.service == more.service) {
            Some(known) => {
                known.count += more.count;
                known.errors += more.errors;
                known.seconds += more.seconds;
            }
            None => self.requests.push(more),
        }
    }
}

impl RequestCounters {
    /// Counts `count` requests that each took `took`.
    pub fn record(&self, count: u64, took: Duration) {
        self.count.add(count);
        self.micros.add(count.saturating_mul(u64::try_from(took.as_micros()).unwrap_or(u64::MAX)));
    }

    /// Counts one of them as failed.
    pub fn record_error(&self, error: &'static str) {
        *lock(&self.errors).entry(error).or_default() += 1;
    }

    /// The counters of the kind of request with this [name](RequestKind::name).
    pub fn of_kind(&self, name: String) -> Arc<Attempts> {
        lock(&self.kinds).entry(name).or_default().clone()
    }

    /// Adds the counts so far to those of `service`.
    pub fn report(&self, service: &str, report: &mut Report) {
        for (name, attempts) in lock(&self.kinds).iter() {
            attempts.report(report, &|| RequestKind::named(name));
        }
        let errors = lock(&self.errors);
        errors
            .iter()
            .for_each(|(error, count)| report.count_error(service, error, ErrorKind::Server, *count));
        report.count(Requests {
            service: service.to_owned(),
            count: self.count.get(),
            errors: errors.values().sum(),
            seconds: Duration::from_micros(self.micros.get()).as_secs_f64(),
        });
    }
}
