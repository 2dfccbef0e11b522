//! Claims: a group that has nothing to do costs nothing, and is there when it is wanted.

use std::time::Duration;

use super::{Lab, World};
use crate::{Consensus, ReadLevel};

/// A led group that has had nothing to do for long.
#[track_caller]
fn asleep<P: Consensus>(lab: &Lab<P>) -> World<P> {
    let mut world = lab.led_with(0, |config| config.quiesce_after = Some(Duration::from_secs(2)));
    world.run_for(Duration::from_secs(10));
    world
}

/// Neither messages nor timers.
pub fn an_idle_group_falls_silent<P: Consensus>(lab: &Lab<P>) {
    let mut world = asleep(lab);
    let before = world.sent;
    world.run_for(Duration::from_secs(3600));
    assert_eq!(world.sent, before);
    assert_eq!(world.next_deadline(), None);
    world.assert_sound();
}

/// Whoever is asked wakes the others.
pub fn a_silent_group_wakes_for_whoever_asks<P: Consensus>(lab: &Lab<P>) {
    for id in 1..=lab.replicas(1) {
        let mut world = asleep(lab);
        world.propose(id, "after");
        world.until("it is applied", |world| world.up().all(|id| world.has(id, "after")));
        world.run_for(Duration::from_secs(10));
        if let Some(level) = lab.fresh_levels().find(|level| *level != ReadLevel::Lease) {
            world.read_within_timeout(id, level);
        }
    }
}

/// Nobody misses it until somebody wants something.
pub fn a_leader_that_dies_in_silence_is_replaced_when_it_is_needed<P: Consensus>(lab: &Lab<P>) {
    let mut world = asleep(lab);
    let leader = world.leader().expect("a leader");
    world.crash(leader);
    world.run_for(Duration::from_secs(10));
    world.commit("after");
    world.restart(leader);
    world.await_agreement();
    assert!(world.has(leader, "after"));
}

/// Its state machine forgot what was committed, and nobody would tell it.
pub fn whoever_restarts_in_a_silent_group_catches_up<P: Consensus>(lab: &Lab<P>) {
    for id in 1..=lab.replicas(1) {
        let mut world = asleep(lab);
        world.crash(id);
        world.restart(id);
        world.until("it has everything again", |world| world.has(id, "before"));
    }
}

/// Found by the simulator (ZAB, seed 511004786): a leader that was heard by all and heard only one of them was woken again and again, spoke, and
/// fell silent before it had to notice that nobody answers. Everybody went on following it.
pub fn a_leader_that_hears_no_quorum_finds_no_rest<P: Consensus>(lab: &Lab<P>) {
    let quiesce = |config: &mut crate::Config| config.quiesce_after = Some(config.heartbeat_interval * 3);
    let mut world = lab.world(5, 0, quiesce);
    let leader = world.await_leader();
    world.commit("before");
    world.run_for(Duration::from_secs(60));
    let others: Vec<u64> = world.up().filter(|id| *id != leader).collect();
    let unheard = &others[1..];
    unheard.iter().for_each(|other| world.cut_one_way(*other, leader));
    let is_done = |world: &World<P>| unheard.iter().all(|id| world.has(*id, "after"));
    for _ in 0..100 {
        if is_done(&world) {
            break;
        }
        world.propose(unheard[0], "after");
        world.run_for(Duration::from_secs(1));
    }
    assert!(is_done(&world), "{}", world.portrait());
    world.assert_sound();
}
