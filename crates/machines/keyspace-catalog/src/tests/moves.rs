//! One move from its beginning to its end, and what members that are down change about it.

use types::NodeId;

use super::placement::{cluster, placed};
use super::voters;
use crate::*;

const GROUP: GroupId = GroupId(1);

#[test]
fn the_target_catches_up_as_a_learner_and_takes_over_the_vote_in_one_step() {
    let mut seen = draining_1();
    let (source, target) = begin_move(&mut seen);
    let learner = Member { id: target.id(), is_voter: false, peer_urls: Vec::new() };
    assert!(matches!(&changes(&seen)[..], [GroupChange::AddLearner(added)] if added.id == learner.id));
    configuration(&mut seen).push(learner);
    assert_eq!(changes(&seen), [GroupChange::Replace { promote: target.id(), remove: source.id() }]);
    assert!(!seen.catalog.is_retired(GROUP, source));
    *configuration(&mut seen) = voters(&[2, 3, target.id().0]);
    update_catalog(&mut seen);
    assert_eq!(group(&seen).hosts(), [2, 3, 4].map(NodeId));
    assert!(seen.catalog.is_retired(GROUP, source) && !seen.catalog.is_retired(GROUP, target));
}

#[test]
fn an_update_of_the_replicas_ends_with_that_many_in_as_many_zones_as_possible() {
    for (before, after) in [(1, 3), (5, 3), (3, 5), (3, 1)] {
        let seen = observed(cluster("aabbcc").with_keyspace(&placed("k", 4, before)).unwrap());
        let catalog = seen.update("k", &Update { replicas: Some(after), ..Update::default() }).unwrap();
        let catalog = Topology { catalog, members: seen.members }.plan().result.catalog;
        for (_, group) in catalog.groups() {
            let zones: std::collections::BTreeSet<_> =
                group.hosts().into_iter().map(|host| catalog.zone(host)).collect();
            assert_eq!((group.replicas.len() as u32, zones.len() as u32), (after, after.min(3)));
        }
    }
}

#[test]
fn a_group_shrinks_by_the_replica_that_is_down() {
    for down in [1, 2, 3].map(NodeId) {
        let mut seen = observed(cluster("abc").with_keyspace(&placed("k", 1, 3)).unwrap());
        seen.catalog = seen.update("k", &Update { replicas: Some(2), ..Update::default() }).unwrap();
        seen.live.remove(&down);
        update_catalog(&mut seen);
        assert_eq!(changes(&seen), [GroupChange::Remove(down)]);
    }
}

#[test]
fn an_update_that_cannot_be_met_is_refused() {
    let mut seen = observed(cluster("abc").with_keyspace(&Spec::new("k", "etcd", 4)).unwrap());
    let replicas = |count| Update { replicas: Some(count), ..Update::default() };
    let too_few = PlacementError::TooFewMembers { keyspace: "k".into(), replicas: 4, available: 3 };
    assert_eq!(seen.update("k", &replicas(4)), Err(too_few.into()));
    assert_eq!(seen.update("k", &replicas(0)), Err(PlacementError::NoReplicas.into()));
    let zone = Update { leader_zone: Some(Some("z".into())), ..Update::default() };
    assert_eq!(seen.update("k", &zone), Err(PlacementError::EmptyLeaderZone("z".into()).into()));
    assert!(seen.update("k", &replicas(1)).is_ok());
    *configuration(&mut seen) = voters(&[1, 2]);
    assert_eq!(seen.update("k", &replicas(1)), Err(PlacementError::Unsettled("k".into()).into()));
}

#[test]
fn without_automation_only_one_replica_moves_at_a_time() {
    let topology =
        cluster("abc").with_keyspace(&placed("k", 4, 3)).unwrap().with_member(NodeId(4), Some("a"));
    let mut seen = observed(topology);
    update_catalog(&mut seen);
    assert_eq!(seen.catalog.groups().filter(|(_, group)| group.moving.is_some()).count(), 1);
    assert!(seen.steps(|_| true).iter().all(|step| matches!(step, Step::Change(..))));
}

#[test]
fn a_replica_that_returns_has_a_new_id_which_an_outdated_catalog_does_not_retire() {
    let first = cluster("ab").with_keyspace(&placed("k", 1, 1)).unwrap();
    let away = first.with_drained(NodeId(1)).unwrap().plan().result;
    let back = away.with_undrained(NodeId(1)).unwrap().with_drained(NodeId(2)).unwrap().plan().result;
    let replica =
        |topology: &Topology| topology.catalog.group(GROUP).unwrap().1.replica_on(NodeId(1)).unwrap();
    assert_ne!(replica(&first).id(), replica(&back).id());
    assert!(back.catalog.is_retired(GROUP, replica(&first)));
    assert!([first, away].iter().all(|outdated| !outdated.catalog.is_retired(GROUP, replica(&back))));
}

#[test]
fn a_move_to_a_member_that_goes_down_is_cancelled_unless_it_has_happened() {
    let mut seen = draining_1();
    let (source, target) = begin_move(&mut seen);
    configuration(&mut seen).push(Member { id: target.id(), is_voter: false, peer_urls: Vec::new() });
    seen.live.remove(&target.member);
    update_catalog(&mut seen);
    assert_eq!(changes(&seen), [GroupChange::RemoveLearner(target.id())]);
    for (remaining, retired) in [(source, target), (target, source)] {
        let mut seen = seen.clone();
        *configuration(&mut seen) = voters(&[2, 3, remaining.id().0]);
        update_catalog(&mut seen);
        assert!(seen.catalog.is_retired(GROUP, retired) && !seen.catalog.is_retired(GROUP, remaining));
    }
}

#[test]
fn a_drain_waits_for_a_member_of_the_right_zone() {
    let mut seen = draining_1();
    seen.catalog = seen.catalog.with_full_member(NodeId(5)).with_zone(NodeId(5), Some("b"));
    seen.members.extend(voters(&[5]));
    seen.live = [1, 2, 3, 5].map(NodeId).into();
    assert_eq!(seen.steps(|_| true), []);
    seen.live.remove(&NodeId(1));
    assert_eq!(begin_move(&mut seen).1.member, NodeId(5), "any zone is better than a replica that is down");
}

#[test]
fn a_member_that_is_down_can_be_removed_before_its_successor_joins() {
    let mut seen = observed(cluster("abc").with_keyspace(&placed("k", 1, 3)).unwrap());
    let too_few = PlacementError::TooFewMembers { keyspace: "k".into(), replicas: 3, available: 2 };
    assert_eq!(seen.begin_removal(NodeId(3), |_| true), Err(too_few.into()));
    seen.catalog = seen.begin_removal(NodeId(3), |member| member != NodeId(3)).unwrap();
    update_catalog(&mut seen);
    assert_eq!(changes(&seen), [GroupChange::Remove(NodeId(3))]);
    *configuration(&mut seen) = voters(&[1, 2]);
    update_catalog(&mut seen);
    assert_eq!(seen.steps(|_| true), [Step::Change(GroupId(0), GroupChange::Remove(NodeId(3)))]);
    let joined =
        Topology { catalog: seen.catalog, members: voters(&[1, 2]) }.with_member(NodeId(4), Some("c"));
    assert_eq!(joined.plan().result.catalog.group(GROUP).unwrap().1.hosts(), [1, 2, 4].map(NodeId));
}

#[test]
fn the_only_host_of_a_group_is_not_removed_while_it_is_down() {
    let seen = observed(cluster("abc").with_keyspace(&placed("k", 1, 1)).unwrap());
    let refusal = VoterChangeError::NoQuorum("k".into());
    assert_eq!(seen.begin_removal(NodeId(1), |member| member != NodeId(1)), Err(refusal));
    assert!(seen.begin_removal(NodeId(1), |_| true).is_ok());
}

#[test]
fn a_host_of_a_ring_is_removed_once_it_has_handed_over_or_is_down() {
    let spec = Spec { replicas: Some(1), ..Spec::new("ring", EVENTUAL, 0) };
    let mut seen = observed(cluster("abc").with_keyspace(&spec).unwrap());
    let is_removed = |seen: &Observation, catalog| {
        let steps = Observation { catalog, ..seen.clone() }.steps(|_| true);
        steps == [Step::Change(GroupId(0), GroupChange::Remove(NodeId(3)))]
    };
    let while_down =
        |seen: &Observation| seen.begin_removal(NodeId(3), |member| member != NodeId(3)).unwrap();
    assert!(is_removed(&seen, while_down(&seen)));
    let larger = observed(cluster("abcab").with_keyspace(&spec).unwrap());
    let refusal = VoterChangeError::RingMemberDown { keyspace: "ring".into(), member: NodeId(5) };
    assert_eq!(larger.begin_removal(NodeId(3), |member| member != NodeId(5)), Err(refusal));
    seen.catalog = seen.begin_removal(NodeId(3), |_| true).unwrap();
    seen.live.remove(&NodeId(3));
    assert_eq!(seen.steps(|_| true), [], "only the operator gives up its keys");
    assert!(is_removed(&seen, seen.catalog.with_handed_over("ring", NodeId(3)).unwrap()));
    assert!(is_removed(&seen, while_down(&seen)));
}

#[test]
fn a_target_that_may_have_died_with_the_only_vote_blocks_no_other_move() {
    let topology = cluster("abcd").with_keyspace(&placed("k", 2, 1)).unwrap();
    let mut seen = observed(topology.with_drained(NodeId(1)).unwrap().with_drained(NodeId(2)).unwrap());
    let (_, target) = begin_move(&mut seen);
    seen.live.remove(&target.member);
    seen.groups.remove(&GROUP);
    update_catalog(&mut seen);
    assert!(seen.catalog.group(GroupId(2)).unwrap().1.moving.is_some());
    let removal = seen.begin_removal(target.member, |member| member != target.member);
    assert_eq!(removal, Err(VoterChangeError::NoQuorum("k".into())));
}

#[test]
fn a_stalled_move_is_not_replaced_by_another() {
    let crowded = cluster("a").with_keyspace(&placed("k", 3, 1)).unwrap();
    let mut seen = observed(crowded.with_member(NodeId(2), Some("a")).with_member(NodeId(3), Some("a")));
    let (_, target) = begin_move(&mut seen);
    seen.live.remove(&target.member);
    seen.groups.remove(&GROUP);
    update_catalog(&mut seen);
    assert_eq!(group(&seen).moving.unwrap().to, Some(target));
}

#[test]
fn a_learner_takes_over_the_vote_before_a_voter_is_removed() {
    let mut seen = observed(cluster("abcabc").with_keyspace(&Spec::new("k", "etcd", 0)).unwrap());
    seen.groups.insert(GROUP, seen.members.clone());
    seen.catalog = seen.begin_removal(NodeId(3), |_| true).unwrap();
    let swap = GroupChange::Swap { promote: NodeId(6), demote: NodeId(3) };
    assert_eq!(seen.steps(|_| true), [Step::Change(GroupId(0), swap)]);
    (seen.members[2].is_voter, seen.members[5].is_voter) = (false, true);
    assert_eq!(changes(&seen), [GroupChange::Replace { promote: NodeId(6), remove: NodeId(3) }]);
}

#[test]
fn a_group_that_a_repair_left_without_replicas_does_not_start_over() {
    let topology = cluster("abc").with_keyspace(&placed("k", 1, 1)).unwrap();
    let mut seen = Observation { members: voters(&[3]), groups: [].into(), ..observed(topology) };
    update_catalog(&mut seen);
    assert!(group(&seen).is_ready() && group(&seen).replicas.is_empty());
    assert_eq!((seen.steps(|_| true), seen.check_new_voter()), (Vec::new(), Ok(())));
}

/// A group on members 1, 2 and 3. Member 1 is being drained, and member 4 is in its zone.
fn draining_1() -> Observation {
    observed(cluster("abca").with_keyspace(&placed("k", 1, 3)).unwrap().with_drained(NodeId(1)).unwrap())
}

pub(super) fn observed(Topology { catalog, members }: Topology) -> Observation {
    let groups = catalog.groups().map(|(_, group)| (group.id, group.contacts(&members))).collect();
    Observation {
        live: members.iter().map(|member| member.id).collect(),
        groups,
        catalog,
        members,
        signals: Signals::default(),
    }
}

fn begin_move(seen: &mut Observation) -> (Replica, Replica) {
    update_catalog(seen);
    let moving = group(seen).moving.unwrap();
    (moving.from.unwrap(), moving.to.unwrap())
}

#[track_caller]
pub(super) fn update_catalog(seen: &mut Observation) {
    match &seen.steps(|_| true)[..] {
        [Step::SetCatalog(next)] => seen.catalog = next.clone(),
        steps => panic!("{steps:?}"),
    }
}

#[track_caller]
fn changes(seen: &Observation) -> Vec<GroupChange> {
    let change = |step| match step {
        Step::Change(GROUP, change) => change,
        other => panic!("{other:?}"),
    };
    seen.steps(|_| true).into_iter().map(change).collect()
}

fn group(seen: &Observation) -> &Group {
    seen.catalog.group(GROUP).unwrap().1
}

fn configuration(seen: &mut Observation) -> &mut Vec<Member> {
    seen.groups.get_mut(&GROUP).unwrap()
}
