//! What the cluster does about members that stay down, and what it leaves to an operator.

use std::collections::BTreeSet;

use types::{NodeId, WallTime, Wire};

use super::moves::{observed, update_catalog};
use super::placement::{cluster, moves, placed};
use crate::*;

#[test]
fn three_of_seven_members_die_in_turn_and_every_shard_regains_its_replicas() {
    let mut topology = automatic("abcabca", &[placed("k", 8, 3), Spec::new("ring", EVENTUAL, 0)]);
    let mut down = Vec::new();
    for victim in [1, 2, 3] {
        down.push(victim);
        let held = topology.loads()[victim as usize - 1].replicas;
        let plan = plan_without(&topology, &down);
        assert_eq!(moves(&plan).iter().filter(|(from, _)| *from == Some(victim)).count(), held);
        topology = plan.result;
        let is_up = |member: &NodeId| !down.contains(&member.0);
        assert!(
            topology
                .catalog
                .groups()
                .all(|(_, group)| group.hosts().iter().filter(|it| is_up(it)).count() == 3)
        );
        assert_eq!(ring_hosts(&topology).len(), 7 - down.len());
        let voters_up = topology.members.iter().filter(|it| it.is_voter && is_up(&it.id)).count();
        assert_eq!((topology.members.len(), voters_up), (7, 5.min(7 - down.len())));
    }
}

#[test]
fn a_member_that_returns_gets_its_share_back() {
    let before = automatic("abcabc", &[placed("k", 8, 3), Spec::new("ring", EVENTUAL, 0)]);
    let mut topology = plan_without(&before, &[4]).result;
    assert!(!topology.catalog.holds_data(NodeId(4)));
    topology.catalog = topology.catalog.with_returned(NodeId(4));
    let after = topology.plan().result;
    assert_eq!((after.loads()[3].replicas, ring_hosts(&after).len()), (4, 6));
}

#[test]
fn nothing_is_replaced_while_a_zone_or_a_third_of_the_members_is_down() {
    let topology = automatic("aabbbcccc", &[placed("k", 9, 3)]);
    for (down, outage) in
        [(&[1, 2][..], Outage::Zone("a".into())), (&[1, 3, 6], Outage::Members { down: 3, all: 9 })]
    {
        assert_eq!(topology.catalog.outage(&without(&topology, down)), Some(outage));
        assert_eq!(plan_without(&topology, down).result.catalog.dead(), []);
    }
    assert_eq!(plan_without(&topology, &[3, 6]).result.catalog.dead(), [3, 6].map(NodeId));
}

#[test]
fn a_member_is_replaced_only_when_it_is_overdue_and_nothing_holds_that_off() {
    let topology = automatic("abcabc", &[placed("k", 4, 3)]);
    let with = |catalog| Topology { catalog, members: topology.members.clone() };
    assert_eq!(topology.plan_with(&without(&topology, &[4]), &Signals::default()).actions, []);
    for mode in [Mode::Off, Mode::Paused] {
        assert_eq!(plan_without(&with(topology.catalog.clone().with_mode(mode)), &[4]).actions, []);
    }
    let maintained = |until| {
        let catalog =
            topology.catalog.clone().with_maintenance(NodeId(4), Some(WallTime(until)), &topology.members);
        moves(&plan_without(&with(catalog.unwrap()), &[4])).len()
    };
    assert_eq!((maintained(NOW.0 + 1), maintained(NOW.0)), (0, 2));
}

#[test]
fn a_shard_without_a_quorum_is_left_alone() {
    let topology = automatic("abcdefg", &[placed("pair", 7, 2)]);
    assert_eq!(moves(&plan_without(&topology, &[1])), []);
}

#[test]
fn a_ring_keeps_a_dead_member_that_may_have_the_only_copy_of_a_write() {
    let ring = |quorum: &str| Spec {
        options: [("write-quorum".into(), quorum.into())].into(),
        ..Spec::new("ring", EVENTUAL, 0)
    };
    let hosts_left =
        |quorum, down| ring_hosts(&plan_without(&automatic("abcdefg", &[ring(quorum)]), down).result).len();
    assert_eq!(
        [
            hosts_left("1", &[1][..]),
            hosts_left("2", &[1]),
            hosts_left("2", &[1, 2]),
            hosts_left("3", &[1, 2])
        ],
        [7, 6, 7, 5]
    );
    let topology = automatic("abcdefg", &[ring("2")]);
    let copying = Signals { are_rings_filled: false, ..overdue(&[1]) };
    assert_eq!(ring_hosts(&topology.plan_with(&without(&topology, &[1]), &copying).result).len(), 7);
}

#[test]
fn repairs_run_side_by_side_and_the_least_redundant_shard_goes_first() {
    let topology = automatic("aaaaaa", &[placed("five", 12, 5), placed("three", 6, 3)]);
    let mut seen =
        Observation { live: without(&topology, &[1]), signals: overdue(&[1]), ..observed(topology) };
    update_catalog(&mut seen);
    let moving = |name| seen.catalog.keyspace(name).unwrap().groups.iter().filter_map(|group| group.moving);
    assert_eq!(moving("three").count(), 3, "all that had a replica there");
    assert!((2..10).contains(&moving("five").count()));
    for member in &seen.members {
        let incoming = moving("three").chain(moving("five")).filter(|it| it.to.unwrap().member == member.id);
        assert!(incoming.count() <= 2);
    }
    assert_eq!(Catalog::from_bytes(seen.catalog.to_bytes()), Ok(seen.catalog));
}

#[test]
fn a_shard_with_too_many_replicas_can_lose_a_member_that_is_removed() {
    let seen = observed(automatic("aaaaa", &[placed("k", 1, 3)]));
    let lowered = seen.update("k", &Update { replicas: Some(2), ..Update::default() }).unwrap();
    let mut catalog = lowered.with_leaving(NodeId(1), &seen.members);
    assert!(catalog.plan_round(&seen.members, &seen.live, &seen.signals));
    assert_eq!(catalog.move_reason(GroupId(1)), Some(Reason::Removal));
}

#[test]
fn a_replica_goes_where_there_is_room_for_it() {
    let topology = automatic("aaaaa", &[placed("k", 1, 3)]);
    let mut signals = overdue(&[1]);
    signals.shards.insert(GroupId(1), ShardLoad { bytes: 100 << 20, requests: 0 });
    for (room, expected) in
        [([150, 900], vec![(Some(1), Some(5))]), ([900, 250], vec![(Some(1), Some(4))]), ([150, 0], vec![])]
    {
        signals.disk_room = [(NodeId(4), room[0] << 20), (NodeId(5), room[1] << 20)].into();
        assert_eq!(moves(&topology.plan_with(&without(&topology, &[1]), &signals)), expected);
    }
}

#[test]
fn a_new_shard_starts_over_without_an_initial_member_that_is_dead() {
    let Topology { catalog, members } = automatic("abcd", &[]);
    let catalog = catalog.create(&placed("k", 1, 3), &members).unwrap();
    let topology = Topology { catalog, members };
    let mut seen = Observation {
        live: without(&topology, &[1]),
        signals: overdue(&[1]),
        groups: [].into(),
        ..observed(topology)
    };
    update_catalog(&mut seen);
    update_catalog(&mut seen);
    assert_eq!(seen.catalog.keyspace("k").unwrap().groups[0].hosts(), [2, 3, 4].map(NodeId));
}

#[test]
fn an_announced_standby_becomes_a_full_member_once_it_is_added() {
    let mut seen = observed(automatic("abcab", &[]));
    seen.catalog = seen.catalog.with_announced_standby(NodeId(6));
    assert_eq!(seen.steps(|_| true), []);
    seen.members.push(Member { id: NodeId(6), is_voter: false, peer_urls: Vec::new() });
    update_catalog(&mut seen);
    assert!(seen.catalog.is_full_member(NodeId(6)));
}

#[test]
fn leadership_goes_to_the_member_that_reaches_the_most_others() {
    let catalog = automatic("abc", &[placed("k", 1, 3)]).catalog;
    let broken_links = |member: NodeId| usize::from(member != NodeId(2));
    for group in [GroupId(0), GroupId(1)] {
        assert_eq!(catalog.better_leader(group, NodeId(1), &[NodeId(2)], &[], broken_links), Some(NodeId(2)));
        assert_eq!(catalog.better_leader(group, NodeId(2), &[NodeId(1), NodeId(3)], &[], broken_links), None);
    }
    assert_eq!(
        catalog.with_mode(Mode::Paused).better_leader(GroupId(1), NodeId(1), &[NodeId(2)], &[], broken_links),
        None
    );
}

const NOW: WallTime = WallTime(1_000_000);

pub(super) fn automatic(zones: &str, specs: &[Spec]) -> Topology {
    let mut topology = cluster(zones);
    topology.catalog = topology.catalog.with_mode(Mode::On);
    specs.iter().fold(topology, |topology, spec| topology.with_keyspace(spec).unwrap().plan().result)
}

pub(super) fn without(topology: &Topology, down: &[u64]) -> BTreeSet<NodeId> {
    topology.members.iter().map(|member| member.id).filter(|id| !down.contains(&id.0)).collect()
}

pub(super) fn overdue(down: &[u64]) -> Signals {
    Signals {
        now: NOW,
        overdue: down.iter().copied().map(NodeId).collect(),
        are_rings_filled: true,
        ..Signals::default()
    }
}

fn plan_without(topology: &Topology, down: &[u64]) -> Plan {
    topology.plan_with(&without(topology, down), &overdue(down))
}

fn ring_hosts(topology: &Topology) -> Vec<NodeId> {
    topology.catalog.keyspace("ring").unwrap().ring.clone().unwrap().hosts
}
