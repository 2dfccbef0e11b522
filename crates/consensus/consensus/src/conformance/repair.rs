//! Claims: what a disk lost is made good from peers, and whoever lost it counts for nothing until then.

use std::time::Duration;

use super::{Lab, World, elections::others};
use crate::{Consensus, Role};

/// Whatever is damaged: an early record, several, the last.
pub fn a_damaged_replica_is_repaired<P: Consensus>(lab: &Lab<P>) {
    for damaged in [&[2_u64][..], &[5, 9], &[0]] {
        let mut world = lab.led_with(0, |config| config.checkpoint_entries = 20);
        (0..10).for_each(|number| world.commit(&format!("{number}")));
        world.await_agreement();
        let leader = world.await_leader();
        let id = world.follower();
        world.crash(id);
        let last = world.machine(id).disk.last().0;
        damaged.iter().for_each(|slot| world.machine(id).disk.damage(if *slot == 0 { last } else { *slot }));
        world.restart(id);
        // Some need the group to go on, so that there is something later to agree upon.
        let is_recovering = |world: &World<P>| world.role(id) == Role::Recovering;
        for number in 0..100 {
            if !world.until_within(Duration::from_millis(500), |world| !is_recovering(world)) {
                world.commit(&format!("meanwhile {number}"));
            }
        }
        assert!(!is_recovering(&world), "slots {damaged:?}\n{}", world.portrait());
        world.await_agreement();
        assert!(!world.machine(id).disk.is_damaged());
        // And is as good as any other.
        world.crash(leader);
        world.commit("after");
        assert!(world.has(id, "before") && world.has(id, "after"));
    }
}

/// It was one of the quorum that held a command. Without it, and without the others who did, nobody may decide anything
/// else in its place.
pub fn a_damaged_replica_does_not_count<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let leader = world.await_leader();
    let (id, lagging) = (world.follower(), others(&world, leader).last().expect("a third replica"));
    world.isolate(lagging);
    let before = world.machine(id).disk.last().0;
    world.commit("acknowledged");
    world.run_for(Duration::from_millis(500));
    world.crash(leader);
    world.crash(id);
    let last = world.machine(id).disk.last().0;
    (before + 1..=last).for_each(|slot| world.machine(id).disk.damage(slot));
    world.heal();
    world.restart(id);
    assert!(!world.try_commit("instead", Duration::from_secs(20)));
    assert_eq!(world.role(id), Role::Recovering);
    world.restart(leader);
    world.await_leader();
    world.await_agreement();
    assert!(world.up().all(|id| world.has(id, "acknowledged")));
}
