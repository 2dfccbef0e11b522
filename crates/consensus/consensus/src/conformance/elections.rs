//! Claims: somebody leads, whoever is lost, and whoever was lost disturbs nobody.

use std::time::Duration;

use types::Rng;

use super::weather::{recover, some_message};
use super::{Lab, World};
use crate::Consensus;

/// In groups of every size, one replica leads and all others know it.
pub fn a_leader_is_elected<P: Consensus>(lab: &Lab<P>) {
    for nodes in 1..=lab.replicas(2) {
        let mut world = lab.world(nodes, 0, |_| {});
        world.await_leader();
        world.commit("a");
        world.await_agreement();
    }
}

/// The others go on without it, and when it returns it has everything that it missed.
pub fn a_lost_leader_is_replaced<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let old = world.await_leader();
    world.crash(old);
    world.commit("meanwhile");
    assert_ne!(world.leader(), Some(old));
    world.restart(old);
    world.await_agreement();
    assert!(world.has(old, "before") && world.has(old, "meanwhile"));
}

/// It cannot know that it was replaced; it must not get anything done, and follows once it hears.
pub fn a_leader_that_is_cut_off_is_replaced<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let old = world.await_leader();
    world.isolate(old);
    world.propose(old, "in vain");
    world.run_for(Duration::from_millis(10));
    assert!(!world.has(old, "in vain"), "it is alone");
    world.commit("meanwhile");
    assert!(!world.has(old, "meanwhile"));
    world.heal();
    world.await_agreement();
    assert!(world.has(old, "meanwhile"));
}

/// Half a connection is none: who hears nobody cannot lead, although all hear it.
pub fn a_leader_that_hears_nobody_is_replaced<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let old = world.await_leader();
    others(&world, old).for_each(|other| world.cut_one_way(other, old));
    world.commit("meanwhile");
    world.heal();
    world.await_agreement();
}

/// A replica that was alone for long does not depose the leader that everybody else follows.
pub fn a_follower_that_was_cut_off_does_not_disturb<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let leader = world.await_leader();
    let lonely = world.follower();
    world.isolate(lonely);
    world.run_for(Duration::from_secs(30));
    let before = (world.leader(), world.status(leader).epoch);
    world.heal();
    world.await_leader();
    world.run_for(Duration::from_secs(10));
    assert_eq!((world.leader(), world.status(leader).epoch), before);
    world.assert_sound();
}

/// One more fault than a group survives stops it, and nothing worse.
pub fn too_few_decide_nothing<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let leader = world.await_leader();
    let lost: Vec<u64> = others(&world, leader).take(2).collect();
    lost.iter().for_each(|id| world.crash(*id));
    assert!(!world.try_commit("too few", Duration::from_secs(20)));
    lost.iter().for_each(|id| world.restart(*id));
    world.commit("after");
    world.await_agreement();
}

/// Whoever leads is lost, again and again, and comes back when the next one is.
pub fn every_leader_may_go<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    for round in 0..10 {
        let leader = world.await_leader();
        world.crash(leader);
        world.commit(&format!("round {round}"));
        world.restart(leader);
    }
    world.await_agreement();
    let rounds: Vec<String> = (0..10).map(|round| format!("round {round}")).collect();
    assert_eq!(world.applied(1)[1..], rounds);
}

/// Everybody wants to lead, and the power goes here and there before a disk is done: nobody is promised the same twice,
/// so that no epoch has two leaders, and nothing is decided twice.
pub fn whoever_crashes_keeps_its_word<P: Consensus>(lab: &Lab<P>) {
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let mut world = lab.group(1);
        let replicas = lab.replicas(1);
        (1..=replicas).for_each(|id| world.machine(id).disk_is_fast = false);
        for round in 0..400 {
            let id = rng.between(1, replicas);
            match rng.below(100) {
                0..60 => some_message(&mut world, &mut rng),
                60..75 => world.sync(id),
                75..85 => {
                    world.crash(id);
                    world.restart(id);
                }
                85..90 => {
                    world.propose(id, &format!("{round}"));
                }
                _ => {
                    world.now = world.now + Duration::from_millis(rng.below(1_500));
                    (1..=replicas).for_each(|id| world.timer(id));
                }
            }
            assert!(world.is_sound(), "seed {seed}: {:?}", world.judge.violation);
        }
        (1..=replicas).for_each(|id| recover(&mut world, id));
        world.commit("after");
        world.await_agreement();
    }
}

/// All replicas but one.
pub(super) fn others<P: Consensus>(world: &World<P>, id: u64) -> impl Iterator<Item = u64> + use<P> {
    world.up().filter(|other| *other != id).collect::<Vec<_>>().into_iter()
}
