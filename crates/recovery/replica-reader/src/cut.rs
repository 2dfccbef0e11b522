//! Takes a cut: one slot for each group, such that all logs ended there at one instant.
//!
//! ```text
//!   look: who leads? ──▶ hold: leaders delay new writes ──▶ the instant ──▶ release: has any log grown? do they still lead?
//! ```
//!
//! **Invariant** (`CutIsOneInstant`): every hold is answered before any release is sent. A cut counts only if each log has the same end
//! in both answers, that end is committed, and a quorum knows of no later leader. So with any write it has all that were acknowledged
//! before that write began. Neither clocks nor the hold's time limit matter for this: they only decide whether an attempt succeeds.
//!
//! Distant leaders are held first, so the writes of near ones do not wait for a distant round trip.

#[cfg(development)]
mod without_hold;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use consensus::Membership;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use keyspaces::{Catalog, GroupId, RunningGroup};
use node::LogEnd;
use rpc::{Codec, Method};
use sim_hooks::{planted, reached};
use tokio::time::Instant;
use types::sync::lock;
use types::{ColdSort, NodeId, Slot, assert_invariant};

use crate::cluster::Cluster;
use crate::error::CutError;

const PROBE: Method<Probe, Vec<Look>> = Method::new("backup.probe", Codec::WIRE, Codec::WIRE);

/// The first attempt holds writes for at most this many round trips, and no less than the minimum. A release normally comes after one.
const HOLD_ROUND_TRIPS: u32 = 8;
const HOLD_MIN: Duration = Duration::from_millis(100);
/// A leader is near if it answers this many times as fast as the slowest.
const NEAR_FACTOR: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_millis(20);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// One moment of a cluster.
#[derive(Clone, Debug)]
pub struct Cut {
    /// When it was, in milliseconds since 1970.
    pub time_ms: i64,
    /// The keyspaces at that moment.
    pub catalog: Catalog,
    /// The groups that took part.
    pub points: Vec<Point>,
}

/// Where one group stands in a cut.
#[derive(Clone, Copy, Debug)]
pub struct Point {
    /// The group.
    pub group: GroupId,
    /// Its last slot.
    pub slot: Slot,
    /// The member that led it.
    pub leader: NodeId,
}

#[derive(Clone, Default)]
struct Probe {
    /// The groups whose hold begins or ends, ascending.
    groups: Vec<GroupId>,
    /// 0 ends a hold.
    hold_us: u64,
    /// The id under which the held groups keep their states.
    capture: Option<u64>,
}

/// What one replica answers.
#[derive(Clone)]
struct Look {
    group: GroupId,
    member: NodeId,
    replica: NodeId,
    end: LogEnd,
    is_committed: bool,
    /// Only of a leader.
    membership: Option<Membership>,
}

types::wire_fields! {
    Cut { time_ms, catalog, points }
    Point { group, slot, leader }
    Probe { groups, hold_us, capture }
    Look { group, member, replica, end, is_committed, membership }
}

impl Cut {
    /// The member that led `group`, if that took part.
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.points.iter().find(|point| point.group == group).map(|point| point.leader)
    }
}

impl Probe {
    fn names(&self, group: GroupId) -> bool {
        self.groups.binary_search(&group).is_ok()
    }
}

/// Until when groups are held for another reason than a cut. A cut's release must not end that.
#[derive(Default)]
pub(crate) struct Holds(Mutex<BTreeMap<GroupId, Instant>>);

impl Holds {
    fn current(&self) -> MutexGuard<'_, BTreeMap<GroupId, Instant>> {
        let mut holds = lock(&self.0);
        holds.retain(|_, until| *until > Instant::now());
        holds
    }

    fn left(&self, group: GroupId) -> Duration {
        self.current().get(&group).map_or(Duration::ZERO, |until| *until - Instant::now())
    }
}

type Leaders = BTreeMap<GroupId, Look>;

/// What one round of questions to all members has found.
#[derive(Default)]
struct Round {
    leaders: Leaders,
    /// How long the last useful answer took.
    took: Duration,
    round_trips: BTreeMap<NodeId, Duration>,
}

impl Round {
    /// Asks `member` to hold the groups that it leads.
    fn probe(&self, member: NodeId, hold: Duration, capture: Option<u64>) -> Probe {
        let led = self.leaders.values().filter(|look| look.member == member);
        Probe { groups: led.map(|look| look.group).collect(), hold_us: hold.as_micros() as u64, capture }
    }

    /// The members that lead a group: the distant ones, and then the near ones.
    fn waves(&self) -> [Vec<NodeId>; 2] {
        let leads = |member: &NodeId| self.leaders.values().any(|look| look.member == *member);
        let members = || self.round_trips.keys().copied().filter(leads);
        let slowest = members().map(|member| self.round_trips[&member]).max().unwrap_or_default();
        let (distant, near) = members().partition(|member| NEAR_FACTOR * self.round_trips[member] > slowest);
        [distant, near]
    }
}

impl Cluster {
    pub(crate) fn serve_probes(self: &Arc<Self>) {
        let (cluster, host) = (self.clone(), &self.replicas.host);
        host.keep_serving(host.rpc().serve(&PROBE, move |probe| {
            let cluster = cluster.clone();
            async move { Ok(cluster.answer(&probe).await) }
        }));
    }

    /// Whether the cluster's protocol allows cuts.
    pub fn can_cut(&self) -> bool {
        self.replicas.keyspaces.default_store().trusts_peers()
    }

    /// Delays new writes to the shards of `keyspace` that this member leads. One that it begins to lead is held from the next cut on.
    pub fn hold_writes<'a>(&'a self, keyspace: &'a str, duration: Duration) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            for group in
                self.replicas.keyspaces.groups().into_iter().filter(|group| group.keyspace == keyspace)
            {
                self.holds.current().insert(group.id, Instant::now() + duration);
                group.node.log_end(Some(duration)).await;
            }
        })
    }

    /// Takes a cut. A group that has no leader after `patience` is left out.
    ///
    /// # Errors
    /// Group 0 has no leader, or no attempt has succeeded in time.
    pub fn cut(&self, patience: Duration, capture: Option<u64>) -> BoxFuture<'_, Result<Cut, CutError>> {
        Box::pin(async move {
            let (keyspaces, begun, mut least_hold) = (&self.replicas.keyspaces, Instant::now(), HOLD_MIN);
            let timeout = keyspaces.config().election_timeout;
            loop {
                let (generation, catalog) = keyspaces.stored_catalog()?;
                let logged = catalog.groups().filter(|(keyspace, group)| {
                    keyspace.is_ready() && group.is_ready() && self.history_of(Some(keyspace)).is_some()
                });
                let mut groups: Vec<_> =
                    [GroupId(0)].into_iter().chain(logged.map(|(_, group)| group.id)).collect();
                groups.cold_sort();
                let asked = Instant::now();
                let round = self.confirmed_leaders(&groups, timeout, |_| Probe::default()).await;
                let leaders = &round.leaders;
                let is_late = begun.elapsed() >= patience;
                if leaders.contains_key(&GroupId(0)) && (leaders.len() == groups.len() || is_late) {
                    let hold = (HOLD_ROUND_TRIPS * round.took).max(least_hold).min(timeout / 2);
                    least_hold = 2 * hold;
                    if let Some((time_ms, points)) = self.attempt(&round, hold, capture).await
                        && self.has_applied(points[0].slot, self.commit_timeout()).await
                        && keyspaces.stored_catalog()?.0 == generation
                    {
                        reached!("a cut leaves out a group without a leader", if points.len() < groups.len());
                        return Ok(Cut { time_ms, catalog, points });
                    }
                } else if is_late {
                    return Err(CutError::NoLeader);
                }
                if begun.elapsed() >= patience + 4 * timeout {
                    return Err(CutError::Unsettled);
                }
                tokio::time::sleep(RETRY_DELAY.max(asked.elapsed().min(timeout / 4))).await;
            }
        })
    }

    /// A cut waits as long for its slots to be committed as a client waits for a write. Nothing is held meanwhile.
    fn commit_timeout(&self) -> Duration {
        keyspaces::request_timeout(self.replicas.keyspaces.config().election_timeout)
    }

    async fn attempt(
        &self,
        round: &Round,
        hold: Duration,
        capture: Option<u64>,
    ) -> Option<(i64, Vec<Point>)> {
        planted!(CutWithoutHold => return without_hold::attempt(self, round, capture).await);
        let leaders = &round.leaders;
        let mut held = Vec::new();
        for wave in round.waves() {
            let holds: Vec<_> = wave
                .into_iter()
                .map(|member| self.ask(member, round.probe(member, hold, capture), hold))
                .collect();
            held.extend(join_all(holds).await.into_iter().flatten());
        }
        let time_ms = node::cluster_time::since_epoch().as_millis() as i64;
        let groups: Vec<_> = leaders.keys().copied().collect();
        let timeout = match held.len() < groups.len() {
            true => self.replicas.keyspaces.config().election_timeout, // the attempt has failed already
            false => self.commit_timeout(),
        };
        let released = self
            .confirmed_leaders(&groups, timeout, |member| round.probe(member, Duration::ZERO, None))
            .await
            .leaders;
        let points = points_of(leaders, &held, &released);
        reached!("a log or a leader changes while a cut holds it", if points.is_none());
        Some((time_ms, points.inspect(|points| check(points, &held, &released))?))
    }

    /// Asks all members until each of the ascending `groups` has a leader that a quorum confirms. A member whose probe names
    /// groups gets `leader_timeout`.
    async fn confirmed_leaders(
        &self,
        groups: &[GroupId],
        leader_timeout: Duration,
        probe: impl Fn(NodeId) -> Probe,
    ) -> Round {
        let (begun, timeout) = (Instant::now(), self.replicas.keyspaces.config().election_timeout);
        let mut answers = FuturesUnordered::new();
        for member in self
            .replicas
            .host
            .members()
            .iter()
            .map(|member| member.id)
            .filter(|id| self.replicas.is_reachable(*id))
        {
            let probe = probe(member);
            let timeout = if probe.groups.is_empty() { timeout } else { leader_timeout };
            answers.push(async move { (member, self.ask(member, probe, timeout).await) });
        }
        let mut looks = BTreeMap::<GroupId, Vec<Look>>::new();
        let mut round = Round::default();
        while round.leaders.len() < groups.len()
            && let Some((member, answer)) = answers.next().await
        {
            round.round_trips.insert(member, begun.elapsed());
            for look in answer.into_iter().filter(|look| groups.binary_search(&look.group).is_ok()) {
                let (group, known) = (look.group, looks.entry(look.group).or_default());
                known.push(look);
                if let Some(leader) = confirmed_leader(known)
                    && round.leaders.insert(group, leader.clone()).is_none()
                {
                    round.took = begun.elapsed();
                }
            }
        }
        round
    }

    /// A member that does not answer confirms nothing, so its silence can only make an attempt fail.
    async fn ask(&self, member: NodeId, probe: Probe, timeout: Duration) -> Vec<Look> {
        if member == self.replicas.me() {
            return tokio::time::timeout(timeout, self.answer(&probe)).await.unwrap_or_default();
        }
        self.replicas.host.rpc().call(member, &PROBE, &probe, timeout).await.unwrap_or_default()
    }

    async fn answer(&self, probe: &Probe) -> Vec<Look> {
        let mut groups = self.replicas.keyspaces.groups();
        groups.retain(|group| !group.node.is_recovering() && (probe.hold_us == 0 || probe.names(group.id)));
        let looks: Vec<_> = groups.iter().map(|group| self.look(group, probe)).collect();
        join_all(looks).await.into_iter().flatten().collect()
    }

    /// A replica that is stuck must not keep the member's others out of the cut, so it gets only a part of the caller's time.
    async fn look(&self, group: &Arc<RunningGroup>, probe: &Probe) -> Option<Look> {
        let deadline = Instant::now() + self.replicas.keyspaces.config().election_timeout / 2;
        let hold = probe.names(group.id).then(|| Duration::from_micros(probe.hold_us));
        let longest = hold.map(|hold| hold.max(self.holds.left(group.id)));
        let end = tokio::time::timeout_at(deadline, group.node.log_end(longest)).await.ok()??;
        if let Some(id) = probe.capture {
            self.capture(id, group, end.last);
        }
        let mut status = group.node.replication();
        let deadline = Instant::now() + self.commit_timeout();
        // The status is published after each batch, so it may still be of an earlier epoch.
        while hold == Some(Duration::ZERO)
            && end.is_leader
            && status.epoch <= end.epoch
            && status.committed < end.last
            && Instant::now() < deadline
        {
            tokio::time::sleep(POLL_INTERVAL).await;
            status = group.node.replication();
        }
        Some(Look {
            group: group.id,
            member: self.replicas.me(),
            replica: group.node.replica_id(),
            end,
            is_committed: status.epoch == end.epoch && status.committed >= end.last,
            membership: end.is_leader.then(|| (*status.membership).clone()),
        })
    }

    async fn has_applied(&self, slot: Slot, timeout: Duration) -> bool {
        let applied = async {
            while self.replicas.keyspaces.default_store().replication().applied < slot {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(timeout, applied).await.is_ok()
    }
}

/// `None` unless each of the `leaders` has kept its place and its log's end from its hold to its release.
fn points_of(leaders: &Leaders, held: &[Look], released: &Leaders) -> Option<Vec<Point>> {
    let held: BTreeMap<_, _> = held.iter().map(|look| ((look.group, look.replica), look.end)).collect();
    let point = |leader: &Look| {
        let before = held.get(&(leader.group, leader.replica))?;
        let after = released.get(&leader.group)?;
        let is_same_leader = (after.member, after.replica) == (leader.member, leader.replica);
        let is_still = is_same_leader && *before == after.end && after.is_committed;
        is_still.then_some(Point { group: leader.group, slot: before.last, leader: leader.member })
    };
    leaders.values().map(point).collect()
}

fn check(points: &[Point], held: &[Look], released: &Leaders) {
    let held: BTreeMap<_, _> = held.iter().map(|look| ((look.group, look.member), look.end)).collect();
    let first = points.first().map(|point| point.group);
    assert_invariant!(first == Some(GroupId(0)), CutIsOneInstant, "the cut begins with group {first:?}");
    for point @ Point { group, slot, leader } in points {
        let before = held.get(&(*group, *leader));
        let after = released.get(group).filter(|after| after.is_committed).map(|after| &after.end);
        let is_still = before == after && before.is_some_and(|end| end.is_leader && end.last == *slot);
        assert_invariant!(
            is_still,
            CutIsOneInstant,
            "{point:?} was held at {before:?}, and released at {after:?}"
        );
    }
}

/// A later leader would have moved at least one replica of every quorum to its epoch.
fn confirmed_leader(looks: &[Look]) -> Option<&Look> {
    let leader = looks.iter().filter(|look| look.end.is_leader).max_by_key(|look| look.end.epoch)?;
    let confirms =
        |replica| looks.iter().any(|look| look.replica == replica && look.end.epoch <= leader.end.epoch);
    leader.membership.as_ref()?.is_quorum(confirms).then_some(leader)
}

#[cfg(test)]
mod tests {
    use types::Epoch;

    use super::*;

    fn look(replica: u64, epoch: u64, is_leader: bool) -> Look {
        Look {
            group: GroupId(0),
            member: NodeId(replica),
            replica: NodeId(replica),
            end: LogEnd {
                epoch: Epoch { number: epoch, proposer: types::NodeId(1) },
                last: Slot(9),
                is_leader,
            },
            is_committed: true,
            membership: is_leader.then(|| Membership::of([1, 2, 3].map(NodeId))),
        }
    }

    #[test]
    fn a_cut_counts_only_if_no_log_has_moved_between_hold_and_release() {
        let leader = look(1, 4, true);
        let of_group_0 = |look: Option<Look>| Leaders::from_iter(look.map(|look| (GroupId(0), look)));
        let grown = Look { end: LogEnd { last: Slot(10), ..leader.end }, ..leader.clone() };
        for (what, held, released, slot) in [
            ("nothing has changed", Some(leader.clone()), Some(leader.clone()), Some(9)),
            ("the log had grown before the hold", Some(grown.clone()), Some(grown.clone()), Some(10)),
            ("the log has grown", Some(leader.clone()), Some(grown), None),
            (
                "its end is not committed",
                Some(leader.clone()),
                Some(Look { is_committed: false, ..leader.clone() }),
                None,
            ),
            ("another replica leads", Some(leader.clone()), Some(look(2, 5, true)), None),
            ("it was elected again", Some(leader.clone()), Some(look(1, 6, true)), None),
            ("the hold was not answered", None, Some(leader.clone()), None),
            ("no quorum confirms the release", Some(leader.clone()), None, None),
        ] {
            let (held, released) = (Vec::from_iter(held), of_group_0(released));
            let points = points_of(&of_group_0(Some(leader.clone())), &held, &released);
            points.iter().for_each(|points| check(points, &held, &released));
            assert_eq!(points.map(|points| points[0].slot.0), slot, "{what}");
        }
    }

    #[test]
    #[should_panic(expected = "CutIsOneInstant")]
    fn a_cut_of_a_log_that_has_grown_breaks_the_invariant() {
        let held = look(1, 4, true);
        let released = Look { end: LogEnd { last: Slot(10), ..held.end }, ..held.clone() };
        let point = Point { group: GroupId(0), slot: Slot(9), leader: NodeId(1) };
        check(&[point], &[held], &Leaders::from([(GroupId(0), released)]));
    }

    #[test]
    fn near_leaders_are_held_after_the_distant_ones() {
        let round_trips = [(1, 0), (2, 80), (3, 2), (4, 900)];
        let round = Round {
            leaders: [1, 2, 3].map(|member| (GroupId(member), look(member, 4, true))).into(),
            round_trips: round_trips.map(|(member, ms)| (NodeId(member), Duration::from_millis(ms))).into(),
            ..Round::default()
        };
        assert_eq!(round.waves(), [vec![NodeId(2)], vec![NodeId(1), NodeId(3)]]);
    }

    #[test]
    fn a_deposed_leader_is_not_confirmed() {
        let leader = |looks: &[Look]| confirmed_leader(looks).map(|look| look.replica.0);
        assert_eq!(leader(&[look(1, 4, true)]), None);
        assert_eq!(leader(&[look(1, 4, true), look(2, 4, false)]), Some(1));
        assert_eq!(leader(&[look(1, 4, true), look(2, 5, false)]), None);
        assert_eq!(leader(&[look(1, 4, true), look(2, 5, false), look(3, 5, true)]), Some(3));
    }
}
