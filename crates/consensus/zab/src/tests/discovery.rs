//! Phase 1: an epoch has one leader, and that one lacks nothing.

use std::time::Duration;

use bytes::Bytes;
use consensus::conformance::{Envelope, n};
use consensus::{Change, Config, Role};

use super::connectivity;
use super::stage::{World, go_on, lose, take, tell_to_lead};
use crate::{Message, Zab};

/// Two candidates want the same epoch, because the leader before them told one after the other. Node 2 has accepted it
/// from node 1 when `meanwhile` happens, and is then asked by node 3.
fn two_candidates(plant: &dyn Fn(&mut Config), disk_is_fast: bool, meanwhile: fn(&mut World)) -> World {
    let mut world = World::with(3, plant);
    world.machine(2).disk_is_fast = disk_is_fast;
    world.bag.clear();
    world.cut(1, 3);
    tell_to_lead(&mut world, 2, 1);
    tell_to_lead(&mut world, 2, 3);
    let is_proposal = |it: &Envelope<Zab>| matches!(it.message, Message::NewEpoch { .. });
    let from_first = take(&mut world, |it| it.from == n(1) && is_proposal(it));
    let from_third = take(&mut world, |it| it.from == n(3) && is_proposal(it));
    from_first.into_iter().for_each(|it| world.deliver(it));
    let answers = take(&mut world, |it| matches!(it.message, Message::AckEpoch { .. }));
    meanwhile(&mut world);
    from_third.into_iter().for_each(|it| world.deliver(it));
    answers.into_iter().for_each(|it| world.deliver(it));
    world.deliver_all();
    world
}

fn restart_voter(world: &mut World) {
    world.crash(2);
    world.restart(2);
    world.machine(2).disk_is_fast = true;
    world.bag.clear();
}

story! {
    /// A follower accepts only an epoch that is later than the one it has accepted.
    an_epoch_is_accepted_from_one_candidate_only, crate::Planted::AcceptsTwice, |plant| two_candidates(plant, true, |_| {})
}

story! {
    /// That it has accepted the epoch survives a crash, although it forgets from whom.
    an_accepted_epoch_survives_a_crash, crate::Planted::ForgetsAccepted, |plant| two_candidates(plant, true, restart_voter)
}

story! {
    /// It crashes before the epoch is on its disk: then nobody may have heard that it accepted it.
    an_acceptance_waits_for_the_disk, crate::Planted::AcceptsEarly, |plant| two_candidates(plant, false, restart_voter)
}

story! {
    /// DSN'11, Phase 1: the leader begins with the most recent history of its quorum. Only node 1 hears a quorum, and
    /// it has missed what the others committed: one of them leads until node 1 has it too.
    whoever_has_the_most_recent_history_leads, crate::Planted::LeadsWithLess, |plant| {
        let mut world = World::with(5, plant);
        assert_eq!(world.await_leader(), 5);
        world.isolate(1);
        world.commit("a");
        lose(&mut world, &[5]);
        world.heal();
        connectivity::connect(&mut world, &[(1, 2), (1, 3), (1, 4)]);
        go_on(world)
    }
}

/// Found by the simulator (seed 5037): two members are a quorum of the configuration that one of them remembers, but
/// not of the one that the other remembers, whose history is the more recent.
#[test]
fn a_quorum_of_an_old_configuration_makes_no_leader() {
    let mut world = World::with_spares(3, 2, |_| {});
    assert_eq!(world.await_leader(), 3);
    world.commit("a");
    world.isolate(1);
    for node in [4, 5] {
        world.reconfigure(3, &[Change::AddVoter { node: n(node), context: Bytes::new() }]);
        world.until("it votes", |world| world.voters(3).contains(&node) && world.voters(2).contains(&node));
    }
    world.heal();
    (1..=2).for_each(|old| (3..=5).for_each(|new| world.cut(old, new)));
    world.commit("b");
    let has_led = world.until_within(Duration::from_secs(30), |world| world.role(2) == Role::Leader);
    assert!(!has_led && world.role(1) != Role::Leader, "{}", world.portrait());
    world.assert_sound();
}
