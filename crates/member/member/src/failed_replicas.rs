//! Reports the replicas that have stopped alone, and those that have started again after a broken invariant.

use keyspaces::FailedReplica;
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};

use crate::Context;

pub(crate) struct FailedReplicas(pub(crate) Context);

impl FailedReplicas {
    fn all(&self) -> Vec<FailedReplica> {
        self.0.keyspaces.failed_replicas()
    }
}

impl Collector for FailedReplicas {
    fn write_metrics(&self, text: &mut Text) {
        text.gauge(
            "althing_replicas_failed",
            "Replicas on this member that have failed and do not run.",
            self.all().len(),
        );
    }

    fn report_health(&self, report: &mut Report) {
        for FailedReplica { keyspace, cause, is_retried } in self.all() {
            let advice = match is_retried {
                true => {
                    "remove the cause; the member keeps trying to start the replica, and it is copied again after --replace-dead-after"
                }
                false => "remove the cause, and restart the member",
            };
            let cause = format!("the replica of keyspace {keyspace} has stopped: {cause}");
            report.add(Condition::critical("replica_failed", cause, advice).in_keyspace(&keyspace));
        }
        for group in self.0.keyspaces.groups() {
            if let Some(record) = group.node.invariant_record() {
                let condition =
                    Condition::warning("invariant_broken", record.cause(&group.keyspace), record.advice());
                report.add(condition.in_keyspace(&group.keyspace));
            }
        }
    }
}
