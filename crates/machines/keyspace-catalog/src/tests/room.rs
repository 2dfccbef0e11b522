//! `MovesFit`: members of unequal, finite size, judged by the rule of their own admission.

use std::collections::{BTreeMap, BTreeSet};

use capacity::{checkpoint_bytes, memory_share};
use types::{NodeId, Rng};

use super::healing::{automatic, overdue, without};
use super::moves::{observed, update_catalog};
use super::placement::{moves, placed};
use crate::*;

const MIB: u64 = 1 << 20;

#[test]
fn a_repair_that_would_fill_the_survivors_memory_waits_and_says_why() {
    let topology = automatic("aaaa", &[placed("k", 8, 3)]);
    let live = without(&topology, &[4]);
    for (shard_mib, repaired) in [(9, 6), (12, 0)] {
        let signals = Signals { overdue: overdue(&[4]).overdue, ..sized(&topology, shard_mib, &[96; 4]) };
        let plan = topology.plan_with(&live, &signals);
        let waiting = plan.result.waiting_repairs(&live, &signals);
        assert_eq!((moves(&plan).len(), waiting.len()), (repaired, 6 - repaired));
        assert!(waiting.iter().all(|it| (it.reason, it.lack) == (Reason::Dead, Lack::Memory)));
        let foreseen = topology.misfits(&without(&topology, &[]), &signals);
        assert_eq!(foreseen.iter().any(|misfit| misfit.members == [NodeId(4)]), repaired == 0);
    }
}

#[test]
fn a_repair_leaves_the_disk_room_for_the_next_checkpoints() {
    let topology = automatic("aaaa", &[placed("k", 8, 3)]);
    for (room_mib, repaired) in [(160, 6), (100, 0)] {
        let mut signals = Signals { overdue: overdue(&[4]).overdue, ..sized(&topology, 12, &[]) };
        signals.disk_room = (1..=3).map(|id| (NodeId(id), room_mib * MIB)).collect();
        assert_eq!(moves(&topology.plan_with(&without(&topology, &[4]), &signals)).len(), repaired);
    }
}

#[test]
fn a_small_member_gets_what_fits_and_gives_up_what_no_longer_does() {
    let topology = automatic("aaa", &[placed("k", 8, 3)]).with_member(NodeId(4), Some("a"));
    let all = without(&topology, &[]);
    let joined = topology.plan_with(&all, &sized(&topology, 20, &[900, 900, 900, 96])).result;
    assert_eq!(joined.loads()[3].replicas, 3);

    let plan = joined.plan_with(&all, &sized(&joined, 30, &[900, 900, 900, 96]));
    assert!(matches!(plan.actions[0], Action::Move { from: Some(NodeId(4)), reason: Reason::Memory, .. }));
    assert_eq!(plan.result.loads()[3].replicas, 2);
}

#[test]
fn a_move_whose_shard_outgrows_its_target_is_cancelled() {
    let mut seen = observed(automatic("aaaa", &[placed("k", 1, 3)]));
    seen.live.remove(&NodeId(1));
    let topology = Topology { catalog: seen.catalog.clone(), members: seen.members.clone() };
    for (shard_mib, is_cancelled) in [(50, false), (90, true)] {
        seen.signals =
            Signals { overdue: [NodeId(1)].into(), ..sized(&topology, shard_mib, &[900, 900, 900, 96]) };
        update_catalog(&mut seen);
        assert_eq!(seen.catalog.group(GroupId(1)).unwrap().1.moving.unwrap().is_cancelled, is_cancelled);
    }
}

#[test]
fn a_drain_or_a_removal_that_would_not_fit_is_refused_and_a_removal_that_has_begun_ends() {
    let topology = automatic("aaaa", &[placed("k", 8, 3)]);
    let seen = Observation { signals: sized(&topology, 12, &[96; 4]), ..observed(topology.clone()) };
    let refusal = PlacementError::DoesNotFit { keyspace: "k".into(), lack: Lack::Memory };
    assert_eq!(topology.check_drain(NodeId(4), &seen.live, &seen.signals), Err(refusal.clone()));
    assert_eq!(seen.begin_removal(NodeId(4), |_| true), Err(refusal.into()));
    let stuck = topology.check_drain(NodeId(4), &without(&topology, &[3, 4]), &Signals::default());
    assert_eq!(stuck, Err(PlacementError::NoQuorum("k".into())));

    let leaving = Topology { catalog: seen.catalog.with_leaving(NodeId(4), &seen.members), ..topology };
    assert!(!leaving.plan_with(&seen.live, &seen.signals).result.catalog.holds_data(NodeId(4)));
}

#[test]
fn a_keyspace_that_is_meant_to_shrink_does_not_block_a_drain() {
    let topology = automatic("aaaa", &[placed("k", 8, 3)]);
    let seen = observed(topology.clone());
    let catalog = seen.update("k", &Update { replicas: Some(1), ..Update::default() }).unwrap();
    assert_eq!(Topology { catalog, ..topology }.check_drain(NodeId(4), &seen.live, &seen.signals), Ok(()));
}

/// Every round of moves is checked at its fullest: when the targets have their copies, and the sources still have theirs.
#[test]
fn no_move_makes_a_member_refuse_writes_and_no_repair_that_fits_is_left() {
    let (mut repairs, mut waiting) = (0, 0);
    for seed in 0..150 {
        let mut rng = Rng::new(seed);
        let zones = &"abcabca"[..rng.between(4, 7) as usize];
        let specs = [placed("j", rng.between(1, 6) as u32, 3), placed("k", rng.between(1, 9) as u32, 3)];
        let mut topology = automatic(zones, &specs);
        let cluster = Cluster::draw(&topology, &mut rng);
        let dead = rng.between(1, zones.len() as u64);
        let live = without(&topology, &[dead]);
        loop {
            let (accepting, signals) = (cluster.accepting(&topology), cluster.signals(&topology, dead));
            if !topology.catalog.plan_round(&topology.members, &live, &signals) {
                let left = topology.waiting_repairs(&live, &signals).len();
                let on_dead =
                    topology.catalog.groups().filter(|(_, it)| it.replica_on(NodeId(dead)).is_some());
                assert_eq!(on_dead.count(), left, "seed {seed}: a repair neither ends nor waits for room");
                waiting += left;
                break;
            }
            assert!(accepting.is_subset(&cluster.accepting(&topology)), "seed {seed}");
            repairs += topology.catalog.moves_since(&Catalog::default()).len();
            topology.catalog.groups_mut().for_each(Group::complete_move);
        }
    }
    assert!(repairs > 100 && waiting > 100, "{repairs} moves, and {waiting} repairs waited");
}

/// Shards in memory, and the memory and disk of each member.
struct Cluster {
    shard_bytes: BTreeMap<GroupId, u64>,
    memory_bytes: BTreeMap<NodeId, u64>,
    disk_bytes: BTreeMap<NodeId, u64>,
}

impl Cluster {
    fn draw(topology: &Topology, rng: &mut Rng) -> Cluster {
        let mut each =
            |least, most| topology.members.iter().map(|it| (it.id, rng.between(least, most) * MIB)).collect();
        let (memory_bytes, disk_bytes) = (each(48, 400), each(150, 1200));
        let shard_bytes =
            topology.catalog.groups().map(|(_, it)| (it.id, rng.between(1, 40) * MIB)).collect();
        Cluster { shard_bytes, memory_bytes, disk_bytes }
    }

    /// A member's part of each keyspace.
    fn held(&self, topology: &Topology, member: NodeId) -> Vec<u64> {
        let part = |keyspace: &Keyspace| {
            let groups = keyspace.groups.iter().filter(|group| group.replica_on(member).is_some());
            groups.map(|group| self.shard_bytes[&group.id]).sum()
        };
        topology.catalog.keyspaces().iter().map(part).collect()
    }

    fn disk_room(&self, topology: &Topology, member: NodeId) -> u64 {
        self.disk_bytes[&member].saturating_sub(2 * self.held(topology, member).iter().sum::<u64>())
    }

    /// The members that accept writes, each with the position of the keyspace.
    fn accepting(&self, topology: &Topology) -> BTreeSet<(NodeId, usize)> {
        let mut accepting = BTreeSet::new();
        for &Member { id, .. } in &topology.members {
            let held = self.held(topology, id);
            for (position, own) in held.iter().enumerate() {
                let share = memory_share(self.memory_bytes[&id], held.iter().sum::<u64>() - own, held.len());
                if *own <= share && checkpoint_bytes(*own) <= self.disk_room(topology, id) {
                    accepting.insert((id, position));
                }
            }
        }
        accepting
    }

    fn signals(&self, topology: &Topology, dead: u64) -> Signals {
        let memory = |bytes: &u64| Memory { capacity_bytes: *bytes, headroom_bytes: 2 * bytes };
        Signals {
            shards: self
                .shard_bytes
                .iter()
                .map(|(id, &bytes)| (*id, ShardLoad { bytes, requests: 0 }))
                .collect(),
            in_memory: self.shard_bytes.keys().copied().collect(),
            memory: self.memory_bytes.iter().map(|(id, bytes)| (*id, memory(bytes))).collect(),
            disk_room: self.disk_bytes.keys().map(|id| (*id, self.disk_room(topology, *id))).collect(),
            are_rates_settled: true,
            ..overdue(&[dead])
        }
    }
}

/// Shards of one size in memory, on members with these capacities.
fn sized(topology: &Topology, shard_mib: u64, capacities_mib: &[u64]) -> Signals {
    let groups = || topology.catalog.groups().map(|(_, group)| group.id);
    let memory = |mib: &u64| Memory { capacity_bytes: mib * MIB, headroom_bytes: 2 * mib * MIB };
    Signals {
        shards: groups().map(|id| (id, ShardLoad { bytes: shard_mib * MIB, requests: 0 })).collect(),
        in_memory: groups().collect(),
        memory: (1..).map(NodeId).zip(capacities_mib.iter().map(memory)).collect(),
        are_rates_settled: true,
        ..Signals::default()
    }
}
