//! The status messages that members send each other. They tell who is up, who leads, and who could.
//!
//! They are hints: nothing that is stored or acknowledged depends on them.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::MutexGuard;
use std::time::{Duration, Instant};

use keyspace_catalog::{Catalog, GroupId, Member};
use node::{Notice, Outage};
use types::sync::lock;
use types::{NodeId, Wire};

use crate::census;
use crate::cluster::{Keyspaces, find_group};
use crate::disk_probe::DiskFault;

/// The channel of group 0's notices that carries them.
const CHANNEL: u8 = 0;

/// Between two looks at this member's replicas. A status is sent when it has changed, and twice in an election timeout.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Election timeouts without a status after which a member counts as down.
const SILENCE_TIMEOUTS: u32 = 3;

/// Election timeouts for which a replica must have been in order before it is asked to lead.
const STABLE_TIMEOUTS: u32 = 2;

/// What one member says about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Status {
    /// Its `--leader-priority`; 0 while it stops.
    priority: u64,
    /// Its replicas that serve.
    replicas: Vec<ReplicaStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ReplicaStatus {
    group: GroupId,
    /// The epoch in which it leads, if it does.
    led_epoch: Option<u64>,
}

/// The latest status of each other member.
#[derive(Debug)]
pub(crate) struct Reports {
    election_timeout: Duration,
    /// When this member began to send. The others began about then, or before.
    listening_since: Option<Instant>,
    /// Whether this member is stopping, and must not be asked to lead.
    is_stopping: bool,
    by_member: BTreeMap<NodeId, Report>,
}

#[derive(Debug)]
struct Report {
    received: Instant,
    status: Status,
    /// Since when each replica has been listed without a break.
    listed_since: BTreeMap<GroupId, Instant>,
}

impl Reports {
    pub(crate) fn new(election_timeout: Duration) -> Reports {
        Reports { election_timeout, listening_since: None, is_stopping: false, by_member: BTreeMap::new() }
    }

    fn record(&mut self, from: NodeId, status: Status, now: Instant) {
        if self.recent(from, now).is_some_and(|report| report.status == status) {
            self.by_member.entry(from).and_modify(|report| report.received = now);
            return;
        }
        let earlier = self.recent(from, now).map(|report| &report.listed_since);
        let since = |group: GroupId| earlier.and_then(|earlier| earlier.get(&group)).copied().unwrap_or(now);
        let listed_since =
            status.replicas.iter().map(|replica| (replica.group, since(replica.group))).collect();
        self.by_member.insert(from, Report { received: now, status, listed_since });
    }

    fn recent(&self, member: NodeId, now: Instant) -> Option<&Report> {
        self.by_member.get(&member).filter(|report| now - report.received < self.silence_max())
    }

    fn is_responsive(&self, member: NodeId, now: Instant) -> bool {
        self.by_member.get(&member).is_some_and(|report| now - report.received < self.election_timeout)
    }

    /// Whether a member that has not been heard from must be down.
    fn has_listened_long(&self, now: Instant) -> bool {
        self.listening_since.is_some_and(|since| now - since >= self.silence_max())
    }

    /// For each group, the highest epoch that a member claims, and that member.
    fn leaders(&self, now: Instant) -> BTreeMap<GroupId, (u64, NodeId)> {
        let mut leaders = BTreeMap::new();
        for &member in self.by_member.keys() {
            for replica in self.recent(member, now).iter().flat_map(|report| &report.status.replicas) {
                if let Some(claim) = replica.led_epoch.map(|epoch| (epoch, member)) {
                    leaders.entry(replica.group).and_modify(|best| *best = claim.max(*best)).or_insert(claim);
                }
            }
        }
        leaders
    }

    /// Whether a member could take over a group from a leader of `priority`. One of lower priority would hand it straight back.
    fn is_fit_to_lead(&self, member: NodeId, group: GroupId, priority: u64, now: Instant) -> bool {
        let is_stable = |since: &Instant| now - *since >= STABLE_TIMEOUTS * self.election_timeout;
        self.recent(member, now).is_some_and(|report| {
            report.status.priority >= priority.max(1)
                && report.listed_since.get(&group).is_some_and(is_stable)
        })
    }

    fn silence_max(&self) -> Duration {
        SILENCE_TIMEOUTS * self.election_timeout
    }
}

impl Keyspaces {
    /// Whether this member exchanges status messages and reports. A member that is heard has published its zone, so the planner never takes
    /// it for one without. A cluster that has only `default` needs them to get its leader off a slow disk or a broken link, unless it was
    /// told to fall silent when idle.
    pub(crate) fn takes_part(&self) -> bool {
        let is_wanted_without_catalog = || {
            self.0.settings.zone.is_none()
                && self.0.config.quiesce_after.is_none()
                && self.0.default.trusts_peers()
                && self.0.default.members().len() > 1
                && !self.has_catalog()
        };
        self.catalog().is_registered(self.0.default.id()) || is_wanted_without_catalog()
    }

    pub(crate) async fn wait_to_take_part(&self) {
        let mut changes = self.changes();
        changes.next().await;
        while !self.takes_part() {
            tokio::select! {
                _ = changes.next() => {}
                () = tokio::time::sleep(census::INTERVAL), if self.0.config.quiesce_after.is_none() => {}
            }
        }
    }

    /// Whether another member was heard from within the last election timeout. One that hangs or has lost power keeps its connections
    /// open, so requests should go to a responsive one first.
    pub fn is_responsive(&self, member: NodeId) -> bool {
        self.reports().is_responsive(member, Instant::now())
    }

    /// The `members` that are not known to be down.
    pub(crate) fn live(&self, members: &[Member]) -> BTreeSet<NodeId> {
        let (reports, now) = (self.reports(), Instant::now());
        let is_live = |member: &NodeId| {
            *member == self.0.default.id()
                || !reports.has_listened_long(now)
                || reports.recent(*member, now).is_some()
        };
        members.iter().map(|member| member.id).filter(is_live).collect()
    }

    /// The other `members` whose status messages arrive.
    pub(crate) fn heard(&self, members: &[NodeId]) -> Vec<NodeId> {
        let (reports, now) = (self.reports(), Instant::now());
        members.iter().copied().filter(|member| reports.recent(*member, now).is_some()).collect()
    }

    /// The members that would hand leadership straight back to one of higher priority.
    pub(crate) fn lower_priorities(&self) -> BTreeSet<NodeId> {
        let (reports, now) = (self.reports(), Instant::now());
        let others =
            reports.by_member.keys().filter_map(|it| Some((*it, reports.recent(*it, now)?.status.priority)));
        let all: Vec<_> = others.chain([(self.0.default.id(), self.0.config.leader_priority)]).collect();
        let highest = all.iter().map(|(_, priority)| *priority).max();
        all.into_iter().filter(|(_, priority)| Some(*priority) < highest).map(|(member, _)| member).collect()
    }

    /// Whether [`live`](Keyspaces::live) rests on what was heard, and not on the benefit of the doubt.
    pub(crate) fn knows_who_is_live(&self, members: &[Member]) -> bool {
        let (reports, now) = (self.reports(), Instant::now());
        let is_heard =
            |member: &Member| member.id == self.0.default.id() || reports.recent(member.id, now).is_some();
        reports.has_listened_long(now) || members.iter().all(is_heard)
    }

    /// Whether another member could take over the leadership of `group` from this one.
    pub(crate) fn is_fit_to_lead(&self, member: NodeId, group: GroupId) -> bool {
        self.reports().is_fit_to_lead(member, group, self.0.config.leader_priority, Instant::now())
    }

    /// Tells the others not to hand any leadership to this member.
    pub(crate) fn refuse_leadership(&self) {
        self.reports().is_stopping = true;
        if self.takes_part() {
            self.send_status(&self.status());
        }
    }

    fn status(&self) -> Status {
        let groups = self.groups();
        let in_order = groups.iter().filter(|group| group.node.is_serving());
        let replicas = in_order.map(|group| ReplicaStatus {
            group: group.id,
            led_epoch: group.is_leader().then(|| group.node.epoch()),
        });
        let priority = if self.reports().is_stopping { 0 } else { self.0.config.leader_priority };
        Status { priority, replicas: replicas.collect() }
    }

    /// Whether this member should count as down although it runs, so that others take its place: its disk is full or hangs, and
    /// the rest of group 0 goes on without it. `stalled_since` is kept between calls.
    fn is_out_of_order(&self, stalled_since: &mut Option<Instant>) -> bool {
        let default = &self.0.default;
        let is_stalled = default.outage() == Some(Outage::Stalled);
        *stalled_since = is_stalled.then(|| stalled_since.unwrap_or_else(Instant::now));
        let is_overdue = stalled_since
            .zip(self.replace_dead_after())
            .is_some_and(|(since, limit)| since.elapsed() >= limit);
        is_overdue
            || self.is_disk_hung()
            || budget::disk::is_full() && (is_stalled || default.waiting().is_some())
    }

    pub(crate) fn is_disk_hung(&self) -> bool {
        matches!(self.disk_fault(), Some(DiskFault::Hung(_)))
    }

    fn send_status(&self, status: &Status) {
        let (default, bytes) = (&self.0.default, status.to_bytes());
        for member in default.members().iter().filter(|member| member.id != default.id()) {
            default.send_notice(member.id, CHANNEL, &bytes);
        }
    }

    /// Tells front-ends if the leader of a group has changed, or a replica has begun or ceased to catch up.
    fn publish_leaders(&self, catalog: &Catalog) {
        let (groups, claims) = (self.groups(), LazyCell::new(|| self.reports().leaders(Instant::now())));
        let leader = |id: GroupId| {
            let known_here = find_group(&groups, id).and_then(|group| group.node.leader());
            Some((id, known_here.or_else(|| Some(claims.get(&id)?.1))?))
        };
        let leaders: BTreeMap<_, _> = catalog.groups().filter_map(|(_, group)| leader(group.id)).collect();
        let catching_up: Vec<_> =
            groups.iter().filter(|it| it.node.waiting().is_some()).map(|it| it.id).collect();
        self.0.running.send_if_modified(|running| {
            let is_new = running.leaders != leaders || running.catching_up != catching_up;
            (running.leaders, running.catching_up) = (leaders, catching_up);
            is_new
        });
    }

    fn reports(&self) -> MutexGuard<'_, Reports> {
        lock(&self.0.reports)
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    keyspaces.wait_to_take_part().await;
    keyspaces.reports().listening_since = Some(Instant::now());
    tokio::join!(send(&keyspaces), receive(&keyspaces));
}

async fn send(keyspaces: &Keyspaces) {
    let repeat_interval = keyspaces.0.config.election_timeout / 2;
    let mut sent: Option<(Status, Instant)> = None;
    let mut stalled_since = None;
    loop {
        let status = keyspaces.status();
        let is_due =
            sent.as_ref().is_none_or(|(last, at)| *last != status || at.elapsed() >= repeat_interval);
        if !keyspaces.is_out_of_order(&mut stalled_since) && is_due {
            keyspaces.send_status(&status);
            sent = Some((status, Instant::now()));
        }
        keyspaces.publish_leaders(&keyspaces.catalog());
        tokio::time::sleep(keyspaces.scaled(POLL_INTERVAL).min(repeat_interval)).await;
    }
}

async fn receive(keyspaces: &Keyspaces) {
    let mut notices = keyspaces.default_store().notices(CHANNEL);
    while let Some(Notice { from, body }) = notices.recv().await {
        if let Ok(status) = Status::from_bytes(body) {
            keyspaces.reports().record(from, status, Instant::now());
        }
    }
}

types::wire_fields! {
    Status { priority, replicas }
    ReplicaStatus { group, led_epoch }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const GROUP: GroupId = GroupId(4);

    #[test]
    fn the_highest_epoch_that_is_still_claimed_names_the_leader() {
        let (mut reports, start) = (Reports::new(SECOND), Instant::now());
        reports.record(NodeId(1), status(1, Some(8)), start);
        reports.record(NodeId(2), status(1, Some(7)), start + SECOND);
        reports.record(NodeId(3), status(1, None), start + 2 * SECOND);
        let leaders = [2, 3, 4]
            .map(|seconds| reports.leaders(start + seconds * SECOND).get(&GROUP).map(|(_, member)| *member));
        assert_eq!(leaders, [Some(NodeId(1)), Some(NodeId(2)), None]);
    }

    #[test]
    fn a_silent_member_is_unresponsive_before_it_counts_as_down() {
        let (mut reports, start) = (Reports::new(SECOND), Instant::now());
        reports.record(NodeId(1), status(1, None), start);
        assert!(reports.is_responsive(NodeId(1), start + SECOND / 2));
        assert!(!reports.is_responsive(NodeId(1), start + SECOND));
        assert!(reports.recent(NodeId(1), start + SECOND).is_some());
        assert!(!reports.is_responsive(NodeId(2), start));
    }

    #[test]
    fn a_member_that_comes_and_goes_is_not_asked_to_lead() {
        let (mut reports, start) = (Reports::new(SECOND), Instant::now());
        let mut is_fit_at = |seconds: u32, priority| {
            let now = start + seconds * SECOND;
            reports.record(NodeId(1), status(priority, None), now);
            reports.is_fit_to_lead(NodeId(1), GROUP, 2, now)
        };
        assert_eq!([0, 1, 2].map(|seconds| is_fit_at(seconds, 2)), [false, false, true]);
        assert_eq!([6, 7, 8].map(|seconds| is_fit_at(seconds, 2)), [false, false, true], "it was silent");
        assert!(!is_fit_at(9, 1), "it would hand the leadership back");
    }

    fn status(priority: u64, led_epoch: Option<u64>) -> Status {
        Status { priority, replicas: vec![ReplicaStatus { group: GROUP, led_epoch }] }
    }
}
