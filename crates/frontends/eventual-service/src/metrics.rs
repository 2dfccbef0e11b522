//! The series of each eventual keyspace on `/metrics`.

use eventual_store::{Status, Stores};
use serving::prometheus::{Text, quoted};

/// A family's name, type and help text, and a keyspace's sample.
type Family = (&'static str, &'static str, &'static str, fn(&Status) -> u64);

const FAMILIES: [Family; 26] = [
    ("members", "gauge", "Members of the ring.", |it| it.members.len() as u64),
    ("members_down", "gauge", "Members of the ring that this one cannot reach.", |it| {
        it.members.iter().filter(|member| !member.is_alive).count() as u64
    }),
    ("replicas", "gauge", "Members that should hold each key: N.", |it| it.replicas.into()),
    ("partitions_unavailable", "gauge", "Of 256 partitions, those with too few replicas in reach.", |it| {
        it.unavailable_partitions as u64
    }),
    ("partitions_joining", "gauge", "Partitions that this member has yet to copy.", |it| {
        it.core.partitions_joining
    }),
    ("keys", "gauge", "Keys on this member.", |it| it.core.keys),
    ("tombstones", "gauge", "Deleted keys that this member still remembers.", |it| it.core.tombstones),
    ("hints", "gauge", "Writes that wait here for a replica which is down.", |it| it.core.hints),
    ("rows_to_hand_over", "gauge", "Rows here that belong on other members.", |it| it.core.rows_to_hand_over),
    ("keys_with_many_siblings", "gauge", "Keys on this member with at least 25 siblings, up to 100.", |it| {
        it.heavy_keys.with_many_siblings() as u64
    }),
    ("large_keys", "gauge", "Keys on this member with at least 2 MiB, up to 100.", |it| {
        it.heavy_keys.large() as u64
    }),
    (
        "repair_lag_seconds",
        "gauge",
        "This member has all that the other replicas held this long ago.",
        |it| it.core.repair_lag.as_secs(),
    ),
    ("size_bytes", "gauge", "Size of this member's data as the quota counts it.", |it| {
        it.core.visible_bytes()
    }),
    ("hidden_bytes", "gauge", "Size of the deleted and expired keys that wait for a member.", |it| {
        it.core.hidden_bytes
    }),
    ("quota_bytes", "gauge", "The quota; 0 is none.", |it| it.quota_bytes),
    ("disk_bytes", "gauge", "Bytes of the state on disk.", |it| it.disk_bytes),
    ("requests_total", "counter", "Reads and writes that this member coordinated.", |it| it.requests),
    ("quorum_failures_total", "counter", "Requests that did not reach their quorum.", |it| {
        it.quorum_failures
    }),
    ("read_repairs_total", "counter", "Records sent to outdated replicas by reads.", |it| {
        it.core.counters.read_repairs
    }),
    ("hints_delivered_total", "counter", "Hints that their replica confirmed.", |it| {
        it.core.counters.hints_delivered
    }),
    ("hints_expired_total", "counter", "Hints that were dropped.", |it| it.core.counters.hints_expired),
    ("repair_rounds_total", "counter", "Comparisons of the Merkle tree with a peer's.", |it| {
        it.core.counters.repair_rounds
    }),
    ("rows_repaired_total", "counter", "Rows that anti-entropy repaired on this member.", |it| {
        it.core.counters.rows_repaired
    }),
    ("rows_handed_over_total", "counter", "Rows moved to their replicas.", |it| {
        it.core.counters.rows_handed_over
    }),
    ("keys_expired_total", "counter", "Expired keys removed here in the background.", |it| {
        it.core.counters.keys_expired
    }),
    ("tombstones_removed_total", "counter", "Tombstones removed here.", |it| {
        it.core.counters.tombstones_removed
    }),
];

pub(crate) fn write(text: &mut Text, stores: &Stores) {
    let labelled =
        |store: eventual_store::Store| (format!("keyspace={}", quoted(store.name())), store.status());
    let keyspaces: Vec<_> = stores.all().into_iter().map(labelled).collect();
    for (name, kind, help, value) in FAMILIES {
        let name = format!("althing_eventual_{name}");
        text.family(&name, kind, help);
        for (labels, status) in &keyspaces {
            text.sample(&name, labels, value(status));
        }
    }
}
