//! Claims: lease reads ask nobody while the lease lasts, and are never answered once somebody else may lead.

use std::time::Duration;

use super::reads::vouch_for_clocks;
use super::{Lab, World, elections::others};
use crate::{Consensus, Event, ReadLevel, Refusal};

/// A led group that has compared its clocks.
#[track_caller]
fn leased<P: Consensus>(lab: &Lab<P>) -> World<P> {
    leased_with(lab, [1_000_000; 2])
}

/// The same, where the clocks of the leader and of all others run at these rates, in millionths.
#[track_caller]
fn leased_with<P: Consensus>(lab: &Lab<P>, [leaders, rest]: [u64; 2]) -> World<P> {
    let mut world = lab.group_with(vouch_for_clocks);
    let leader = world.await_leader();
    world.commit("before");
    world.set_rate(leader, leaders);
    others(&world, leader).for_each(|id| world.set_rate(id, rest));
    world.run_for(Duration::from_secs(5));
    world
}

/// Whether a lease read is answered without anybody else's help.
fn reads_alone<P: Consensus>(world: &mut World<P>, id: u64) -> bool {
    let token = world.read_with(id, ReadLevel::Lease);
    matches!(world.answer(id, token), Some(Event::ReadReady { .. }))
}

/// That is what a lease is for.
pub fn a_leader_with_a_lease_answers_without_a_message<P: Consensus>(lab: &Lab<P>) {
    let mut world = leased(lab);
    let leader = world.await_leader();
    let before = world.sent;
    assert!(reads_alone(&mut world, leader));
    assert_eq!(world.sent, before);
    world.assert_sound();
}

/// Nobody vouches for the clocks.
pub fn without_a_bound_on_clocks_there_are_no_leases<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let leader = world.await_leader();
    let token = world.read_with(leader, ReadLevel::Lease);
    assert_eq!(world.refusal(leader, token), Some(Refusal::Unsupported));
}

/// Within the bound, whichever clock is slow; and beyond it there is no lease, or its late end would show.
pub fn a_lease_is_over_before_another_leads<P: Consensus>(lab: &Lab<P>) {
    for rates in [[1_000_000; 2], [991_000, 1_009_000], [1_009_000, 991_000], [400_000, 1_200_000]] {
        let mut world = leased_with(lab, rates);
        let old = world.await_leader();
        world.isolate(old);
        for round in 0..400 {
            world.run_for(Duration::from_millis(10));
            if let Some(leader) = world.leader().filter(|leader| *leader != old) {
                world.propose(leader, &format!("{round}"));
                world.deliver_all();
            }
            reads_alone(&mut world, old);
            world.assert_sound();
        }
        assert_ne!(world.leader(), Some(old), "{rates:?}");
    }
}

/// Whoever renewed a lease keeps to it, even if it does not remember.
pub fn a_restart_does_not_end_a_lease_early<P: Consensus>(lab: &Lab<P>) {
    for wait_ms in (3_000..5_000).step_by(100) {
        let mut world = leased(lab);
        let old = world.await_leader();
        // One that has not heard the leader for a while, and would like to see another.
        let waiting = others(&world, old).last().expect("another");
        world.cut(old, waiting);
        world.run_for(Duration::from_millis(wait_ms));
        world.isolate(old);
        for id in others(&world, old).filter(|id| *id != waiting) {
            world.crash(id);
            world.restart(id);
        }
        for round in 0..250 {
            world.run_for(Duration::from_millis(10));
            for id in others(&world, old) {
                world.propose(id, &format!("{id}: {round}"));
            }
            world.deliver_all();
            reads_alone(&mut world, old);
            world.assert_sound();
        }
        assert_ne!(world.leader(), Some(old));
    }
}

/// The new leader does not wait for the old one's lease, so it must be over.
pub fn a_lease_ends_when_leadership_is_handed_over<P: Consensus>(lab: &Lab<P>) {
    let mut world = leased(lab);
    let old = world.await_leader();
    let next = others(&world, old).next().expect("another");
    world.transfer(old, Some(next));
    world.isolate(old);
    // What it has said before is still heard.
    let late = std::mem::take(&mut world.bag);
    world.heal();
    late.into_iter().for_each(|it| world.deliver(it));
    world.isolate(old);
    for round in 0..100 {
        if let Some(leader) = world.leader().filter(|leader| *leader != old) {
            world.propose(leader, &format!("{round}"));
        }
        world.run_for(Duration::from_millis(5));
        reads_alone(&mut world, old);
        world.assert_sound();
    }
}
