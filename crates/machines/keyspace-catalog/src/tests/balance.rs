//! Balance by bytes and requests: it gets close to the mean, and then stays still.

use std::collections::BTreeMap;

use types::{NodeId, Rng, WallTime};

use super::healing::{automatic, without};
use super::placement::{assert_spread, moves, placed};
use super::spec;
use crate::*;

const MIB: u64 = 1 << 20;

#[test]
fn hot_leaders_move_apart_without_copying_anything() {
    let topology = automatic("aaa", &[spec("everywhere", 6)]);
    let on_first = |group: &Group| if group.preferred_leader == Some(NodeId(1)) { 1000 } else { 10 };
    let signals = measured(&topology, |group| (0, on_first(group)));
    let after = plan(&topology, &signals);
    assert!(matches!(after.actions[..], [Action::Leader { reason: Reason::Requests, .. }, ..]));
    assert_eq!(
        (moves(&after).len(), totals(&after.result, &signals).1.into_iter().max().unwrap() / 100),
        (0, 10)
    );
    assert_eq!(plan(&topology, &Signals { are_rates_settled: false, ..signals }).actions, []);
}

#[test]
fn a_quiet_or_paused_cluster_moves_nothing() {
    let mut topology = automatic("aaaa", &[placed("k", 8, 3)]);
    let skewed = |bytes, requests| {
        measured(&topology, |group| if group.id.0 % 4 == 1 { (bytes, requests) } else { (0, 0) })
    };
    let (quiet, busy) = (skewed(MIB, 40), skewed(500 * MIB, 4000));
    assert_eq!(plan(&topology, &quiet).actions, []);
    assert_ne!(plan(&topology, &busy).actions, []);
    topology.catalog = topology.catalog.with_mode(Mode::Paused);
    assert_eq!(plan(&topology.with_member(NodeId(5), Some("a")), &busy).actions, []);
}

#[test]
fn a_full_disk_gives_up_its_largest_replica_and_gets_none_back() {
    let topology = automatic("aaaa", &[placed("k", 4, 3)]);
    let mut signals =
        measured(&topology, |group| (if group.id == GroupId(1) { 3 * MIB } else { 2 * MIB }, 0));
    signals.disk_room.insert(NodeId(1), 0);
    let actions = plan(&topology, &signals).actions;
    assert!(matches!(
        actions[0],
        Action::Move { group: GroupId(1), from: Some(NodeId(1)), reason: Reason::Disk, .. }
    ));
    assert!(!actions.iter().any(|action| matches!(action, Action::Move { to: Some(NodeId(1)), .. })));
}

#[test]
fn an_operators_choice_of_leader_holds_for_its_time() {
    let mut topology = automatic("aaa", &[placed("k", 3, 3)]);
    for group in 1..=3 {
        topology.catalog =
            topology.catalog.with_leader(GroupId(group), NodeId(2), WallTime(50), &topology.members).unwrap();
    }
    let leaders_at = |now| {
        let signals = Signals { now: WallTime(now), ..measured(&topology, |_| (0, 1000)) };
        plan(&topology, &signals).result.loads().iter().map(|load| load.leaders).collect::<Vec<_>>()
    };
    assert_eq!((leaders_at(49), leaders_at(50)), (vec![0, 3, 0], vec![1, 1, 1]));
    let refusal = topology.catalog.with_leader(GroupId(1), NodeId(9), WallTime(50), &topology.members);
    assert_eq!(refusal, Err(PlacementError::CannotLead(NodeId(9))));
}

#[test]
fn random_loads_converge_and_noise_moves_nothing_back_and_forth() {
    let mut moved = 0;
    for seed in 0..40 {
        let mut rng = Rng::new(seed);
        let zones = *rng.pick(&["aaaaa", "aaaaaaa", "abcabc", "aabbbccc", "abab"]).unwrap();
        let topology =
            automatic(zones, &[placed("x", rng.between(3, 12) as u32, 3), placed("y", 4, 2), spec("z", 2)]);
        let skewed = |rng: &mut Rng| rng.between(1, 12).pow(3);
        let signals = measured(&topology, |_| (skewed(&mut rng) * MIB, skewed(&mut rng) * 10));
        let first = plan(&topology, &signals);
        let (before, after) = (totals(&topology, &signals), totals(&first.result, &signals));
        assert!(after.1.iter().max() <= before.1.iter().max(), "seed {seed}");
        assert_eq!(plan(&first.result, &signals).actions, [], "seed {seed}");
        moved += first.actions.len();
        // Noise may tip a member over a threshold once. It must not go on doing so.
        let (mut topology, mut late_actions) = (first.result, 0);
        for round in 0..30 {
            let noisy = measured(&topology, |group| {
                let load = signals.load(group.id);
                (load.bytes * rng.between(99, 101) / 100, load.requests * rng.between(97, 103) / 100)
            });
            let next = plan(&topology, &noisy);
            late_actions += if round >= 20 { next.actions.len() } else { 0 };
            topology = next.result;
        }
        assert!(late_actions <= 2, "seed {seed}: {late_actions}");
        topology.catalog = topology.catalog.delete("z").unwrap();
        assert_spread(&topology, seed);
    }
    assert!(moved > 100, "{moved}");
}

/// Splits are imagined to divide a shard's load evenly.
#[test]
fn with_splits_a_skewed_keyspace_ends_near_the_mean_as_the_cluster_grows() {
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let mut topology = automatic("aaa", &[placed("k", 2, 3)]);
        let mut signals =
            measured(&topology, |_| (rng.between(50, 900) * MIB, rng.between(1, 30).pow(3) + 500));
        for joining in [3, 4, 5, 6] {
            topology = topology.with_member(NodeId(joining), Some("a"));
            loop {
                topology = plan(&topology, &signals).result;
                let splits =
                    topology.catalog.shards_to_split(&topology.members, &without(&topology, &[]), &signals);
                let Some(Split { group, parts, .. }) = splits.first().copied() else { break };
                let known = topology.catalog.groups().count();
                topology.catalog =
                    topology.catalog.add_shards("k", parts as u32 - 1, &topology.members).unwrap();
                let ShardLoad { bytes, requests } = signals.load(group);
                let part = ShardLoad { bytes: bytes / parts as u64, requests: requests / parts as u64 };
                let added = topology.catalog.groups().skip(known).map(|(_, added)| added.id);
                signals.shards.extend(added.chain([group]).map(|id| (id, part)));
            }
        }
        let (bytes, requests) = totals(&topology, &signals);
        for totals in [bytes, requests] {
            assert!(
                totals.iter().max().unwrap() * 60 <= totals.iter().sum::<u64>() * 13,
                "seed {seed}: {totals:?}"
            );
        }
    }
}

fn measured(topology: &Topology, mut load: impl FnMut(&Group) -> (u64, u64)) -> Signals {
    let entry = |(_, group): (&Keyspace, &Group)| {
        let (bytes, requests) = load(group);
        (group.id, ShardLoad { bytes, requests })
    };
    Signals {
        shards: topology.catalog.groups().map(entry).collect(),
        are_rates_settled: true,
        ..Signals::default()
    }
}

fn plan(topology: &Topology, signals: &Signals) -> Plan {
    topology.plan_with(&without(topology, &[]), signals)
}

/// The bytes and the requests of each member.
fn totals(topology: &Topology, signals: &Signals) -> (Vec<u64>, Vec<u64>) {
    let mut totals: BTreeMap<_, _> = topology.members.iter().map(|member| (member.id, (0, 0))).collect();
    for (_, group) in topology.catalog.groups() {
        let load = signals.load(group.id);
        group.hosts().iter().for_each(|host| totals.get_mut(host).unwrap().0 += load.bytes);
        totals.get_mut(&group.preferred_leader.unwrap()).unwrap().1 += load.requests;
    }
    totals.into_values().unzip()
}
