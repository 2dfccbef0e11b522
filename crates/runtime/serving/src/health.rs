//! What a model, a service or a budget says about its own health.
//!
//! Each [`Collector`](crate::prometheus::Collector) adds to one [`Report`]. The status, the doctor, the dashboard, the alerts and the
//! anomaly detector read that report, and know no part by name.

use std::time::Duration;

pub use api_types::health::{Condition, Requests, Severity};
use metrics::Counter;

/// The health of a member's parts at one moment.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// What is wrong now.
    pub conditions: Vec<Condition>,
    /// The requests that each service has answered.
    pub requests: Vec<Requests>,
}

/// Counts [`Requests`] from any thread.
#[derive(Debug, Default)]
pub struct RequestCounters {
    count: Counter,
    errors: Counter,
    micros: Counter,
}

impl Report {
    /// Adds a condition.
    pub fn add(&mut self, condition: Condition) {
        self.conditions.push(condition);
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
    pub fn record_error(&self) {
        self.errors.add(1);
    }

    /// The counts so far.
    pub fn totals(&self, service: &str) -> Requests {
        let seconds = Duration::from_micros(self.micros.get()).as_secs_f64();
        Requests { service: service.to_owned(), count: self.count.get(), errors: self.errors.get(), seconds }
    }
}
