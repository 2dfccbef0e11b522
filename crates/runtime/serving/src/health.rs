//! What a model, a service or a budget says about its own health.
//!
//! Each [`Collector`](crate::prometheus::Collector) adds to one [`Report`]. The status, the doctor, the dashboard, the alerts and the
//! anomaly detector read that report, and know no part by name.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api_types::backup::status::BackupStatus;
pub use api_types::health::{Condition, Requests, Severity};

use crate::failures::{Reason, RequestKind, Tally};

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
    /// The backups that the member knows of. Each kind has a collector of its own.
    pub backups: BackupStatus,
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
                known.all_errors += more.all_errors;
                known.seconds += more.seconds;
            }
            None => self.requests.push(more),
        }
    }
}
