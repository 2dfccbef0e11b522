//! An event, as members exchange it and the API returns it, and the sentence that sums it up.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::metric::{Cause, Kind, Metric, Unit};

/// The longest list in [`Evidence`].
const EVIDENCE_MAX: usize = 8;

/// One incident. Times are Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// Unique in the cluster.
    pub id: String,
    /// Grows with every change.
    pub revision: u64,
    /// Anomaly or intrusion.
    pub kind: Kind,
    /// The likeliest cause.
    pub cause: Cause,
    /// One sentence for people. It may contain names that clients chose.
    pub summary: String,
    /// The member that differs from its peers, if exactly one does.
    pub member: Option<String>,
    /// The route that the likeliest cause is about.
    pub route: Option<String>,
    /// When the first sign appeared.
    pub started_ms: u64,
    /// When a sign was last seen.
    pub updated_ms: u64,
    /// When it ended; `None` while it lasts.
    pub ended_ms: Option<u64>,
    /// The member that opened it, whose log has its audit line.
    pub reported_by: String,
    /// The abnormal metrics of an anomaly, likeliest cause first.
    pub findings: Vec<Finding>,
    /// What an intruder did.
    pub evidence: Option<Evidence>,
}

/// One abnormal series.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    /// What is measured.
    pub metric: Metric,
    /// The same, for people.
    pub label: String,
    /// The unit of all values here.
    pub unit: Unit,
    /// The member that it is about.
    pub member: String,
    /// The route, for a route's metric.
    pub route: Option<String>,
    /// The latest abnormal value.
    pub value: f64,
    /// What the series had been before.
    pub expected: Option<Band>,
    /// The median of the other members' values.
    pub peers: Option<f64>,
    /// When it became abnormal.
    pub since_ms: u64,
    /// The latest samples with their times, oldest first.
    pub history: Vec<(u64, f32)>,
}

/// The range in which a series is expected.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Band {
    /// Its bottom.
    pub low: f64,
    /// Its top.
    pub high: f64,
}

/// What speaks for an intrusion. Each list holds the first few entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The most attempts, or keys read, within one minute.
    pub count: u64,
    /// The users, or the names that were tried.
    pub users: BTreeSet<String>,
    /// The clients' addresses.
    pub addresses: BTreeSet<IpAddr>,
    /// The members that saw it.
    pub members: BTreeSet<String>,
    /// Refused operations, or other particulars.
    pub details: BTreeSet<String>,
}

impl Finding {
    /// A finding without a band, peers or history.
    pub(crate) fn new(metric: Metric, member: &str, value: f64, since_ms: u64) -> Finding {
        Finding {
            metric,
            label: metric.label().to_owned(),
            unit: metric.unit(),
            member: member.to_owned(),
            route: None,
            value,
            expected: None,
            peers: None,
            since_ms,
            history: Vec::new(),
        }
    }

    pub(crate) fn cause(&self) -> Cause {
        self.metric.cause()
    }

    /// Whether both measure the same thing, on whichever member.
    pub(crate) fn is_like(&self, other: &Finding) -> bool {
        self.metric == other.metric && self.route == other.route
    }

    /// The value beside what was expected, such as `log sync time is 210 ms (expected 1.0 ms to 4.0 ms; peers 2.0 ms)`.
    pub fn describe(&self) -> String {
        let show = |value| self.unit.show(value);
        let expected =
            self.expected.map(|band| format!("expected {} to {}", show(band.low), show(band.high)));
        let peers = self.peers.map(|peers| format!("peers {}", show(peers)));
        let context: Vec<_> = expected.into_iter().chain(peers).collect();
        match context.is_empty() {
            true => format!("{} is {}", self.label, show(self.value)),
            false => format!("{} is {} ({})", self.label, show(self.value), context.join("; ")),
        }
    }

    /// The summary of an event that has this as its likeliest cause, on `members`.
    pub(crate) fn summary(&self, members: &[&str]) -> String {
        let (who, route) = (list(members), self.route.as_deref().unwrap_or_default());
        let time = self.unit.show(self.value);
        let what = match self.cause() {
            Cause::MemberPaused => return format!("{who} did not run for {time}"),
            Cause::MemberIsolated => return format!("{who} reached no other member for {time}"),
            Cause::MemberDown => return format!("No connection to {who} for {time}: down or cut off"),
            Cause::MemberUnresponsive => {
                return format!("No answer from {who} for {time}: paused or cut off");
            }
            Cause::SlowDisk => "Slow disk".to_owned(),
            Cause::TrafficChange if self.route.is_some() => format!("Unusual traffic of route {route}"),
            Cause::TrafficChange => "Unusual traffic".to_owned(),
            Cause::SlowNetwork => "Slow network".to_owned(),
            Cause::HighCpu | Cause::HighMemory => "High resource use".to_owned(),
            Cause::SlowApply => "Slow state writes".to_owned(),
            Cause::LeaderChanges => "Unstable leadership".to_owned(),
            Cause::FailedRequests => "Failing requests".to_owned(),
            Cause::RouteErrors => format!("Errors of route {route}"),
            Cause::SlowRoute => format!("Slow route {route}"),
            _ => "Slow requests".to_owned(),
        };
        format!("{what} on {who}: {}", self.describe())
    }
}

impl Evidence {
    /// Adds the other's entries, as far as there is room. Leaves the count alone.
    pub(crate) fn extend(&mut self, other: &Evidence) {
        extend(&mut self.users, &other.users);
        extend(&mut self.addresses, &other.addresses);
        extend(&mut self.members, &other.members);
        extend(&mut self.details, &other.details);
    }

    /// Whether both name the same user or address.
    pub(crate) fn overlaps(&self, other: &Evidence) -> bool {
        !self.users.is_disjoint(&other.users) || !self.addresses.is_disjoint(&other.addresses)
    }

    /// The summary of an event with this evidence.
    pub(crate) fn summary(&self, cause: Cause) -> String {
        let quoted: Vec<_> = self.users.iter().map(|user| format!("{user:?}")).collect();
        let (count, users) = (self.count, list(&quoted));
        let from = list(&self.addresses.iter().collect::<Vec<_>>());
        match cause {
            Cause::FailedLogins => format!("{count} failed logins in a minute from {from}, as {users}"),
            Cause::Denials if quoted.is_empty() => format!("{count} denied requests in a minute from {from}"),
            Cause::Denials => format!("{count} denied requests in a minute from {from}, by {users}"),
            Cause::NewAddress => format!("{users} connected from a new address: {from}"),
            Cause::KeySweep => format!("{users} read about {count} different keys in a minute, from {from}"),
            _ => format!("Connections to the peer port from {from}, which is not a member"),
        }
    }
}

fn extend<T: Clone + Ord>(set: &mut BTreeSet<T>, more: &BTreeSet<T>) {
    for item in more {
        if set.len() < EVIDENCE_MAX {
            set.insert(item.clone());
        }
    }
}

/// The first three, such as `a, b, c and others`.
fn list(items: &[impl Display]) -> String {
    let shown: Vec<_> = items.iter().take(3).map(ToString::to_string).collect();
    shown.join(", ") + if items.len() > shown.len() { " and others" } else { "" }
}
