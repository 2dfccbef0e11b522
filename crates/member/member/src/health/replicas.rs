//! Watches this member's replicas, tells each node and the ports whether it serves, and decides whether the member is ready.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use keyspaces::{
    AfterPowerCut, DEFAULT, DiskFault, ETCD, GroupId, LISTED_GROUPS_MAX, LostWrites, RunningGroup,
    SlowCommits,
};
use node::Outage;
use serving::health::{Condition, Wait};
use serving::lifecycle::CutOff;
use sim_hooks::{planted, reached};

use super::peers::Peers;
use super::progress::{Obstacle, Progress, Sample};
use crate::Context;

const INTERVAL: Duration = Duration::from_millis(250);
const STARTING_INTERVAL: Duration = Duration::from_millis(20);

/// A longer time between two looks means that the whole process was paused, which is not held against a replica.
const ELAPSED_MAX: Duration = Duration::from_millis(500);

struct Watch {
    context: Context,
    progress: BTreeMap<GroupId, Progress>,
    /// Replicas that start later, because they are created or moved here, do not make the member unready.
    was_ready: bool,
}

pub async fn run(context: Context) {
    let (mut watch, mut looked) =
        (Watch { context, progress: BTreeMap::new(), was_ready: false }, Instant::now());
    loop {
        let elapsed = std::mem::replace(&mut looked, Instant::now()).elapsed();
        watch.look(elapsed.min(watch.context.keyspaces.scaled(ELAPSED_MAX)));
        let interval = if watch.was_ready { INTERVAL } else { STARTING_INTERVAL };
        tokio::time::sleep(watch.context.keyspaces.scaled(interval)).await;
    }
}

impl Watch {
    fn look(&mut self, elapsed: Duration) {
        // First, since the groups are all there only afterwards.
        let mut unready = if self.was_ready { None } else { self.awaited() };
        let (groups, mut conditions) = (self.context.keyspaces.groups(), Vec::new());
        self.progress.retain(|id, _| groups.binary_search_by_key(id, |group| group.id).is_ok());
        let mut changed = Vec::new();
        for group in &groups {
            changed.extend(self.judge(group, elapsed).map(|outage| (outage, &**group)));
            let progress = &self.progress[&group.id];
            let is_awaited = !self.was_ready && progress.is_starting() && !group.node.has_failed();
            let found = conditions_of(group, progress, self.context.keyspaces.after_power_cut(group.id));
            if (is_awaited || !found.is_empty()) && self.is_in_use(group) {
                if is_awaited || progress.fails_alone() {
                    let state = if is_awaited { "is catching up" } else { "is cut off or stalled" };
                    unready.get_or_insert_with(|| format!("the replica of {} {state}", name_of(group)));
                }
                conditions.extend(found);
            }
        }
        conditions.extend(self.context.keyspaces.catalog().keyspaces().iter().filter_map(recent_loss));
        // The record cannot be read while a checkpoint replaces the state of group 0.
        conditions.extend(self.context.keyspaces.recent_losses().iter().flatten().map(of_lost_writes));
        conditions.extend(self.missing_keyspaces());
        conditions.extend(self.context.keyspaces.disk_fault().map(of_disk));
        conditions.extend(self.context.keyspaces.slow_commits().map(of_commits));
        self.context.health.state().waits = self.waits(&groups);
        log_changes(&changed);
        self.was_ready |= unready.is_none();
        let unready = unready.or_else(|| self.context.health.state().unserved.values().next().cloned());
        let is_opening = self.context.keyspaces.is_opening_ports();
        let unready = unready.or_else(|| is_opening.then(|| "the member is opening its ports".to_owned()));
        let unready = unready.or_else(|| self.context.health.state().unserved_ring.clone());
        let unready = unready.or_else(|| budget::withdrawal::cause().map(|shortage| shortage.cause));
        self.context.health.state().of_replicas = summarized(conditions);
        self.context.health.set_unready(unready);
        self.context.host.shutdown().lifecycle().set_cut_off(self.cut_off(&groups));
    }

    fn cut_off(&self, groups: &[Arc<RunningGroup>]) -> CutOff {
        let is_out = |group: &Arc<RunningGroup>| group.node.outage().is_some();
        if !groups.iter().any(is_out) {
            return CutOff::default();
        }
        let mut hosted = BTreeMap::<String, bool>::new();
        for group in groups.iter().filter(|group| self.is_in_use(group)) {
            *hosted.entry(group.keyspace.clone()).or_default() |= is_out(group);
        }
        CutOff { others: hosted.get(DEFAULT) == Some(&true), hosted }
    }

    fn missing_keyspaces(&self) -> Vec<Condition> {
        let catalog = self.context.keyspaces.catalog();
        let condition = |name: &String| {
            let cause =
                format!("the keyspace {name} was deleted, and --listen needs it to serve its clients");
            let advice = "restore or create it again; a member that restarts creates it empty";
            Condition::critical("keyspace_missing", cause, advice).in_keyspace(name)
        };
        let state = self.context.health.state();
        state.needed.iter().filter(|name| catalog.keyspace(name).is_none()).map(condition).collect()
    }

    /// The longest wait in each keyspace.
    fn waits(&self, groups: &[Arc<RunningGroup>]) -> Vec<Wait> {
        let mut longest = BTreeMap::new();
        for group in groups {
            let Some(wait) = self.progress[&group.id].wait() else { continue };
            let known = longest.entry(&group.keyspace).or_insert(wait);
            *known = std::cmp::max_by_key(*known, wait, |(age, _)| *age);
        }
        let catalog = self.context.keyspaces.catalog();
        let describe = |(keyspace, (age, obstacle)): (&String, _)| {
            let (cause, advice) = describe(obstacle);
            let service = catalog.keyspace(keyspace).map_or(ETCD, |it| &it.model).to_owned();
            Wait { name: "requests_waiting", service, keyspace: keyspace.clone(), age, cause, advice }
        };
        longest.into_iter().map(describe).collect()
    }

    fn awaited(&self) -> Option<String> {
        let Context { keyspaces, health, .. } = &self.context;
        if keyspaces.default_store().waiting().is_some() || keyspaces.is_starting() {
            return Some("the keyspaces are starting".to_owned());
        }
        health.state().awaited.first().map(|name| format!("the keyspace {name} is being created"))
    }

    /// Whether clients are sent to this replica. They are not while it is being created, or moved here or away.
    fn is_in_use(&self, group: &RunningGroup) -> bool {
        let location = self.context.keyspaces.locate_group(&group.keyspace, group.id);
        group.keyspace == DEFAULT || location.is_some_and(|it| it.local.is_some())
    }

    /// Returns the replica's outage if that has changed.
    fn judge(&mut self, group: &Arc<RunningGroup>, elapsed: Duration) -> Option<Option<Outage>> {
        let Context { config, health, host, .. } = &self.context;
        let progress =
            self.progress.entry(group.id).or_insert_with(|| Progress::new(config.election_timeout));
        let before = progress.outage();
        progress.observe(sample(group, &health.state().peers), elapsed);
        let (outage, out_of_sync) = (progress.outage(), health.state().peers.out_of_sync(group.id));
        planted!(StalledZookeeperFollower => if group.keyspace == "zookeeper" { return None });
        // Every port knows how to send the clients of a stalled replica away.
        let shown = outage.or(budget::withdrawal::sends_clients_away().then_some(Outage::Stalled));
        // As in etcd, its clients say themselves whether they wait for a leader.
        let refuses = shown == Some(Outage::Stalled) || group.kv().is_none();
        planted!(AbandonedCommandRuns => let refuses = shown == Some(Outage::Stalled));
        group.node.set_health(node::Health { outage: shown, refuses, out_of_sync });
        if outage != before && outage == Some(Outage::Stalled) {
            reached!("a replica stalls");
            // A leader that does not apply expires no lease or session.
            let (node, timeout) = (group.node.clone(), config.election_timeout);
            host.spawn(async move { node.hand_over(timeout).await });
        }
        (outage != before).then_some(outage)
    }
}

/// Logs the replicas whose outage has begun or ended. Of many with the same news, it names only the first.
fn log_changes(changed: &[(Option<Outage>, &RunningGroup)]) {
    for outage in [None, Some(Outage::CutOff), Some(Outage::Stalled)] {
        let mut groups: Vec<_> = changed.iter().filter(|(new, _)| *new == outage).collect();
        let others = (groups.len() > LISTED_GROUPS_MAX).then(|| groups.drain(1..).count());
        for keyspace in groups.into_iter().map(|(_, group)| name_of(group)) {
            match outage {
                None => tracing::info!(keyspace, others, "the replica serves again"),
                Some(Outage::CutOff) => tracing::warn!(keyspace, others, "the replica reaches no leader"),
                Some(Outage::Stalled) => {
                    tracing::warn!(keyspace, others, "the replica has fallen behind, and refuses clients")
                }
            }
        }
    }
}

/// Replaces many conditions of the same name and keyspace by the first of them.
pub fn summarized(conditions: Vec<Condition>) -> Vec<Condition> {
    let kind = |condition: &Condition| (condition.name.clone(), condition.keyspace.clone());
    let mut counts = BTreeMap::<_, usize>::new();
    conditions.iter().for_each(|condition| *counts.entry(kind(condition)).or_default() += 1);
    let summarize = |mut condition: Condition| {
        let count = *counts.get(&kind(&condition))?;
        if count > LISTED_GROUPS_MAX {
            counts.remove(&kind(&condition));
            condition.cause += &format!(" (likewise {} more shards)", count - 1);
        }
        Some(condition)
    };
    conditions.into_iter().filter_map(summarize).collect()
}

fn sample(group: &RunningGroup, peers: &Peers) -> Sample {
    let status = group.node.replication();
    let is_syncing = group.node.trusts_peers() && status.durable < status.last;
    let is_applying = status.applied < status.committed;
    let serving = || peers.replicas(group.id).filter(|replica| replica.is_in_sync);
    Sample {
        has_caught_up: group.node.waiting().is_none(),
        has_leader: status.leader.is_some(),
        epoch: group.node.trusts_peers().then_some(status.epoch.number),
        durable: status.durable,
        applied: status.applied,
        has_work: is_syncing || is_applying,
        is_applying,
        has_requests: group.node.metrics().proposals_pending.get() > 0,
        applied_elsewhere: serving().map(|replica| replica.applied).max().unwrap_or_default(),
        is_served_elsewhere: serving().next().is_some(),
    }
}

/// What writes wait for, and what to do about it.
fn describe(obstacle: Obstacle) -> (&'static str, &'static str) {
    match obstacle {
        Obstacle::Leader => {
            ("a leader", "start the members that are down, and check the network between the peer ports")
        }
        Obstacle::Apply => {
            ("an earlier command to be applied", "look for a very long command, and check this member's disk")
        }
        Obstacle::Disk => {
            ("this member's disk", "check the disk: iostat -x 5 shows its load, and dmesg its errors")
        }
        Obstacle::Quorum => (
            "a quorum to store them",
            "check the other members' disks, and whether large packets pass between the peer ports (ping -M do -s 1472)",
        ),
    }
}

fn of_disk(fault: DiskFault) -> Condition {
    let advice = "check the disk: iostat -x 5 shows its load, and dmesg its errors";
    match fault {
        DiskFault::Slow(time) => {
            let cause = format!(
                "its disk is slow: a sync takes {} ms, far longer than on the others",
                time.as_millis()
            );
            Condition::warning("disk_slow", cause, advice)
        }
        DiskFault::Hung(time) => {
            let cause = format!("its disk hangs: nothing has been synced for {} s", time.as_secs());
            Condition::critical("disk_hung", cause, advice)
        }
    }
}

fn of_commits(SlowCommits { own, usual }: SlowCommits) -> Condition {
    let cause =
        format!("its commits take {} ms, and the other members' {} ms", own.as_millis(), usual.as_millis());
    let advice = "check its network and its CPU; if it is just far away, raise --election-timeout";
    Condition::warning("commits_slow", cause, advice)
}

/// The warning about a memory-only keyspace that was emptied a short while ago.
fn recent_loss(keyspace: &keyspaces::Keyspace) -> Option<Condition> {
    const SHOWN_SECONDS: u64 = 600;
    let age = keyspace.last_emptied_unix_seconds()?.abs_diff(node::cluster_time::since_epoch().as_secs());
    (age < SHOWN_SECONDS).then(|| {
        let cause = format!(
            "keyspace {} lost its data, because it has no files and too many replicas restarted or are gone",
            keyspace.name
        );
        let advice =
            "restart one member at a time, after althing members can-stop; this warning lasts ten minutes";
        Condition::warning("keyspace_emptied", cause, advice).in_keyspace(&keyspace.name)
    })
}

fn of_lost_writes(loss: &LostWrites) -> Condition {
    let cause = format!("{loss}, because too many replicas lost power before they had synced them");
    let advice = "it serves again from its longest log; with durability=disk a power cut loses nothing; this warning lasts ten minutes";
    Condition::warning("keyspace_lost_writes", cause, advice).in_keyspace(&loss.keyspace)
}

fn of_power_cut(group: &RunningGroup, outlook: &AfterPowerCut) -> Condition {
    let name = name_of(group);
    let no_quorum =
        format!("{name} has no leader, because too many replicas lost power with unsynced writes");
    let repair = format!("althing keyspace repair {}", group.keyspace);
    let (cause, advice) = match outlook {
        AfterPowerCut::CatchingUp => (
            format!("its replica of {name} cannot vote, because it lost power with unsynced writes"),
            "wait until it has caught up, and stop no other member meanwhile".to_owned(),
        ),
        AfterPowerCut::GoingOn => {
            (no_quorum, format!("it goes on from its longest log by itself; if it does not: {repair}"))
        }
        AfterPowerCut::WaitsFor(members) => {
            let members = members.join(" and ");
            (
                format!("{no_quorum}; it waits for {members}, whose log may be the longest"),
                format!("start {members}, and it goes on by itself; or, to go on without that log: {repair}"),
            )
        }
        AfterPowerCut::Stuck(reason) => (format!("{no_quorum}; it cannot go on by itself: {reason}"), repair),
    };
    Condition::critical("power_cut", cause, advice).in_keyspace(&group.keyspace)
}

fn conditions_of(
    group: &RunningGroup,
    progress: &Progress,
    power_cut: Option<AfterPowerCut>,
) -> Vec<Condition> {
    // It explains the missing leader and the lost vote, and their usual advice would be wrong.
    if let Some(outlook) = power_cut {
        return vec![of_power_cut(group, &outlook)];
    }
    let fault = match progress.outage() {
        Some(Outage::CutOff) => Some((
            "replica_cut_off",
            "reaches no leader",
            "start the members that are down, and check the network between the peer ports",
        )),
        Some(Outage::Stalled) => Some((
            "replica_stalled",
            "has fallen behind the others, and refuses clients",
            "check this member's disk, processor and network; it serves again when it has caught up",
        )),
        None => progress.is_stuck().then_some((
            "replica_stuck",
            "has entries that it neither syncs nor applies",
            "check this member's disk, and look for a very long command",
        )),
    };
    // For `default`, the status has a field and `/metrics` a series of their own.
    let lost_vote = (group.keyspace != DEFAULT && group.node.is_recovering()).then_some((
        "replica_without_vote",
        "cannot vote: its files were lost or replaced",
        "wait until it is copied from the leader; if the keyspace stays without one, see althing keyspace repair",
    ));
    let condition = |(name, what, advice): (_, &str, &str)| {
        Condition::critical(name, format_args!("its replica of {} {what}", name_of(group)), advice)
            .in_keyspace(&group.keyspace)
    };
    fault.into_iter().chain(lost_vote).map(condition).collect()
}

/// A group's keyspace, with the shard unless that is the first.
pub fn name_of(group: &RunningGroup) -> String {
    match group.shard {
        0 => group.keyspace.clone(),
        shard => format!("{}/{shard}", group.keyspace),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_condition_in_many_shards_is_reported_once() {
        let cut_off = |keyspace, shard| {
            Condition::critical("replica_cut_off", format_args!("{keyspace}/{shard}"), "wait")
                .in_keyspace(keyspace)
        };
        let all =
            (0..900).map(|shard| cut_off("large", shard)).chain((0..2).map(|shard| cut_off("small", shard)));
        let causes: Vec<_> = summarized(all.collect()).into_iter().map(|condition| condition.cause).collect();
        assert_eq!(causes, ["large/0 (likewise 899 more shards)", "small/0", "small/1"]);
    }
}
