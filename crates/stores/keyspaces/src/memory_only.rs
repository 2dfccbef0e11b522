//! Notices that a memory-only keyspace has lost the memory of a quorum, and gives it new, empty groups.
//!
//! A replica that restarts alone needs none of this: its group's leader repairs it and gives it its vote back. For as long as a replica
//! has no vote, its member asks the other hosts whether the group can still have a quorum. A silent host may have its vote, until it is
//! dead, overdue or being removed.
//!
//! ```text
//!   ask the hosts ──no quorum──▶ the catalog gives the data up ──▶ ask who has stopped ──most of each shard──▶ leases end ──▶ new groups
//! ```
//!
//! Invariant (`OneGenerationServes`): new groups are created only when no old group of the keyspace can commit or read any more. Most
//! replicas of each have stopped for good, and any lease that they granted has ended. A wrong judgement of the quorum can therefore
//! only empty the keyspace needlessly. Any number of members may do this at once, because each step replaces the catalog that it saw.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use consensus::{Membership, Role};
use futures_util::future::join_all;
use keyspace_catalog::{Catalog, Group, GroupId, Keyspace};
use rpc::{Codec, Method};
use sim_hooks::{planted, reached};
use types::NodeId;

use crate::actions::PastAction;
use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;
use crate::group::RunningGroup;
use crate::observe::catalog_members;

const ASK: Method<Vec<GroupId>, Vec<Report>> = Method::new("keyspaces.memory", Codec::WIRE, Codec::WIRE);

/// Between two rounds of questions.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// Between two looks at this member's replicas while all of them vote. One can lose its vote without a restart, if it lagged.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// Election timeouts for which a group must look lost while a replica may still have its data. A replica that has just been given its
/// vote back may not know that yet.
const DOUBT_TIMEOUTS: u32 = 3;

/// What one member says about its replica of one group.
#[derive(Clone, Debug)]
struct Report {
    group: GroupId,
    /// Its configuration, if it runs and votes.
    membership: Option<Membership>,
    /// Whether the member has learned that the keyspace is being emptied, and has stopped the replica.
    is_retired: bool,
}

types::wire_fields! { Report { group, membership, is_retired } }

/// The reports of the members that have answered.
type Reports = BTreeMap<NodeId, BTreeMap<GroupId, Report>>;

/// Whether a group can have a quorum again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outlook {
    Possible,
    /// No, unless a report was outdated.
    Lost,
    /// Every host has answered or is given up, and none has a vote.
    Gone,
}

struct Supervisor {
    keyspaces: Keyspaces,
    /// Since when each group has looked lost.
    lost_since: BTreeMap<GroupId, Instant>,
    /// Since when each keyspace that is being emptied has had no quorum, by its first group.
    blocked_since: BTreeMap<GroupId, Instant>,
}

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    let asked = keyspaces.clone();
    let _reports =
        keyspaces.rpc().serve(&ASK, move |groups| std::future::ready(Ok(asked.memory_reports(&groups))));
    let mut changes = keyspaces.changes();
    let (mut catalog, mut times_emptied) = (changes.next().await, BTreeMap::new());
    let mut supervisor =
        Supervisor { keyspaces, lost_since: BTreeMap::new(), blocked_since: BTreeMap::new() };
    loop {
        log_losses(&catalog, &mut times_emptied);
        if supervisor.doubted(&catalog).is_empty() {
            supervisor.lost_since.clear();
            supervisor.blocked_since.clear();
        } else if let Err(error) = supervisor.round().await {
            tracing::debug!("cannot look after the memory-only keyspaces now: {error}");
        }
        let interval = match supervisor.doubted(&catalog).is_empty() {
            true if times_emptied.is_empty() => Duration::MAX,
            true => IDLE_INTERVAL,
            false => BUSY_INTERVAL,
        };
        catalog = tokio::time::timeout(interval, changes.next()).await.unwrap_or(catalog);
    }
}

/// `known` has how often each memory-only keyspace had been emptied at the last call.
fn log_losses(catalog: &Catalog, known: &mut BTreeMap<String, u64>) {
    let earlier = std::mem::take(known);
    for keyspace in catalog.keyspaces().iter().filter(|keyspace| keyspace.is_memory_only()) {
        let times = keyspace.times_emptied();
        if earlier.get(&keyspace.name).map_or(keyspace.is_being_emptied(), |earlier| *earlier < times) {
            tracing::warn!(
                keyspace = keyspace.name,
                times,
                "a keyspace without durability has lost its data, because too many of its replicas restarted or are gone; it begins again empty"
            );
        }
        known.insert(keyspace.name.clone(), times);
    }
}

impl Supervisor {
    /// The keyspaces that this member must ask about.
    fn doubted<'a>(&self, catalog: &'a Catalog) -> Vec<&'a Keyspace> {
        let is_doubted = |group: &Group| {
            group.replicas.is_empty()
                || self.keyspaces.group(group.id).is_some_and(|own| vote_of(&own).is_none())
        };
        let memory_only = catalog.keyspaces().iter().filter(|keyspace| keyspace.is_memory_only());
        memory_only
            .filter(|keyspace| keyspace.is_being_emptied() || keyspace.groups.iter().any(is_doubted))
            .collect()
    }

    /// Asks the hosts once, and changes the catalog if their answers call for it.
    async fn round(&mut self) -> Result<(), KeyspaceError> {
        let keyspaces = self.keyspaces.clone();
        let (generation, catalog) = keyspaces.stored_catalog()?;
        let doubted = self.doubted(&catalog);
        let reports = keyspaces.ask_hosts(&doubted).await;
        let members = catalog_members(&keyspaces.default_store().members());
        let (timeout, now) = (keyspaces.config().election_timeout, Instant::now());
        let (lost_since, blocked_since) =
            (std::mem::take(&mut self.lost_since), std::mem::take(&mut self.blocked_since));
        let (mut next, mut actions) = (catalog.clone(), Vec::new());
        let given_up = keyspaces.given_up(&catalog);
        for Keyspace { name, groups, .. } in doubted.iter().filter(|keyspace| keyspace.is_being_emptied()) {
            let has_stopped = |reports: &BTreeMap<GroupId, Report>| {
                groups.iter().all(|group| reports.get(&group.id).is_some_and(|report| report.is_retired))
            };
            let stopped =
                Vec::from_iter(reports.iter().filter(|(_, it)| has_stopped(it)).map(|(member, _)| *member));
            let Some(emptied) = next.with_emptied(name, &stopped, &members) else { continue };
            let since = blocked_since.get(&groups[0].id).copied().unwrap_or(now);
            self.blocked_since.insert(groups[0].id, since);
            // A leader that still runs may read by its lease. A sixteenth covers the drift of its clock.
            let have_all_stopped =
                groups.iter().flat_map(Group::all_replicas).all(|it| stopped.contains(&it.member));
            if have_all_stopped || now - since >= timeout + timeout / 16 {
                next = emptied;
            }
        }
        for keyspace in doubted.iter().filter(|keyspace| !keyspace.is_being_emptied()) {
            let mut is_lost = false;
            for group in &keyspace.groups {
                let outlook = outlook(group, &reports, &given_up);
                if outlook == Outlook::Possible {
                    continue;
                }
                let since = lost_since.get(&group.id).copied().unwrap_or(now);
                self.lost_since.insert(group.id, since);
                if outlook == Outlook::Gone || now - since >= DOUBT_TIMEOUTS * timeout {
                    is_lost |= group.is_ready();
                    next = next.with_new_bootstrap(group.id, &members).unwrap_or(next);
                }
            }
            // Otherwise the shards that still serve would be stopped, and could not be replaced.
            let can_finish =
                keyspace.groups.iter().all(|group| group.is_blocked_by(|it| reports.contains_key(&it)));
            if is_lost && can_finish {
                reached!("a memory-only keyspace is emptied");
                next = next.with_emptying(&keyspace.name, node::cluster_time::since_epoch().as_secs())?;
                let what = format!("emptied keyspace {}", keyspace.name);
                actions.push(PastAction::now(
                    what,
                    "it has no files, and too many replicas restarted or are gone",
                ));
            }
        }
        if next != catalog {
            // Also on a mirror, where no other change of a keyspace is allowed.
            if keyspaces.store_catalog(generation, &next).await? {
                keyspaces.record_actions(actions).await;
            }
        }
        Ok(())
    }
}

impl Keyspaces {
    /// The members that no group waits for while they are silent.
    fn given_up(&self, catalog: &Catalog) -> BTreeSet<NodeId> {
        let mut members = self.census().overdue();
        members.extend(catalog.dead());
        members.retain(|member| catalog.maintenance_until(*member).is_none());
        members.extend(catalog.leaving());
        planted!(CacheWaitsForTheDead => members.clear());
        members
    }

    async fn ask_hosts(&self, doubted: &[&Keyspace]) -> Reports {
        let groups = || doubted.iter().flat_map(|keyspace| &keyspace.groups);
        let (ids, me) = (Vec::from_iter(groups().map(|group| group.id)), self.default_store().id());
        let mut others: BTreeSet<NodeId> =
            groups().flat_map(Group::all_replicas).map(|it| it.member).collect();
        others.retain(|member| *member != me && self.rpc().is_connected(*member));
        let timeout = self.config().election_timeout / 2;
        let calls: Vec<_> =
            others.iter().map(|member| self.rpc().call(*member, &ASK, &ids, timeout)).collect();
        let answers = join_all(calls).await;
        let answered =
            others.into_iter().zip(answers).filter_map(|(member, answer)| Some((member, answer.ok()?)));
        let by_group =
            |reports: Vec<Report>| reports.into_iter().map(|report| (report.group, report)).collect();
        answered
            .chain([(me, self.memory_reports(&ids))])
            .map(|(member, reports)| (member, by_group(reports)))
            .collect()
    }

    fn memory_reports(&self, groups: &[GroupId]) -> Vec<Report> {
        // The host publishes a catalog once it has stopped the replicas that this retires.
        let followed = self.catalog();
        let report = |&group: &GroupId| {
            let own = self.group(group);
            let is_given_up = followed.group(group).is_some_and(|(keyspace, _)| keyspace.is_being_emptied());
            Report {
                group,
                is_retired: is_given_up && own.is_none(),
                membership: own.and_then(|own| vote_of(&own)),
            }
        };
        groups.iter().map(report).collect()
    }
}

/// A replica's configuration, if the group is bootstrapped and the replica votes in it.
fn vote_of(group: &RunningGroup) -> Option<Membership> {
    let status = group.node.replication();
    let votes = status.role != Role::Recovering
        && counts_this_run(&status.membership, group.node.replica_id(), group.node.incarnation());
    votes.then(|| Membership::clone(&status.membership))
}

/// An initial replica that restarts before its group is ready bootstraps again, and so is not `Recovering`. It may then receive
/// a configuration that pins its earlier run, and the replicas that have finished the bootstrap ignore its vote.
fn counts_this_run(membership: &Membership, replica: NodeId, incarnation: u64) -> bool {
    membership.is_pinned() && membership.votes(replica) && membership.disk(replica) == Some(incarnation)
}

/// A host that has not answered may have its vote, unless it is `given_up`.
fn outlook(group: &Group, reports: &Reports, given_up: &BTreeSet<NodeId>) -> Outlook {
    let answer = |member: NodeId| Some(reports.get(&member)?.get(&group.id)?.membership.as_ref());
    let vote = |member: NodeId| answer(member).or(given_up.contains(&member).then_some(None));
    let votes = Vec::from_iter(group.all_replicas().filter_map(|replica| vote(replica.member).flatten()));
    let has_quorum = |membership: &&Membership| {
        membership.is_quorum(|id| {
            let replica = group.all_replicas().find(|replica| replica.id() == id);
            let is_same_run =
                |own: Option<&Membership>| own.is_some_and(|own| own.disk(id) == membership.disk(id));
            replica.is_some_and(|replica| vote(replica.member).is_none_or(is_same_run))
        })
    };
    let is_any_silent = group.all_replicas().any(|replica| vote(replica.member).is_none());
    let may_have_quorum =
        is_any_silent && group.majorities(|member| vote(member) != Some(None)).contains(&true);
    if may_have_quorum || votes.iter().any(has_quorum) || votes.is_empty() && !group.is_ready() {
        Outlook::Possible
    } else if votes.is_empty() && !is_any_silent {
        Outlook::Gone
    } else {
        Outlook::Lost
    }
}

#[cfg(test)]
mod tests {
    use keyspace_catalog::{Spec, Topology};

    use super::*;

    /// A character for each host: it votes (`v`), has restarted (`r`), does not answer (`?`), or is given up as well (`x`).
    fn outlook_of(hosts: &str) -> Outlook {
        let ids = || (1..=hosts.len() as u64).map(NodeId);
        let cluster = ids().fold(Topology::default(), |cluster, id| cluster.with_member(id, None));
        let spec = Spec { replicas: Some(hosts.len() as u32), ..Spec::new("cache", "redis", 1) };
        let mut group = cluster.with_keyspace(&spec).unwrap().catalog.group(GroupId(1)).unwrap().1.clone();
        group.initial_members.clear();
        let mut membership = Membership::of(ids());
        membership.members.values_mut().for_each(|member| member.incarnation = 1);
        let report = |(member, host)| {
            let membership = (host == 'v').then(|| membership.clone());
            (member, [(group.id, Report { group: group.id, membership, is_retired: false })].into())
        };
        let hosts = || ids().zip(hosts.chars());
        let given_up = hosts().filter(|(_, host)| *host == 'x').map(|(member, _)| member).collect();
        outlook(&group, &hosts().filter(|(_, host)| !"?x".contains(*host)).map(report).collect(), &given_up)
    }

    #[test]
    fn a_replica_has_no_vote_in_a_configuration_that_pins_its_earlier_run() {
        let membership = Membership::of_disks([(NodeId(1), 11), (NodeId(2), 21)]);
        assert!(counts_this_run(&membership, NodeId(2), 21));
        assert!(!counts_this_run(&membership, NodeId(2), 23));
    }

    #[test]
    fn a_group_is_lost_only_if_those_that_have_not_restarted_are_no_majority() {
        for hosts in ["vvr", "v?r", "??r", "vvvr", "vv?rr", "???rr", "vvx", "v?x", "vvvxr"] {
            assert_eq!(outlook_of(hosts), Outlook::Possible, "{hosts}");
        }
        for hosts in ["vr", "vrr", "?rr", "vvrr", "v?rrr", "vxr", "vvxrr"] {
            assert_eq!(outlook_of(hosts), Outlook::Lost, "{hosts}");
        }
        assert_eq!([outlook_of("r"), outlook_of("rrr")], [Outlook::Gone; 2]);
    }
}
