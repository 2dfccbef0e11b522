//! 64 members and 5,000 shards. `cargo test -p catalog large -- --nocapture` prints the figures of `docs/internals/services.md`.

use types::NodeId;

use super::healing::without;
use super::placement::{cluster, moves, placed};
use crate::*;

#[test]
fn a_large_cluster_converges_with_hardly_more_moves_than_it_must_make() {
    let mut before = cluster(&"abcd".repeat(16));
    before.catalog = before.catalog.with_mode(Mode::On).with_groups_max(1000);
    let before = before.with_keyspace(&placed("data", 5000, 3)).unwrap().plan().result;

    let after = assert_converges("one member", &before, &[1]);
    assert_eq!(after.catalog.dead(), [NodeId(1)]);

    let zone: Vec<_> = (1..=64).step_by(4).collect();
    assert_eq!(moves(&plan_without(&before, &zone)), [], "a lost zone waits for an operator");
    let drained =
        zone.iter().fold(before.catalog, |catalog, member| catalog.with_draining(NodeId(*member), true));
    assert_converges(
        "one zone, once it is drained",
        &Topology { catalog: drained, members: before.members },
        &zone,
    );
}

fn plan_without(topology: &Topology, down: &[u64]) -> Plan {
    let signals = Signals { overdue: down.iter().copied().map(NodeId).collect(), ..Signals::default() };
    topology.plan_with(&without(topology, down), &signals)
}

/// The fewest moves are one for each replica that was lost. The others even out the members afterwards.
fn assert_converges(lost: &str, before: &Topology, down: &[u64]) -> Topology {
    let held = |topology: &Topology, is_down: bool| -> Vec<usize> {
        let loads = topology.loads().into_iter().filter(|load| down.contains(&load.member.0) == is_down);
        loads.map(|load| load.replicas).collect()
    };
    let plan = plan_without(before, down);
    let (made, fewest) = (moves(&plan).len(), held(before, true).iter().sum::<usize>());
    let left = held(&plan.result, false);
    let (least, most) = (left.iter().min().unwrap(), left.iter().max().unwrap());
    println!("{lost}: {made} moves, at least {fewest}; then {least} to {most} replicas on a member");
    assert_eq!((held(&plan.result, true).iter().sum::<usize>(), left.iter().sum::<usize>()), (0, 15_000));
    assert!(made * 100 <= fewest * 110 && most - least <= 1);
    let catalog = &plan.result.catalog;
    for (_, group) in catalog.groups() {
        let zones: std::collections::BTreeSet<_> =
            group.hosts().into_iter().map(|host| catalog.zone(host)).collect();
        assert_eq!(zones.len(), 3);
    }
    plan.result
}
