//! 64 members and 5,000 shards. `cargo test -p keyspace-catalog large -- --nocapture` prints the figures of `docs/internals/services.md`.

use std::collections::{BTreeMap, BTreeSet};

use types::NodeId;

use super::healing::without;
use super::placement::{cluster, moves, placed};
use crate::*;

const ZONE_SIZE: usize = 16;

#[test]
#[ignore = "slow; `cargo xtask check placement/large` runs it"]
fn a_large_cluster_converges_with_hardly_more_moves_than_it_must_make() {
    let mut before = cluster(&"abcd".repeat(ZONE_SIZE));
    before.catalog = before.catalog.with_mode(Mode::On).with_groups_max(1000);
    let before = before.with_keyspace(&placed("data", 5000, 3)).unwrap().plan().result;

    let after = assert_converges("one member", &before, &[1], ZONE_SIZE);
    assert_eq!(after.catalog.dead(), [NodeId(1)]);

    let zone: Vec<_> = (1..=64).step_by(4).collect();
    assert_eq!(moves(&plan_without(&before, &zone)), [], "a lost zone waits for an operator");
    let drained =
        zone.iter().fold(before.catalog, |catalog, member| catalog.with_draining(NodeId(*member), true));
    assert_converges(
        "one zone, once it is drained",
        &Topology { catalog: drained, members: before.members },
        &zone,
        0,
    );
}

fn plan_without(topology: &Topology, down: &[u64]) -> Plan {
    let signals = Signals { overdue: down.iter().copied().map(NodeId).collect(), ..Signals::default() };
    topology.plan_with(&without(topology, down), &signals)
}

/// Each lost replica moves once, to the emptiest member of the zones that its shard may use. The planner does not look ahead, and a
/// member sends only a few copies at a time, so the shards that may use one zone can run out early. That zone's members then end short,
/// and balancing makes up for it with the fewest moves that can, which must be at most `balancing_max`.
fn assert_converges(lost: &str, before: &Topology, down: &[u64], balancing_max: usize) -> Topology {
    let held = |topology: &Topology, is_down: bool| -> BTreeMap<u64, usize> {
        let loads = topology.loads().into_iter().filter(|load| down.contains(&load.member.0) == is_down);
        loads.map(|load| (load.member.0, load.replicas)).collect()
    };
    let plan = plan_without(before, down);
    let (made, fewest) = (moves(&plan), held(before, true).values().sum::<usize>());
    let left = held(&plan.result, false);
    let (least, most) = (left.values().min().unwrap(), left.values().max().unwrap());
    println!("{lost}: {} moves, at least {fewest}; then {least} to {most} replicas on a member", made.len());
    assert_eq!((held(&plan.result, true).values().sum::<usize>(), left.values().sum::<usize>()), (0, 15_000));
    assert!(most - least <= 1);

    let (repairs, balancing) = made.split_at(fewest);
    let mut repaired = held(before, false);
    for (from, to) in repairs {
        assert!(down.contains(&from.unwrap()), "balancing began before the last repair");
        *repaired.get_mut(&to.unwrap()).unwrap() += 1;
    }
    let lacking: usize = repaired.values().map(|count| least.saturating_sub(*count)).sum();
    let surplus: usize = repaired.values().map(|count| count.saturating_sub(*most)).sum();
    assert_eq!(balancing.len(), lacking.max(surplus), "fewer moves would even the members out");
    assert!(balancing.len() <= balancing_max, "{} moves after the repairs", balancing.len());

    let catalog = &plan.result.catalog;
    for (_, group) in catalog.groups() {
        let zones: BTreeSet<_> = group.hosts().into_iter().map(|host| catalog.zone(host)).collect();
        assert_eq!(zones.len(), 3);
    }
    plan.result
}
