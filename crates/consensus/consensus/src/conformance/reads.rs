//! Claims: a read sees everything that was committed when it was asked for. The judge looks at each answer.

use std::time::Duration;

use super::{Lab, World, elections::others};
use crate::{Config, Consensus, Event, ReadLevel};

/// Wherever a client asks.
pub fn every_replica_serves_reads_of_what_is_committed<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led_with(0, vouch_for_clocks);
    for level in lab.fresh_levels() {
        for id in 1..=lab.replicas(1) {
            world.commit(&format!("{level:?} at {id}"));
            let at = world.read_within_timeout(id, level);
            assert!(Some(at) >= world.committed_last());
        }
    }
}

/// Cut off from those who have replaced it, it cannot know what they have committed.
pub fn a_replaced_leader_serves_no_old_reads<P: Consensus>(lab: &Lab<P>) {
    for level in lab.fresh_levels() {
        let mut world = lab.led_with(0, vouch_for_clocks);
        let old = world.await_leader();
        world.run_for(Duration::from_secs(5));
        world.isolate(old);
        let mut answered = None;
        for round in 0..100 {
            let token = world.read_with(old, level);
            for id in others(&world, old) {
                world.propose(id, &format!("{round}"));
            }
            world.run_for(Duration::from_millis(50));
            answered = world.answer(old, token).cloned();
            world.assert_sound();
        }
        assert!(!matches!(answered, Some(Event::ReadReady { .. })), "{level:?}: there is another leader");
        assert!(world.committed_last().is_some_and(|last| last.0 > 50), "the others went on");
    }
}

/// Its process stood still, and it does not know for how long: nobody has told it anything, and no time-out has rung.
pub fn a_leader_that_was_suspended_serves_no_old_reads<P: Consensus>(lab: &Lab<P>) {
    for level in lab.fresh_levels() {
        let mut world = lab.led_with(0, vouch_for_clocks);
        let old = world.await_leader();
        world.run_for(Duration::from_secs(5));
        world.isolate(old);
        world.machine(old).is_suspended = true;
        world.commit("meanwhile");
        world.machine(old).is_suspended = false;
        let token = world.read_with(old, level);
        assert!(!matches!(world.answer(old, token), Some(Event::ReadReady { .. })), "{level:?}");
        world.heal();
        world.read_within_timeout(old, level);
        world.assert_sound();
    }
}

/// It may not know yet what is committed; whoever asks it at once must wait until it does.
pub fn a_new_leader_serves_no_old_reads<P: Consensus>(lab: &Lab<P>) {
    for level in lab.fresh_levels() {
        let mut world = lab.led_with(0, vouch_for_clocks);
        for round in 0..5 {
            let old = world.await_leader();
            // All have it, and only the old leader knows that it is committed.
            world.propose(old, &format!("{round}"));
            while !world.has(old, &format!("{round}"))
                && let Some(next) = world.bag.pop_front()
            {
                world.deliver(next);
            }
            world.bag.clear();
            world.crash(old);
            for _ in 0..80 {
                for id in others(&world, old) {
                    world.read_with(id, level);
                }
                world.run_for(Duration::from_millis(50));
            }
            world.restart(old);
            world.assert_sound();
        }
    }
}

/// Whoever gets no answer asks again, and an answer that comes late serves no later question.
pub fn reads_survive_the_loss_of_messages<P: Consensus>(lab: &Lab<P>) {
    for level in lab.fresh_levels() {
        let mut world = lab.led_with(0, vouch_for_clocks);
        for round in 0..10 {
            ask_all(&mut world, level);
            let late = std::mem::take(&mut world.bag);
            world.commit(&format!("{round}"));
            ask_all(&mut world, level);
            world.bag.clear();
            late.into_iter().for_each(|it| world.deliver(it));
            for id in 1..=lab.replicas(1) {
                world.read_within_timeout(id, level);
            }
        }
        world.assert_sound();
    }
}

fn ask_all<P: Consensus>(world: &mut World<P>, level: ReadLevel) {
    for id in world.up().collect::<Vec<_>>() {
        world.read_with(id, level);
    }
}

/// What a replica happens to have is there for the asking.
pub fn local_reads_ask_nobody<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    for id in 1..=lab.replicas(1) {
        world.isolate(id);
        let token = world.read_with(id, ReadLevel::Local);
        let at = world.status(id).applied;
        assert_eq!(world.answer(id, token), Some(&Event::ReadReady { token, at }));
    }
}

/// Lets leases be, where there are any.
pub(super) fn vouch_for_clocks(config: &mut Config) {
    config.lease_drift_ppm = Some(10_000);
}
