//! Claims: leadership can be moved, and ends up where it should be.

use std::time::Duration;

use super::{Lab, World, elections::others, n};
use crate::{Consensus, Refusal};

/// At once, without waiting for anybody to be missed, to whom it is told or to whoever is best.
pub fn leadership_moves_to_whom_the_leader_chooses<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let timeout = world.machine(1).config.election_timeout;
    for round in 0..4 {
        let old = world.await_leader();
        let next = others(&world, old).nth(round % 2).expect("another");
        world.transfer(old, Some(next));
        assert!(world.until_within(timeout / 2, |world| world.leader() == Some(next)), "{old} to {next}");
        world.commit(&format!("under {next}"));
        world.transfer(next, None);
        let is_gone = |world: &World<P>| world.leader().is_some_and(|leader| leader != next);
        assert!(world.until_within(timeout / 2, is_gone), "from {next} to anybody");
        world.assert_sound();
    }
    world.await_agreement();
}

/// The target cannot be reached: the leader goes on.
pub fn a_transfer_that_fails_costs_nothing<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let leader = world.await_leader();
    let target = world.follower();
    world.isolate(target);
    world.transfer(leader, Some(target));
    world.propose(leader, "meanwhile");
    world.run_for(Duration::from_secs(5));
    world.commit("after");
    world.heal();
    world.commit("all together");
    world.await_agreement();
}

/// And only to a member that could lead.
pub fn only_a_leader_can_hand_over<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led_with(1, |_| {});
    let leader = world.leader().expect("a leader");
    let follower = world.follower();
    let token = world.transfer(follower, Some(leader));
    assert_eq!(world.refusal(follower, token), Some(Refusal::NotLeader));
    let token = world.transfer(leader, Some(lab.replicas(1) + 1));
    assert!(world.refusal(leader, token).is_some(), "it is no member");
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.leader(), Some(leader));
}

/// Whoever has priority 0 never leads, and the highest gets it back when it returns.
pub fn leadership_goes_to_the_highest_priority<P: Consensus>(lab: &Lab<P>) {
    let replicas = lab.replicas(1);
    let mut world = lab.world(replicas, 0, |config| {
        config.priority = match config.id.0 {
            1 => 0,
            2 => 5,
            _ => 1,
        }
    });
    world.until("2 leads", |world| world.leader() == Some(2));
    world.crash(2);
    world.until("another leads", |world| world.leader().is_some());
    world.commit("meanwhile");
    assert_ne!(world.leader(), Some(1), "it never leads");
    world.restart(2);
    world.until("2 leads again", |world| world.leader() == Some(2));
    world.transfer(2, Some(1));
    world.run_for(Duration::from_secs(3));
    assert_ne!(world.leader(), Some(1));
    assert_eq!(world.status(2).leader, world.leader().map(n));
}
