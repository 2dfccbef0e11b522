//! Replicas that do not work on members that are up, and an operator's requests for one shard.

use types::{NodeId, Wire};

use super::healing::{automatic, without};
use super::moves::{observed, update_catalog};
use super::placement::{moves, placed};
use crate::*;

const SHARD: GroupId = GroupId(1);

#[test]
fn a_replica_that_stays_bad_is_copied_again_elsewhere_or_else_in_place() {
    let in_place = vec![(Some(1), None), (None, Some(1))];
    for (zones, fault, expected) in [
        ("abca", Fault::Failed, vec![(Some(1), Some(4))]),
        ("abca", Fault::Stalled, vec![(Some(1), Some(4))]),
        ("abc", Fault::Failed, in_place.clone()),
        ("abc", Fault::WithoutVote, in_place.clone()),
        ("abcb", Fault::Failed, in_place),
        ("abc", Fault::Stalled, vec![]),
    ] {
        let topology = automatic(zones, &[placed("k", 1, 3)]);
        let plan = topology.plan_with(&without(&topology, &[]), &faulty(&[1], fault, true));
        assert_eq!(moves(&plan), expected, "{zones} {fault:?}");
    }
}

#[test]
fn a_bad_replica_is_left_alone_until_it_is_overdue_and_while_the_rest_has_no_quorum() {
    let topology = automatic("abca", &[placed("k", 1, 3)]);
    let paused = Topology { catalog: topology.catalog.clone().with_mode(Mode::Paused), ..topology.clone() };
    for (topology, down, signals) in [
        (&topology, &[][..], faulty(&[1], Fault::Failed, false)),
        (&topology, &[], faulty(&[1, 2], Fault::Failed, true)),
        (&topology, &[2], faulty(&[1], Fault::Failed, true)),
        (&paused, &[], faulty(&[1], Fault::Failed, true)),
    ] {
        assert_eq!(moves(&topology.plan_with(&without(topology, down), &signals)), []);
    }
}

#[test]
fn a_broken_replica_of_a_keyspace_on_every_member_is_dropped_before_its_files_go_and_its_successor_joins() {
    let topology = automatic("abc", &[Spec::new("k", "redis", 1)]);
    let [old, new] = [0, 1].map(|serial| Replica { member: NodeId(1), serial });
    for (down, fault) in [(&[2][..], Fault::Failed), (&[], Fault::Stalled)] {
        assert_eq!(moves(&topology.plan_with(&without(&topology, down), &faulty(&[1], fault, true))), []);
    }
    let mut seen = Observation { signals: faulty(&[1], Fault::Failed, true), ..observed(topology) };
    update_catalog(&mut seen);
    assert_eq!(seen.steps(|_| true), [Step::Change(SHARD, GroupChange::Remove(old.id()))]);
    assert!(!seen.catalog.is_retired(SHARD, old) && seen.check_new_voter().is_err());

    seen.groups.get_mut(&SHARD).unwrap().remove(0);
    update_catalog(&mut seen);
    assert!(seen.catalog.is_retired(SHARD, old) && !seen.catalog.keyspace("k").unwrap().is_placed());
    let successor = Member { id: new.id(), ..seen.members[0].clone() };
    assert_eq!(seen.steps(|_| true)[0], Step::Change(SHARD, GroupChange::AddLearner(successor.clone())));

    seen.groups.get_mut(&SHARD).unwrap().push(successor);
    assert_eq!((seen.steps(|_| true), seen.check_new_voter()), (vec![], Ok(())));
    seen.catalog = seen.begin_removal(NodeId(1), |_| true).unwrap();
    assert_eq!(seen.steps(|_| true), [Step::Change(SHARD, GroupChange::Remove(new.id()))]);
}

#[test]
fn a_member_that_dies_during_a_rebuild_is_removed_before_the_old_replica() {
    let topology = automatic("abc", &[Spec::new("k", "redis", 1)]);
    let mut seen = Observation { signals: faulty(&[1], Fault::Failed, true), ..observed(topology) };
    update_catalog(&mut seen);
    let dead = NodeId(3);
    seen.live.remove(&dead);
    assert!(seen.begin_removal(dead, |member| member != dead).is_err(), "only one replica works");

    seen.signals = Signals::default();
    assert!(seen.begin_removal(dead, |_| true).is_err(), "a member that is up waits for the rebuild");
    seen.catalog = seen.begin_removal(dead, |member| member != dead).unwrap();
    assert_eq!(seen.steps(|_| true), [Step::Change(SHARD, GroupChange::Remove(dead))]);
}

#[test]
fn a_replica_leaves_a_slow_disk_only_if_the_quorum_needs_one_and_a_quick_member_can_take_it() {
    let topology = automatic("aaaaa", &[placed("k", 1, 3)]);
    for (slow, moved) in [(&[1][..], 0), (&[1, 2], 1), (&[1, 2, 4, 5], 0)] {
        let signals = Signals { slow: slow.iter().copied().map(NodeId).collect(), ..Signals::default() };
        assert_eq!(moves(&topology.plan_with(&without(&topology, &[]), &signals)).len(), moved, "{slow:?}");
    }
}

#[test]
fn a_removal_counts_votes_and_not_members_that_answer() {
    let topology = automatic("abca", &[placed("k", 1, 3)]);
    let seen = Observation { signals: faulty(&[2], Fault::WithoutVote, false), ..observed(topology) };
    let removal = seen.begin_removal(NodeId(3), |member| member != NodeId(3));
    assert_eq!(removal, Err(VoterChangeError::NoQuorum("k".into())));
}

#[test]
fn an_operator_moves_rebuilds_and_cancels_within_the_planners_limits() {
    let topology = automatic("abcab", &[placed("k", 1, 3)]);
    let ask = |topology: &Topology, request, down: &[u64]| {
        topology.with_request(SHARD, request, &without(topology, down), &Signals::default())
    };
    let moving = |from, to| MoveRequest::Move { from: NodeId(from), to: NodeId(to) };
    for (request, down, refusal) in [
        (moving(4, 5), &[][..], MoveError::NoReplica),
        (moving(1, 2), &[], MoveError::HasReplica),
        (moving(1, 4), &[4], MoveError::Unsuitable),
        (moving(1, 9), &[], MoveError::Unsuitable),
        (moving(1, 4), &[1, 2], MoveError::NoQuorum),
        (MoveRequest::Rebuild(NodeId(1)), &[2, 4, 5], MoveError::CannotRebuild),
        (MoveRequest::Cancel, &[], MoveError::NotMoving),
    ] {
        assert_eq!(ask(&topology, request, down), Err(refusal));
    }
    let begun = Topology { catalog: ask(&topology, moving(1, 5), &[]).unwrap(), ..topology.clone() };
    assert_eq!(
        Catalog::from_bytes(begun.catalog.to_bytes()).unwrap().move_reason(SHARD),
        Some(Reason::Operator)
    );
    assert_eq!(ask(&begun, MoveRequest::Rebuild(NodeId(2)), &[]), Err(MoveError::Busy));
    let held = Signals { held: [SHARD].into(), ..Signals::default() };
    assert_eq!(
        moves(&begun.plan_with(&without(&begun, &[]), &held)),
        [(Some(1), Some(5))],
        "it is not undone"
    );
    let cancelled = Topology { catalog: ask(&begun, MoveRequest::Cancel, &[]).unwrap(), ..topology };
    assert_eq!(moves(&cancelled.plan()), []);
}

fn faulty(members: &[u64], fault: Fault, is_overdue: bool) -> Signals {
    let entry =
        |id: &u64| ((SHARD, Replica { member: NodeId(*id), serial: 0 }), ReplicaFault { fault, is_overdue });
    Signals { faults: members.iter().map(entry).collect(), ..Signals::default() }
}
