//! Silence of an idle group.

use std::time::Duration;

use consensus::{Protocol, Role};

use super::stage::World;

fn silent() -> World {
    let mut world = World::with(3, |config| config.quiesce_after = Some(Duration::from_secs(2)));
    world.elect(1);
    world.run_for(Duration::from_secs(5));
    world
}

#[test]
fn a_member_that_starts_is_told_who_leads() {
    let mut world = silent();
    world.crash(3);
    world.restart(3);
    world.run_for(Duration::from_secs(5));
    assert_eq!((world.leader(), world.raft(1).term()), (Some(1), 1));
    assert_eq!(world.raft(3).leader, Some(types::NodeId(1)));
    world.run_for(Duration::from_secs(10));
    assert!((1..=3).all(|node| world.raft(node).deadline().is_none()), "silent again");
}

/// Found by the simulator: nobody woke the leader, because whoever is damaged does not stand.
#[test]
fn a_member_that_starts_and_may_not_stand_is_told_who_leads() {
    let mut world = silent();
    world.crash(3);
    world.run_for(Duration::from_secs(10));
    world.machine(3).disk.tail_damaged = true;
    world.restart(3);
    world.run_for(Duration::from_secs(5));
    assert_eq!((world.raft(3).leader, world.role(3)), (Some(types::NodeId(1)), Role::Follower), "repaired");
    world.run_for(Duration::from_secs(10));
    assert!((1..=3).all(|node| world.raft(node).deadline().is_none()), "silent again");
}

#[test]
fn nobody_rests_while_a_member_is_missing() {
    let mut world = World::with(3, |config| config.quiesce_after = Some(Duration::from_secs(2)));
    world.elect(1);
    world.crash(3);
    world.propose(1, "a");
    world.run_for(Duration::from_secs(60));
    assert!(world.raft(1).deadline().is_some());
}
