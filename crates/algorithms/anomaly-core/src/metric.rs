//! The metrics that members watch, how large a change of each must be, and the causes that events name.

use serde::{Deserialize, Serialize};

/// Whether an event is about the cluster's health or about a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A metric has left its expected band.
    Anomaly,
    /// A client or a peer behaves like an attacker.
    Intrusion,
}

/// What an event is put down to. Anomalies are in the order of likelihood: an earlier one can explain a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "docs/services/anomalies.md describes each")]
pub enum Cause {
    MemberPaused,
    MemberIsolated,
    MemberDown,
    MemberUnresponsive,
    SlowDisk,
    TrafficChange,
    SlowNetwork,
    HighCpu,
    HighMemory,
    SlowApply,
    LeaderChanges,
    FailedRequests,
    SlowRequests,
    RouteErrors,
    SlowRoute,
    FailedLogins,
    Denials,
    NewAddress,
    KeySweep,
    UnknownPeer,
}

impl Cause {
    /// Every cause, in order, with its name in JSON and in metrics.
    pub const ALL: [(Cause, &'static str); 20] = [
        (Cause::MemberPaused, "member_paused"),
        (Cause::MemberIsolated, "member_isolated"),
        (Cause::MemberDown, "member_down"),
        (Cause::MemberUnresponsive, "member_unresponsive"),
        (Cause::SlowDisk, "slow_disk"),
        (Cause::TrafficChange, "traffic_change"),
        (Cause::SlowNetwork, "slow_network"),
        (Cause::HighCpu, "high_cpu"),
        (Cause::HighMemory, "high_memory"),
        (Cause::SlowApply, "slow_apply"),
        (Cause::LeaderChanges, "leader_changes"),
        (Cause::FailedRequests, "failed_requests"),
        (Cause::SlowRequests, "slow_requests"),
        (Cause::RouteErrors, "route_errors"),
        (Cause::SlowRoute, "slow_route"),
        (Cause::FailedLogins, "failed_logins"),
        (Cause::Denials, "denials"),
        (Cause::NewAddress, "new_address"),
        (Cause::KeySweep, "key_sweep"),
        (Cause::UnknownPeer, "unknown_peer"),
    ];

    /// Its name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        Cause::ALL[self as usize].1
    }

    /// The kind of its events.
    pub fn kind(self) -> Kind {
        if self >= Cause::FailedLogins { Kind::Intrusion } else { Kind::Anomaly }
    }

    /// Whether a member is out of reach, for whatever reason.
    pub(crate) fn is_absence(self) -> bool {
        self <= Cause::MemberUnresponsive
    }

    /// Whether it is a member's own fault, which nothing on another member explains.
    pub(crate) fn is_fault(self) -> bool {
        self <= Cause::SlowDisk
    }
}

impl Kind {
    /// Its name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Anomaly => "anomaly",
            Kind::Intrusion => "intrusion",
        }
    }
}

/// What a value is measured in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the names say it")]
pub enum Unit {
    Seconds,
    PerSecond,
    Ratio,
    Bytes,
    Cores,
    Count,
}

impl Unit {
    /// A value for people, such as `12.5 ms`.
    pub fn show(self, value: f64) -> String {
        let (number, suffix) = match self {
            Unit::Seconds if value < 1.0 => (value * 1e3, " ms"),
            Unit::Seconds => (value, " s"),
            Unit::PerSecond => (value, "/s"),
            Unit::Ratio => (value * 100.0, " %"),
            Unit::Bytes => (value / f64::from(1 << 20), " MiB"),
            Unit::Cores => (value, " cores"),
            Unit::Count => return format!("{value:.0}"),
        };
        let decimals = usize::from(number < 100.0);
        format!("{number:.decimals$}{suffix}")
    }
}

/// A series of one member, or of one route on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Metric {
    /// How long the process did not run.
    Pause,
    /// How long it has heard from no peer.
    Isolation,
    /// How long a peer has had no connection to it.
    Disconnection,
    /// How long it has left a connected peer without an answer.
    Silence,
    /// The mean time of a log sync, in the slowest group.
    LogSync,
    /// Key-value requests a second.
    RequestRate,
    /// The mean round trip to the nearest peer. One slow peer does not raise it.
    RoundTrip,
    /// Processor time a second.
    Cpu,
    /// Resident memory.
    Memory,
    /// The mean time to write a batch to the state, in the slowest group.
    StateWrite,
    /// Changes of leader in the last minute.
    LeaderChanges,
    /// Writes and linearizable reads that failed, a second.
    FailureRate,
    /// The mean time of a key-value request.
    RequestTime,
    /// A route's requests a second.
    RouteRate,
    /// The share of a route's requests that ended with a status of 500 or more.
    RouteErrors,
    /// The mean time of a route's request.
    RouteTime,
}

/// When a sample is abnormal. The detector alone would report differences that no operator cares about.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sensitivity {
    /// The value must be this many times the top of the expected band,
    pub(crate) factor: f64,
    /// and this much above it.
    pub(crate) margin: f64,
    /// Whether a fall below the band by the same factor counts too.
    pub(crate) is_two_sided: bool,
    /// A value above this is abnormal whatever was learnt, and is never learnt.
    pub(crate) ceiling: f64,
    /// Samples that are only learnt.
    pub(crate) learning: u32,
    /// Abnormal samples until the deviation is reported.
    pub(crate) persistence: u32,
}

const LATENCY: Sensitivity = Sensitivity {
    factor: 3.0,
    margin: 0.1,
    is_two_sided: false,
    ceiling: f64::INFINITY,
    learning: 30,
    persistence: 10,
};
const TRAFFIC: Sensitivity =
    Sensitivity { margin: 50.0, is_two_sided: true, learning: 300, persistence: 30, ..LATENCY };
/// These are sampled every five seconds.
const RESOURCE: Sensitivity = Sensitivity { factor: 2.0, learning: 60, persistence: 6, ..LATENCY };

impl Metric {
    /// What a deviation of it is put down to.
    pub(crate) fn cause(self) -> Cause {
        self.describe().0
    }

    /// Whether it changes when another member stops or returns: clients and leaderships move, and the nearest peer may be another.
    pub(crate) fn follows_members(self) -> bool {
        matches!(self.cause(), Cause::TrafficChange | Cause::SlowNetwork | Cause::HighCpu | Cause::HighMemory)
    }

    pub(crate) fn label(self) -> &'static str {
        self.describe().1
    }

    pub(crate) fn unit(self) -> Unit {
        self.describe().2
    }

    fn describe(self) -> (Cause, &'static str, Unit) {
        match self {
            Metric::Pause => (Cause::MemberPaused, "time without running", Unit::Seconds),
            Metric::Isolation => (Cause::MemberIsolated, "time without any peer", Unit::Seconds),
            Metric::Disconnection => (Cause::MemberDown, "time without a connection", Unit::Seconds),
            Metric::Silence => (Cause::MemberUnresponsive, "time without an answer", Unit::Seconds),
            Metric::LogSync => (Cause::SlowDisk, "log sync time", Unit::Seconds),
            Metric::RequestRate | Metric::RouteRate => {
                (Cause::TrafficChange, "request rate", Unit::PerSecond)
            }
            Metric::RoundTrip => (Cause::SlowNetwork, "round trip to the nearest peer", Unit::Seconds),
            Metric::Cpu => (Cause::HighCpu, "processor use", Unit::Cores),
            Metric::Memory => (Cause::HighMemory, "resident memory", Unit::Bytes),
            Metric::StateWrite => (Cause::SlowApply, "state write time", Unit::Seconds),
            Metric::LeaderChanges => (Cause::LeaderChanges, "leader changes a minute", Unit::Count),
            Metric::FailureRate => (Cause::FailedRequests, "failure rate", Unit::PerSecond),
            Metric::RequestTime => (Cause::SlowRequests, "request time", Unit::Seconds),
            Metric::RouteErrors => (Cause::RouteErrors, "share of 5xx responses", Unit::Ratio),
            Metric::RouteTime => (Cause::SlowRoute, "response time", Unit::Seconds),
        }
    }

    pub(crate) fn sensitivity(self) -> Sensitivity {
        match self {
            // A cause is confirmed before its symptoms, so that the event opens under its name.
            Metric::LogSync => Sensitivity { margin: 0.025, learning: 10, persistence: 5, ..LATENCY },
            Metric::RoundTrip => Sensitivity { margin: 0.05, persistence: 8, ..LATENCY },
            Metric::RequestRate | Metric::RouteRate => TRAFFIC,
            Metric::Cpu => Sensitivity { margin: 0.5, ..RESOURCE },
            Metric::Memory => Sensitivity { margin: f64::from(512 << 20), ..RESOURCE },
            Metric::LeaderChanges => Sensitivity { margin: 2.5, ceiling: 2.5, ..LATENCY },
            Metric::FailureRate => Sensitivity { margin: 0.5, ceiling: 5.0, ..LATENCY },
            Metric::RouteErrors => Sensitivity { margin: 0.05, ceiling: 0.25, ..LATENCY },
            _ => LATENCY,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_has_the_name_of_its_variant() {
        for (index, (cause, name)) in Cause::ALL.into_iter().enumerate() {
            assert_eq!(cause as usize, index);
            assert_eq!(name.replace('_', ""), format!("{cause:?}").to_lowercase());
        }
    }
}
