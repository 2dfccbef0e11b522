//! Whether every keyspace keeps its quorum when one member stops. A member that cannot be asked counts as down, and so does one whose
//! disk cannot take writes or whose test commit has failed.
//!
//! The quorum must be one that a single survivor reaches, since that one has to lead it.

use std::collections::BTreeMap;
use std::fmt;

use super::keyspaces::{keyspace_of, summarized};
use api_types::groups::GroupStatus;
use api_types::rings::RingStatus;
use keyspaces::DEFAULT;
use sim_hooks::planted;

use super::cluster::{BEHIND_MAX, needed};
use super::facts::{Facts, Member};
use super::peer_tests;

/// A keyspace that would not serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// Its name, with the shard unless that is the first.
    pub keyspace: String,
    /// Why not.
    pub reason: String,
}

/// The voters of one group.
pub struct Votes {
    /// Those that are up, in sync and able to vote.
    pub up: usize,
    pub needed: usize,
    all: usize,
    /// Whether more are up, and do not reach each other.
    is_partitioned: bool,
}

pub fn obstacles(facts: &Facts, stopped: u64) -> Vec<Obstacle> {
    let defaults = replicas_of_default(facts);
    let mut groups: BTreeMap<String, Vec<_>> = BTreeMap::new();
    let mut rings: BTreeMap<String, Vec<_>> = BTreeMap::new();
    groups.insert(DEFAULT.to_owned(), defaults.iter().map(|(member, group)| (*member, group)).collect());
    for (member, state) in facts.answering() {
        for group in &state.told.groups {
            groups.entry(group.name()).or_default().push((member, group));
        }
        for ring in &state.told.rings {
            rings.entry(ring.keyspace.clone()).or_default().push((member, ring));
        }
    }
    let placed = facts.placement.iter().flat_map(|placement| &placement.shards);
    for shard in placed.filter(|shard| shard.hosts.iter().any(|host| host.is(stopped))) {
        let group = GroupStatus {
            keyspace: shard.keyspace.clone(),
            shard: shard.shard as u64,
            ..GroupStatus::default()
        };
        groups.entry(group.name()).or_default();
    }
    let groups = groups.into_iter().map(|(name, replicas)| (name, of_group(facts, &replicas, stopped)));
    let rings = rings.into_iter().map(|(name, views)| (name, of_ring(&views, stopped)));
    let blocked = groups.filter(|(_, reason)| reason.is_some()).collect();
    let groups = summarized(blocked, |(name, _)| keyspace_of(name).to_owned()).into_iter();
    groups
        .map(|((name, reason), others)| match others {
            0 => (name, reason),
            _ => (name, reason.map(|reason| format!("{reason} (and {others} more shards of this keyspace)"))),
        })
        .chain(rings)
        .filter_map(|(keyspace, reason)| Some(Obstacle { keyspace, reason: reason? }))
        .collect()
}

/// Why a member that runs could not rejoin. Its connections outlive a certificate, a name server and a firewall's rule, and new ones do not.
pub fn against_return(facts: &Facts, stopped: u64) -> Vec<Obstacle> {
    let Some((stopping, own)) = facts.answering().find(|(member, _)| member.id == stopped) else {
        return Vec::new();
    };
    let mut reasons = own.told.restart_obstacles.clone();
    for (member, state) in facts.answering() {
        if state.told.certificates.iter().any(|(port, end)| port.starts_with("peer") && *end <= state.told_at)
        {
            reasons.push(format!("the peer certificate of {}, or its CA, has expired", member.name));
        }
    }
    // A link that is broken already gets no worse by a restart, which may be what mends it.
    for (other, _) in facts.answering().filter(|(other, _)| !peer_tests::is_link_broken(stopping, other)) {
        for (from, to) in [(stopping, other), (other, stopping)] {
            let reason =
                |error| format!("{} cannot open a new connection to {}: {error}", from.name, to.name);
            reasons.extend(peer_tests::failure(facts, from, to).map(reason));
        }
    }
    let mut reasons: Vec<_> =
        reasons.iter().map(|reason| format!("it could not come back: {reason}")).collect();
    let own_test = facts.peer_tests.iter().find(|test| test.asked == stopping.name);
    if let Some(Err(why)) = own_test.map(|test| &test.outcome) {
        reasons.push(format!("it may not come back: its connection test gave no result: {why}"));
    }
    reasons.into_iter().map(|reason| Obstacle { keyspace: DEFAULT.to_owned(), reason }).collect()
}

fn replicas_of_default(facts: &Facts) -> Vec<(&Member, GroupStatus)> {
    let voters: Vec<_> = cluster_voters(facts).map(hex).collect();
    let replicas = facts.answering().map(|(member, state)| {
        // A member that hides its status hides its other keyspaces too. etcd names no protocol, and has none.
        let is_known = state.told.release.is_some() || state.consensus.is_empty();
        let replica = GroupStatus {
            keyspace: DEFAULT.to_owned(),
            has_leader: state.leader != 0 && is_known,
            is_stalled: state.told.is_stalled,
            is_recovering: state.told.is_recovering,
            index: state.committed,
            applied: state.applied,
            quorum: needed(voters.len(), &state.consensus),
            voters: voters.clone(),
            ..GroupStatus::default()
        };
        (member, replica)
    });
    replicas.collect()
}

fn cluster_voters(facts: &Facts) -> impl Iterator<Item = u64> {
    let has_vote = |member: &&Member| {
        !member.is_learner && member.state.as_ref().map_or(true, |state| !state.told.has_no_vote)
    };
    facts.members.iter().flatten().filter(has_vote).map(|member| member.id)
}

fn of_group(facts: &Facts, replicas: &[(&Member, &GroupStatus)], stopped: u64) -> Option<String> {
    if replicas.is_empty() {
        return Some("none of its replicas answers".to_owned());
    }
    let votes = Votes::of(facts, replicas, Some(stopped)).filter(|votes| votes.up < votes.needed)?;
    let failures = replicas.iter().filter_map(|(member, group)| {
        Some(format!(
            "; {} cannot commit now: {}",
            member.name,
            test_failure(member, &group.keyspace, group.shard)?
        ))
    });
    Some([votes.to_string()].into_iter().chain(failures).collect())
}

/// Why a replica has not proved that it can commit, if its member was asked to.
fn test_failure<'a>(member: &'a Member, keyspace: &str, shard: u64) -> Option<&'a str> {
    match member.state.as_ref().ok()?.commit_test.as_ref()? {
        Ok(test) => {
            let replica = test.replicas.iter().find(|it| it.shard == shard && it.keyspace == keyspace);
            replica.map_or(Some("its replicas have just changed"), |replica| replica.error.as_deref())
        }
        Err(why) => Some(why),
    }
}

/// Assumes that some key has its replicas on all the members that are missing.
fn of_ring(views: &[(&Member, &RingStatus)], stopped: u64) -> Option<String> {
    let (_, ring) = views.iter().max_by_key(|(_, ring)| (ring.member_ids.len(), ring.members))?;
    let is_in_ring = |id| ring.member_ids.is_empty() || ring.member_ids.contains(&hex(id));
    let left =
        views.iter().filter(|(member, own)| member.id != stopped && is_in_ring(member.id) && !own.is_joining);
    // A ring has no log to test, but it shares its disk and its network with `default`.
    let left = left.filter(|(member, _)| test_failure(member, DEFAULT, 0).is_none());
    let (up, replicas) = (left.count() as u64, ring.replicas.min(ring.members));
    let homes = replicas.saturating_sub(ring.members.saturating_sub(up));
    let reached = if ring.is_sloppy && homes > 0 { up } else { homes };
    (is_in_ring(stopped) && reached < ring.quorum).then(|| {
        format!(
            "{homes} of {replicas} replicas of some keys are up and filled, and a quorum is {}",
            ring.quorum
        )
    })
}

impl Votes {
    /// Counts without the member `stopped`. `None` if that has no vote, or there are no replicas.
    pub fn of(facts: &Facts, replicas: &[(&Member, &GroupStatus)], stopped: Option<u64>) -> Option<Votes> {
        let (_, newest) = replicas.iter().max_by_key(|(_, group)| (!group.voters.is_empty(), group.index))?;
        let (voters, needed) = match newest.voters.is_empty() {
            false => (newest.voters.clone(), newest.quorum),
            true => {
                let hosts =
                    facts.placement.as_ref().and_then(|it| it.hosts(&newest.keyspace, newest.shard as usize));
                let voters: Vec<_> = match hosts {
                    Some(hosts) => hosts.iter().map(|host| host.id.clone()).collect(),
                    None => cluster_voters(facts).map(hex).collect(),
                };
                let majority = voters.len() / 2 + 1;
                (voters, majority)
            }
        };
        let committed = replicas.iter().map(|(_, group)| group.index).max()?;
        let counts = |(member, group): &&(&Member, &GroupStatus)| {
            let is_fit = group.is_serving()
                && !group.is_recovering
                && test_failure(member, &group.keyspace, group.shard).is_none()
                && committed.saturating_sub(group.applied) <= BEHIND_MAX;
            is_fit && Some(member.id) != stopped && voters.contains(&hex(member.id))
        };
        let mut fit: Vec<&Member> = replicas.iter().filter(counts).map(|(member, _)| *member).collect();
        let mut up = fit.len();
        if stopped.is_some() {
            fit.retain(|member| member.state.as_ref().is_ok_and(|state| !state.told.is_disk_unfit));
            let reached_by = |leader: &&Member| fit.iter().filter(|other| are_linked(leader, other)).count();
            up = fit.iter().map(reached_by).max().unwrap_or(0);
        }
        let votes = Votes { up, needed, all: voters.len(), is_partitioned: up < fit.len() };
        stopped.is_none_or(|id| voters.contains(&hex(id))).then_some(votes)
    }
}

impl fmt::Display for Votes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = if self.is_partitioned { "up, in sync and reach each other" } else { "up and in sync" };
        write!(f, "{} of {} voters are {state}, and a quorum is {}", self.up, self.all, self.needed)
    }
}

fn are_linked(one: &Member, other: &Member) -> bool {
    let misses = |from: &Member, to: &Member| {
        from.state.as_ref().is_ok_and(|state| {
            state
                .told
                .silent_members
                .iter()
                .chain(&state.told.large_packets_lost_from)
                .chain(state.commit_test.iter().flatten().flat_map(|test| &test.unreached_members))
                .any(|id| *id == hex(to.id))
        })
    };
    planted!(CanStopIgnoresLinks => return true);
    !misses(one, other) && !misses(other, one)
}

fn hex(id: u64) -> String {
    format!("{id:x}")
}

#[cfg(test)]
mod tests {
    use api_types::commit_test::{CommitTest, TestedReplica};

    use super::*;
    use crate::doctor::facts::State;
    use crate::doctor::facts::testing::{change, healthy, silence};

    #[test]
    fn a_member_that_could_not_rejoin_cannot_stop() {
        use crate::doctor::facts::testing::{change, healthy};
        let mut facts = healthy();
        change(&mut facts, 2, |state| state.told.restart_obstacles = vec!["its key file is gone".to_owned()]);
        assert_eq!([1, 2].map(|id| against_return(&facts, id).len()), [0, 1]);
        change(&mut facts, 3, |state| state.told.certificates = vec![("peer".to_owned(), -1.0)]);
        assert!(
            against_return(&facts, 1)[0]
                .reason
                .ends_with("the peer certificate of n3, or its CA, has expired")
        );
    }

    #[test]
    fn a_member_whose_links_would_not_be_made_again_cannot_stop() {
        let refusals = |facts: &Facts| [1, 2, 3].map(|id| against_return(facts, id).len());
        let mut facts = peer_tests::testing::tested(healthy(), &[(1, 3)]);
        assert_eq!(refusals(&facts), [1, 0, 1]);
        assert!(
            against_return(&facts, 3)[0].reason.ends_with("n1 cannot open a new connection to n3: timed out")
        );
        change(&mut facts, 1, |state| state.told.silent_members = vec![hex(3)]);
        assert_eq!(refusals(&facts), [0, 0, 0], "the link is broken already");

        facts.peer_tests[0].outcome = Ok(None);
        facts.peer_tests[1].outcome = Err("no answer".to_owned());
        assert_eq!(refusals(&facts), [0, 1, 0], "an earlier release is not held to be broken");
    }

    #[test]
    fn a_member_that_is_down_keeps_no_other_from_coming_back() {
        let mut facts = peer_tests::testing::tested(healthy(), &[(1, 3), (2, 3)]);
        silence(&mut facts, 3, "refused");
        assert_eq!([1, 2, 3].map(|id| against_return(&facts, id).len()), [0, 0, 0]);
    }

    #[test]
    fn one_of_three_can_stop_and_a_second_cannot() {
        let mut facts = cluster();
        assert_eq!(blocked(&facts, 1), "");
        silence(&mut facts, 3, "connection refused");
        assert_eq!([1, 3].map(|id| blocked(&facts, id)), ["cache default cart", ""]);
    }

    #[test]
    fn a_replica_that_cannot_take_over_keeps_the_others_running() {
        let check = |keyspace: &str, fault: fn(&mut State)| {
            let mut facts = cluster();
            change(&mut facts, 3, fault);
            assert_eq!([1, 3].map(|id| blocked(&facts, id)), [keyspace, ""]);
        };
        check("cache", |state| state.told.groups[0].is_catching_up = true);
        check("cache", |state| state.told.groups[0].is_recovering = true);
        check("cache", |state| state.told.groups[0].is_stalled = true);
        check("cache", |state| state.told.groups.clear());
        check("cart", |state| state.told.rings[0].is_joining = true);
        check("default", |state| state.told.is_stalled = true);
        check("default", |state| state.told.release = None);
        check("cache default", |state| state.told.is_disk_unfit = true);
    }

    #[test]
    fn the_only_member_that_reaches_both_others_cannot_stop() {
        let mut facts = cluster();
        change(&mut facts, 2, |state| state.told.silent_members = vec![hex(3)]);
        assert_eq!([1, 2, 3].map(|id| blocked(&facts, id)), ["cache default", "", ""]);
        let reason = &obstacles(&facts, 1)[0].reason;
        assert_eq!(reason, "1 of 3 voters are up, in sync and reach each other, and a quorum is 2");
    }

    #[test]
    fn a_replica_that_looks_well_counts_only_if_its_test_succeeds() {
        let after = |test: Result<CommitTest, String>| {
            let mut facts = cluster();
            change(&mut facts, 3, |state| state.commit_test = Some(test));
            facts
        };
        let passed = |name: &str| TestedReplica { keyspace: name.to_owned(), shard: 0, error: None };
        let mut test =
            CommitTest { replicas: vec![passed("cache"), passed(DEFAULT)], ..CommitTest::default() };
        assert_eq!(blocked(&after(Ok(test.clone())), 1), "");
        assert_eq!(
            blocked(&after(Ok(CommitTest { unreached_members: vec![hex(2)], ..test.clone() })), 1),
            "cache default"
        );
        for untested in [Ok(CommitTest::default()), Err("no answer".to_owned())] {
            assert_eq!(blocked(&after(untested), 1), "cache default cart");
        }
        test.replicas[0].error = Some("no leader".to_owned());
        let [only] = &obstacles(&after(Ok(test)), 1)[..] else { panic!("only the cache has failed") };
        assert!(only.reason.ends_with("a quorum is 2; n3 cannot commit now: no leader"));
    }

    #[test]
    fn a_keyspace_with_one_replica_needs_only_its_host() {
        let mut facts = cluster();
        [1, 3].into_iter().for_each(|id| change(&mut facts, id, |state| state.told.groups.clear()));
        change(&mut facts, 2, |state| {
            (state.told.groups[0].voters, state.told.groups[0].quorum) = (vec![hex(2)], 1)
        });
        assert_eq!([1, 2].map(|id| blocked(&facts, id)), ["", "cache"]);
    }

    fn cluster() -> Facts {
        let mut facts = healthy();
        let cache = GroupStatus { keyspace: "cache".to_owned(), has_leader: true, ..GroupStatus::default() };
        let cart = RingStatus {
            keyspace: "cart".to_owned(),
            replicas: 3,
            members: 3,
            quorum: 2,
            ..RingStatus::default()
        };
        for id in 1..=3 {
            change(&mut facts, id, |state| {
                (state.told.groups, state.told.rings) = (vec![cache.clone()], vec![cart.clone()])
            });
        }
        facts
    }

    fn blocked(facts: &Facts, id: u64) -> String {
        obstacles(facts, id).into_iter().map(|obstacle| obstacle.keyspace).collect::<Vec<_>>().join(" ")
    }
}
