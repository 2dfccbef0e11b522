//! Lease reads: without a message while the lease lasts, and never once somebody else may lead.

use crate::Message;
use leader_log::Common;
use std::time::Duration;

use consensus::{Event, ReadLevel, Role};
use types::Time;

use super::stage::World;
use crate::Config;

fn leased(nodes: u64, adjust: impl Fn(&mut Config)) -> World {
    let mut world = World::with(nodes, |config| {
        config.lease_drift_ppm = Some(10_000);
        adjust(config);
    });
    world.elect(1);
    world.propose(1, "before");
    world
}

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Whether a lease read at `id` is answered without anybody else's help.
fn reads_alone(world: &mut World, id: u64) -> bool {
    let token = world.read_with(id, ReadLevel::Lease);
    matches!(world.answer(id, token), Some(Event::ReadReady { .. }))
}

#[test]
fn a_lease_read_without_a_lease_is_a_round() {
    let mut world = leased(3, |_| {});
    let token = world.read_with(1, ReadLevel::Lease);
    world.deliver_all();
    assert!(matches!(world.answer(1, token), Some(Event::ReadReady { .. })));
    let token = world.read_with(2, ReadLevel::Lease);
    world.deliver_all();
    assert!(
        matches!(world.answer(2, token), Some(Event::ReadReady { .. })),
        "and a follower asks the leader"
    );
}

#[test]
fn a_lease_saves_a_follower_the_round_only_where_that_is_configured() {
    for is_configured in [true, false] {
        let mut world = leased(3, |config| config.lease_serves_followers = is_configured);
        world.run_for(ms(2_000));
        let token = world.read_with(2, ReadLevel::Lease);
        for _ask_then_answer in 0..2 {
            let message = world.bag.pop_front().expect("a message");
            world.deliver(message);
        }
        assert_eq!(matches!(world.answer(2, token), Some(Event::ReadReady { .. })), is_configured);
        world.assert_sound();
    }
}

#[test]
fn a_lease_ends_when_another_was_told_to_stand() {
    let mut world = leased(3, |_| {});
    world.run_for(ms(2_000));
    world.transfer(1, Some(2));
    world.deliver_until(|it| matches!(it.message, Message::Common(Common::TimeoutNow { .. })));
    let told = world.bag.pop_front().expect("TimeoutNow");
    world.run_for(ms(1_500));
    assert_eq!(world.role(1), Role::Leader, "the transfer came to nothing so far");
    assert!(!reads_alone(&mut world, 1), "but the message may arrive at any time");
    world.deliver(told);
    world.deliver_all();
    assert_eq!(world.leader(), Some(2));
    world.assert_sound();
}

#[test]
fn a_group_of_one_has_a_lease_of_its_own() {
    let mut world = leased(1, |_| {});
    world.now = Time(5_000_000_000);
    assert!(reads_alone(&mut world, 1));
}
