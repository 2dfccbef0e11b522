//! What a port counts, and the series of ZooKeeper keyspaces.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ::metrics::{Counter, Histogram};
use keyspaces::Keyspaces;
use serving::failures::{Attempts, Failures, RequestKind};
use serving::health::{ErrorKind, Report, Requests};
use serving::prometheus::{Text, quoted};
use zookeeper_machine::Statistics;
use zookeeper_store::Store;

/// A series of the replica: its name, type, help and value.
type Family = (&'static str, &'static str, &'static str, fn(&Store, &Statistics) -> Option<u64>);

const FAMILIES: [Family; 10] = [
    ("nodes", "gauge", "Nodes in the keyspace.", |_, counts| Some(counts.nodes as u64)),
    ("ephemeral_nodes", "gauge", "Ephemeral nodes in the keyspace.", |_, counts| {
        Some(counts.ephemerals as u64)
    }),
    ("sessions", "gauge", "Sessions on all members.", |_, counts| Some(counts.sessions as u64)),
    ("connections", "gauge", "Open connections to this member.", |_, counts| Some(counts.connections as u64)),
    ("watches", "gauge", "Watches of this member's connections.", |_, counts| Some(counts.watches as u64)),
    ("memory_bytes", "gauge", "The size of the nodes as the quota counts it.", |_, counts| {
        Some(counts.size_bytes)
    }),
    ("quota_bytes", "gauge", "The keyspace's quota, if it has one.", |store, _| store.quota_bytes()),
    ("zxid", "gauge", "The last zxid that this member has applied.", |_, counts| {
        Some(counts.zxid.unsigned_abs())
    }),
    ("sessions_expired_total", "counter", "Sessions that expired.", |_, counts| {
        Some(counts.sessions_expired)
    }),
    ("watch_events_total", "counter", "Events sent to this member's clients.", |_, counts| {
        Some(counts.events_sent)
    }),
];

/// Of one keyspace's port.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) reads: Counter,
    pub(crate) writes: Counter,
    /// Handshakes, pings, syncs and logins.
    pub(crate) others: Counter,
    /// Replies and events.
    pub(crate) sent: Counter,
    pub(crate) denied: Counter,
    pub(crate) malformed: Counter,
    pub(crate) unavailable: Counter,
    pub(crate) bytes_received: Counter,
    pub(crate) bytes_sent: Counter,
    /// Connections beyond a limit.
    pub(crate) rejected: Counter,
    /// Connections that have ended.
    pub(crate) ended: Counter,
    pub(crate) auth_failed: Counter,
    pub(crate) creations: Attempts,
    pub(crate) failed_writes: Failures,
    pub(crate) failed_connections: Failures,
    /// From a quarter of a millisecond to eight seconds.
    pub(crate) write_duration: Histogram<16, 250_000>,
    write_ms_max: AtomicU64,
}

impl Counters {
    pub(crate) fn record_write(&self, took: Duration) {
        self.write_duration.record(took);
        self.write_ms_max.fetch_max(took.as_millis() as u64, Ordering::Relaxed);
    }

    pub(crate) fn received(&self) -> u64 {
        self.reads.get() + self.writes.get() + self.others.get()
    }

    pub(crate) fn report(&self, keyspace: &str, report: &mut Report) {
        let kind = |name: &str| RequestKind::named(name).in_keyspace(keyspace);
        self.creations.report(report, &|| kind("ZooKeeper creations"));
        self.failed_writes.report(report, &|| (kind("ZooKeeper writes"), self.writes.get()));
        self.failed_connections.report(report, &|| (kind("ZooKeeper connections"), self.ended.get()));
        report.prompt_services.insert(zookeeper_store::MODEL);
        for (error, kind, counter) in [
            ("ConnectionLoss", ErrorKind::Server, &self.unavailable),
            ("AuthFailed", ErrorKind::Credentials, &self.auth_failed),
            ("the limit on connections (max-client-connections)", ErrorKind::Connection, &self.rejected),
        ] {
            report.count_error(zookeeper_store::MODEL, error, kind, counter.get());
        }
        report.count(Requests {
            service: zookeeper_store::MODEL.to_owned(),
            count: self.received(),
            errors: self.unavailable.get(),
            seconds: self.write_duration.snapshot().sum_seconds,
        });
    }

    /// The mean and the longest time of a request, in milliseconds. What does not go through the log counts as 0.
    pub(crate) fn latency_ms(&self) -> (f64, u64) {
        let total_ms = 1e3 * self.write_duration.snapshot().sum_seconds;
        (total_ms / self.received().max(1) as f64, self.write_ms_max.load(Ordering::Relaxed))
    }
}

/// The series of every ZooKeeper keyspace that runs here, with a port or without.
pub(crate) fn write_keyspaces(text: &mut Text, keyspaces: &Keyspaces) {
    let groups = keyspaces.groups();
    let stores = groups.iter().filter_map(|group| Some((label(&group.keyspace), group.machine::<Store>()?)));
    let measured: Vec<_> =
        stores.map(|(labels, store)| (labels, store, store.replica().statistics())).collect();
    for (name, kind, help, measure) in FAMILIES {
        let name = format!("althing_zookeeper_{name}");
        text.family(&name, kind, help);
        for (labels, store, counts) in &measured {
            if let Some(value) = measure(store, counts) {
                text.sample(&name, labels, value);
            }
        }
    }
}

/// The series of the ports, given the name of each one's keyspace.
pub(crate) fn write_ports(text: &mut Text, ports: &[(&str, &Counters)]) {
    let mut counter = |name: &str, help: &str, select: fn(&Counters) -> &Counter| {
        text.family(name, "counter", help);
        for (keyspace, counters) in ports {
            text.sample(name, &label(keyspace), select(counters).get());
        }
    };
    counter("althing_zookeeper_denied_total", "Requests that an ACL or a role refused.", |port| &port.denied);
    counter(
        "althing_zookeeper_malformed_packets_total",
        "Packets that were malformed or too large.",
        |port| &port.malformed,
    );
    counter(
        "althing_zookeeper_unavailable_total",
        "Writes, syncs and logins that ended without an outcome.",
        |port| &port.unavailable,
    );

    let name = "althing_zookeeper_requests_total";
    text.family(name, "counter", "Requests from this member's clients.");
    for (keyspace, counters) in ports {
        for (kind, count) in
            [("read", &counters.reads), ("write", &counters.writes), ("other", &counters.others)]
        {
            text.sample(name, &format!("{},type=\"{kind}\"", label(keyspace)), count.get());
        }
    }

    let name = "althing_zookeeper_write_duration_seconds";
    text.family(name, "histogram", "How long a handshake, a write or a batch of pipelined writes took.");
    for (keyspace, counters) in ports {
        let writes = counters.write_duration.snapshot();
        text.histogram(name, &label(keyspace), writes.buckets, writes.count, writes.sum_seconds);
    }
}

fn label(keyspace: &str) -> String {
    format!("keyspace={}", quoted(keyspace))
}
