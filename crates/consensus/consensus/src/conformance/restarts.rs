//! Claims: a crash takes back what was not durable, and nothing else.

use std::time::Duration;

use super::Lab;
use crate::Consensus;

/// One after the other: each comes back with everything, although its state machine has forgotten all of it.
pub fn a_restart_keeps_everything<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    for id in 1..=lab.replicas(1) {
        world.commit(&format!("before {id}"));
        world.crash(id);
        assert!(world.applied(id).is_empty());
        world.restart(id);
        world.await_leader();
        world.await_agreement();
        assert!(world.has(id, "before") && world.has(id, &format!("before {id}")));
    }
}

/// All at once, so that nobody is left to ask.
pub fn a_group_that_lost_its_power_goes_on<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let replicas: Vec<u64> = world.up().collect();
    for round in 0..3 {
        world.commit(&format!("{round}"));
        world.bag.clear();
        replicas.iter().for_each(|id| world.crash(*id));
        world.run_for(Duration::from_secs(round));
        replicas.iter().for_each(|id| world.restart(*id));
    }
    world.commit("after");
    world.await_agreement();
    assert!(replicas.iter().all(|id| world.applied(*id) == ["before", "0", "1", "2", "after"]));
}

/// Disks lag behind, and the power goes at any moment.
pub fn nothing_acknowledged_is_lost_with_slow_disks<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let replicas: Vec<u64> = world.up().collect();
    let mut acknowledged = Vec::new();
    for round in 0..30_u64 {
        let text = format!("{round}");
        let leader = world.await_leader();
        replicas.iter().for_each(|id| world.machine(*id).disk_is_fast = false);
        world.propose(leader, &text);
        // Every time a little further, one disk after the other.
        for step in 0..round {
            world.run_for(Duration::from_millis(1));
            world.sync(replicas[step as usize % replicas.len()]);
        }
        if replicas.iter().any(|id| world.has(*id, &text)) {
            acknowledged.push(text);
        }
        world.bag.clear();
        replicas.iter().for_each(|id| world.crash(*id));
        replicas.iter().for_each(|id| {
            world.machine(*id).disk_is_fast = true;
            world.restart(*id);
        });
    }
    world.commit("after");
    world.await_agreement();
    assert!(acknowledged.len() > 10, "the disks caught up often enough");
    assert!(acknowledged.iter().all(|text| world.has(1, text)), "{acknowledged:?}");
}
