//! Replicas that do not work on members that are up, and an operator's requests for one shard.

use types::{NodeId, Wire};

use super::healing::{automatic, without};
use super::moves::observed;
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
