//! The series of each consensus group on `/metrics`. etcd's own series describe the keyspace `default` alone.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use keyspaces::RunningGroup;
use serving::prometheus::{Collector, Text, quoted};

use crate::Context;

/// A family's name, type and help text, and a group's sample.
type Family = (&'static str, &'static str, &'static str, fn(&RunningGroup) -> Option<u64>);

const FAMILIES: [Family; 14] = [
    ("has_leader", "gauge", "Whether a leader is known.", |group| Some(group.node.leader().is_some().into())),
    ("is_leader", "gauge", "Whether this member leads.", |group| Some(group.is_leader().into())),
    ("catching_up", "gauge", "Whether this replica has started and does not serve yet.", |group| {
        Some(group.node.waiting().is_some().into())
    }),
    ("epoch", "gauge", "The current term, view or ballot.", |group| Some(group.node.epoch())),
    ("leader_changes_total", "counter", "Changes of leader seen.", |group| {
        Some(group.node.metrics().leader_changes.get())
    }),
    ("committed_index", "gauge", "The last committed log index.", |group| {
        Some(group.node.metrics().proposals_committed.get())
    }),
    ("applied_index", "gauge", "The last applied log index.", |group| {
        Some(group.node.metrics().proposals_applied.get())
    }),
    ("proposals_pending", "gauge", "Proposals without an outcome yet.", |group| {
        Some(group.node.metrics().proposals_pending.get())
    }),
    ("proposals_failed_total", "counter", "Proposals that ended without being applied.", |group| {
        Some(group.node.metrics().proposals_failed.get())
    }),
    ("disk_bytes", "gauge", "Bytes of the state on disk.", |group| Some(group.node.disk_bytes())),
    ("state_damaged", "gauge", "Whether the state is damaged or being rebuilt.", |group| {
        let is_rebuilding = group.node.metrics().state_rebuilding.load(Ordering::Relaxed);
        Some((is_rebuilding || group.node.state_fault().is_some()).into())
    }),
    ("log_damage_total", "counter", "Damaged log records found since the start.", |group| {
        let metrics = group.node.metrics();
        Some(metrics.damaged_at_start.get() + metrics.scrub_damage.get())
    }),
    (
        "state_audits_total",
        "counter",
        "State digests computed for comparison with other replicas.",
        |group| Some(group.node.metrics().state_audits.get()),
    ),
    ("state_mismatches_total", "counter", "Times that another replica had a different state.", |group| {
        Some(group.node.metrics().state_mismatches.get())
    }),
];

/// Writes the series.
pub struct GroupMetrics(pub Context);

impl Collector for GroupMetrics {
    fn write_metrics(&self, text: &mut Text) {
        let labelled = |group: Arc<RunningGroup>| {
            (format!("keyspace={},shard=\"{}\"", quoted(&group.keyspace), group.shard), group)
        };
        let groups: Vec<_> = self.0.keyspaces.groups().into_iter().map(labelled).collect();
        let mut family =
            |name: &str, kind: &str, help: &str, value: &dyn Fn(&RunningGroup) -> Option<u64>| {
                let name = format!("althing_group_{name}");
                text.family(&name, kind, help);
                for (labels, group) in &groups {
                    value(group).into_iter().for_each(|value| text.sample(&name, labels, value));
                }
            };
        for (name, kind, help, value) in FAMILIES {
            family(name, kind, help, &value);
        }
        family("size_bytes", "gauge", "Size of the data as the quota counts it.", &|group| {
            Some(group.usage().size_bytes)
        });
        family(
            "quota_bytes",
            "gauge",
            "The group's share of its keyspace's quota, if there is one.",
            &|group| Some(group.usage().quota_bytes).filter(|bytes| *bytes > 0),
        );

        let name = "althing_group_log_sync_duration_seconds";
        text.family(name, "histogram", "How long syncs of the group's own log took.");
        for (labels, group) in &groups {
            let syncs = group.node.metrics().log_sync.snapshot();
            text.histogram(name, labels, syncs.buckets, syncs.count, syncs.sum_seconds);
        }

        let node::Storage::Directory(data_dir) = &self.0.keyspaces.config().storage else { return };
        let journal = node::Journal::of(data_dir);
        let (name, journal) = ("althing_journal_sync_duration_seconds", journal.metrics());
        let syncs = journal.syncs.snapshot();
        text.family(name, "histogram", "How long syncs of the journal took, which busy groups share.");
        text.histogram(name, "", syncs.buckets, syncs.count, syncs.sum_seconds);
        text.counter(
            "althing_journal_writes_total",
            "Writes of groups that the journal synced.",
            journal.writes.get(),
        );
        text.gauge("althing_journal_bytes", "Bytes of the journal on disk.", journal.size_bytes.get());
    }
}
