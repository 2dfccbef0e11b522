//! Reports a member that has started on an old copy of its disk.

use std::time::Duration;

use serving::health::Condition;

use crate::Context;

/// A repair may take milliseconds, and the operator should still learn that something has reverted the disk.
const REPORTED_FOR: Duration = Duration::from_secs(3600);

const OLD: &str = "has started on an old copy of its data directory";
const WHILE_ABSTAINING: &str = "keep the other members running: they repair it. If most members have old copies, \
     stop all, and run `althing repair-quorum` on the newest";
const AFTERWARDS: &str = "find out what reverted the disk or started the copy, and delete any other copy. \
     This report ends after an hour, or when the member restarts";

pub fn conditions(context: &Context) -> Vec<Condition> {
    let default = context.keyspaces.default_store();
    let (starts, name) = (default.transport().starts(), &context.config.members.name);
    let abstaining = context.keyspaces.groups().iter().filter(|group| group.node.has_old_disk()).count();
    let mut conditions = Vec::new();
    if abstaining > 0 {
        let cause = format!(
            "member {name} {OLD}, and does not vote until it is repaired (replicas left: {abstaining})"
        );
        conditions.push(Condition::warning("old_disk", cause, WHILE_ABSTAINING));
    } else if starts.own().was_old && context.health.started.elapsed() < REPORTED_FOR {
        let outcome = match context.config.trusts_old_disk {
            true => "votes with it because of --unsafe-trust-old-disk: acknowledged writes may be lost",
            false => "has been repaired from the others",
        };
        let cause = format!("member {name} {OLD}, and {outcome}");
        conditions.push(Condition::warning("old_disk", cause, AFTERWARDS));
    }
    // Without a leader that member answers no client, and its missing vote may be the cause.
    if default.leader().is_none() && default.trusts_peers() {
        for member in context.host.members() {
            if starts.is_under_repair(member.id) {
                let cause = format!("member {} {OLD}, and does not vote until it is repaired", member.name);
                conditions.push(Condition::warning("old_disk", cause, WHILE_ABSTAINING));
            }
        }
    }
    conditions
}
