//! Reports the keyspaces that have fewer replicas than were asked for, and are not being given more.

use keyspaces::{Group, Keyspaces};
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};

pub(crate) struct MissingReplicas(pub(crate) Keyspaces);

impl Collector for MissingReplicas {
    fn write_metrics(&self, _: &mut Text) {}

    /// Only the leader of group 0 reports it, since it concerns the whole cluster.
    fn report_health(&self, report: &mut Report) {
        let (default, catalog) = (self.0.default_store(), self.0.catalog());
        if default.leader() != Some(default.id()) || catalog.groups().any(|(_, group)| group.moving.is_some())
        {
            return;
        }
        for keyspace in catalog.keyspaces() {
            let Some(asked) = keyspace.replicas.map(|replicas| replicas as usize) else { continue };
            let is_short = |hosts: &[_]| hosts.iter().filter(|host| !catalog.is_dead(**host)).count() < asked;
            // No member could help a shard that has lost all replicas. The doctor reports that apart.
            let shards = keyspace.groups.iter().map(Group::hosts).filter(|hosts| !hosts.is_empty());
            let (name, short) = (&keyspace.name, shards.filter(|hosts| is_short(hosts)).count());
            let cause = match &keyspace.ring {
                Some(ring) if is_short(&ring.hosts) => {
                    format!("keyspace {name} has fewer members than its {asked} replicas need")
                }
                None if short > 0 => format!(
                    "{short} of the {} shards of keyspace {name} have fewer than {asked} replicas",
                    keyspace.groups.len()
                ),
                _ => continue,
            };
            let advice = "add a member, or make room for more groups, in memory or on the disks; the replicas are then added by themselves";
            report.add(Condition::warning("replicas_missing", cause, advice).in_keyspace(name));
        }
    }
}
