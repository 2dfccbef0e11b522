//! Claims: commands get into one order, on a quorum of disks, whatever happens to messages.

use std::time::Duration;

use types::Rng;

use super::Lab;
use crate::Consensus;

/// Every replica takes commands; those that it cannot place itself, it passes on.
pub fn commands_from_everywhere_are_applied_in_one_order<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    for round in 0..10 {
        for id in 1..=lab.replicas(1) {
            world.propose(id, &format!("{id}: {round}"));
        }
    }
    let count = 1 + 10 * lab.replicas(1) as usize;
    world.until("all commands are applied", |world| world.up().all(|id| world.applied(id).len() == count));
    world.assert_sound();
    let order = world.applied(1);
    assert!((2..=lab.replicas(1)).all(|id| world.applied(id) == order));
}

/// What fewer disks hold than a quorum could be lost with the faults that the group must survive.
pub fn nothing_is_applied_before_a_quorum_holds_it_durably<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let leader = world.await_leader();
    let replicas: Vec<u64> = world.up().collect();
    replicas.iter().for_each(|id| world.machine(*id).disk_is_fast = false);
    world.propose(leader, "a");
    // The last disk is never needed, and all before it are.
    for id in &replicas[..replicas.len() - 1] {
        world.run_for(Duration::from_millis(50));
        assert!(!replicas.iter().any(|id| world.has(*id, "a")), "too few disks hold it");
        world.sync(*id);
        // Whatever the sync has led to may have to be written in turn, but not by others.
        (0..5).for_each(|_| {
            world.run_for(Duration::from_millis(1));
            world.sync(*id);
        });
    }
    replicas.iter().for_each(|id| world.machine(*id).disk_is_fast = true);
    replicas.iter().for_each(|id| world.sync(*id));
    world.await_agreement();
    assert!(replicas.iter().all(|id| world.has(*id, "a")));
}

/// From the log, as long as the leader still has it, in memory or not.
pub fn whoever_missed_something_catches_up<P: Consensus>(lab: &Lab<P>) {
    for cache_bytes in [1 << 20, 200] {
        let mut world = lab.led_with(0, |config| config.cache_bytes_max = cache_bytes);
        world.await_leader();
        let lagging = world.follower();
        world.isolate(lagging);
        (0..50).for_each(|number| world.commit(&format!("{number}")));
        assert_eq!(world.applied(lagging).len(), 1);
        world.heal();
        world.await_agreement();
        assert_eq!(world.applied(lagging).len(), 51);
    }
}

/// No message is needed: another one comes.
pub fn what_is_lost_is_sent_again<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let mut rng = Rng::new(1);
    for number in 0..20 {
        let leader = world.leader().unwrap_or(1);
        world.propose(leader, &format!("{number}"));
        for _ in 0..50 {
            world.bag.retain(|_| !rng.chance_ppm(300_000));
            while let Some(next) = world.bag.pop_front() {
                world.deliver(next);
                world.bag.retain(|_| !rng.chance_ppm(100_000));
            }
            world.run_for(Duration::from_millis(2));
        }
    }
    world.commit("after");
    world.await_agreement();
    assert!(world.up().all(|id| world.applied(id) == world.applied(1)));
}

/// It leads itself, and forgets nothing.
pub fn a_group_of_one_needs_nobody<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.group(0);
    world.commit("a");
    assert_eq!((world.leader(), world.bag.len()), (Some(1), 0));
    world.crash(1);
    world.restart(1);
    world.commit("b");
    assert_eq!(world.applied(1), ["a", "b"]);
}
