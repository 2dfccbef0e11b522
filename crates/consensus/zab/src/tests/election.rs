//! Phase 0: an election ends soon, with the best that can be had, and disturbs nobody who has a leader.

use std::time::Duration;

use bytes::Bytes;
use consensus::conformance::n;
use consensus::{Change, Input, Role};
use types::Rng;

use super::stage::{Given, World, await_message, deliver_until, histories, lose, start, take};
use crate::Message;

/// (epoch, zxid, sid), in this order.
#[test]
fn the_most_recent_history_wins() {
    let cases: [(&[Given], u64); 4] = [
        (&[(1, 1, &[1]), (1, 1, &[1]), (1, 1, &[1])], 3),
        (&[(1, 1, &[1]), (1, 1, &[1, 1]), (1, 1, &[1])], 2),
        (&[(2, 2, &[1, 2]), (2, 1, &[1, 1, 1]), (2, 1, &[1])], 1),
        (&[(3, 3, &[1]), (3, 2, &[1, 2, 2]), (3, 3, &[1])], 3),
    ];
    for (given, best) in cases {
        let mut world = histories(given, &|_| {});
        start(&mut world, &[1, 2, 3]);
        assert_eq!(world.await_leader(), best, "{given:?}");
        world.commit("after");
        world.await_agreement();
    }
}

/// If everybody has voted, nobody better can turn up.
#[test]
fn an_election_takes_no_time_if_nobody_is_missing() {
    for nodes in 1..=5 {
        let mut world = World::new(nodes);
        let before = world.now;
        world.deliver_all();
        assert_eq!((world.leader(), world.now), (Some(nodes), before));
    }
}

/// The finalize wait: a better one may be late, but nobody waits for long.
#[test]
fn an_election_waits_a_moment_for_whoever_is_missing() {
    let mut world = World::new(3);
    world.crash(3);
    let moment = world.machine(1).config.heartbeat_interval;
    world.run_for(moment / 2);
    assert_eq!(world.leader(), None);
    world.run_for(moment);
    assert_eq!(world.leader(), Some(2));
    world.restart(3);
    world.deliver_all();
    assert_eq!((world.leader(), world.status(3).leader), (Some(2), Some(n(2))), "it is too late now");
}

/// The leader answers whoever looks for one, and the followers' silence keeps it from standing.
#[test]
fn whoever_comes_late_joins_at_once_and_disturbs_nobody() {
    let mut world = World::new(5);
    let leader = world.await_leader();
    let epoch = world.status(leader).epoch;
    for id in (1..=5).filter(|id| *id != leader) {
        world.crash(id);
        world.run_for(Duration::from_secs(3));
        world.restart(id);
        world.deliver_all();
        assert_eq!((world.status(id).leader, world.status(id).epoch), (Some(n(leader)), epoch));
    }
    world.assert_sound();
}

/// Links are not FIFO: what the leader said while it looked for one itself arrives when it leads.
#[test]
fn old_votes_of_the_leader_are_no_reason_to_leave_it() {
    let mut world = World::new(3);
    let old: Vec<_> =
        world.bag.iter().filter(|it| matches!(it.message, Message::Vote { .. })).cloned().collect();
    let leader = world.await_leader();
    let events = world.machine(1).events.len();
    old.into_iter().filter(|it| it.from == n(leader)).for_each(|it| world.deliver(it));
    assert_eq!((world.role(1), world.status(1).leader), (Role::Follower, Some(n(leader))));
    assert_eq!(world.machine(1).events.len(), events, "nothing happened");
}

/// Found by the simulator (seeds 511053340 and 511053559): connections broke all the time, and every old vote that reached a follower just then
/// began a new round, in which everybody voted, which brought others to do the same.
#[test]
fn what_was_said_in_an_earlier_round_begins_no_new_one() {
    let mut world = World::new(5);
    let old: Vec<_> =
        world.bag.iter().filter(|it| matches!(it.message, Message::Vote { .. })).cloned().collect();
    let leader = world.await_leader();
    world.run_for(Duration::from_secs(1));
    let follower = leader % 5 + 1;
    let votes = old.into_iter().filter(|it| it.to == n(follower) && it.from != n(leader));
    for vote in votes {
        world.step(follower, Input::Unreachable { peer: n(leader) });
        world.deliver(vote);
        assert_eq!(world.role(follower), Role::Follower);
    }
    world.crash(leader);
    let timeout = world.machine(follower).config.election_timeout;
    assert!(world.until_within(timeout * 3, |world| world.leader().is_some()), "{}", world.portrait());
}

/// A vote for somebody who has died since is forgotten with its round.
#[test]
fn votes_of_an_earlier_round_do_not_count() {
    let mut world = World::new(5);
    // Everybody votes for node 5, and it dies.
    deliver_until(&mut world, |it| matches!(it.message, Message::NewEpoch { .. }));
    take(&mut world, |_| true);
    world.crash(5);
    let timeout = world.machine(1).config.election_timeout;
    assert!(world.until_within(timeout * 4, |world| world.leader() == Some(4)), "{}", world.portrait());
    world.assert_sound();
}

/// Node 1 has made learner 2 a voter, and restarts, cut off, before that one has heard of it.
fn promoted_unheard() -> World {
    let mut world = World::with_spares(1, 1, |_| {});
    assert_eq!(world.await_leader(), 1);
    world.reconfigure(1, &[Change::AddLearner { node: n(2), context: Bytes::new() }]);
    world.until("it has caught up", |world| world.status(2).committed == world.status(1).last);
    world.isolate(1);
    world.reconfigure(1, &[Change::Promote { node: n(2) }]);
    assert_eq!((world.voters(1), world.voters(2)), (vec![1, 2], vec![1]));
    lose(&mut world, &[1]);
    world.restart(1);
    world
}

/// Found by the simulator (seed 273): node 1 needs the vote of somebody who knows of none that it has.
#[test]
fn a_learner_votes_for_whoever_knows_it_as_a_voter() {
    let mut world = promoted_unheard();
    world.heal();
    world.commit("after");
    assert_eq!(world.voters(2), [1, 2]);
}

/// Found by the simulator (seed 521049197): the learner has accepted the epoch of a candidate that restarts without it, and has
/// no vote that it knows of, so that it never looks for a leader by itself.
#[test]
fn whoever_accepted_a_lost_epoch_votes_again() {
    let mut world = promoted_unheard();
    world.machine(1).disk_is_fast = false;
    world.heal();
    await_message(&mut world, |it| matches!(it.message, Message::NewEpoch { .. }));
    deliver_until(&mut world, |it| matches!(it.message, Message::AckEpoch { .. }));
    lose(&mut world, &[1]);
    world.machine(1).disk_is_fast = true;
    world.restart(1);
    assert!(world.status(1).epoch < world.status(2).epoch);
    world.commit("after");
}

/// With a third of all messages lost and the others in any order, and with nobody led astray afterwards.
#[test]
fn an_election_ends_although_messages_are_lost() {
    let mut times = Vec::new();
    for seed in 0..300 {
        let mut world = World::new(3 + 2 * (seed % 2));
        let mut rng = Rng::new(seed);
        let timeout = world.machine(1).config.election_timeout;
        let (begin, nodes) = (world.now, world.machines.len() as u64);
        let is_led = |world: &World| {
            let leader = world.leader();
            let followers = (1..=nodes).filter(|id| world.status(*id).leader == leader.map(n)).count();
            leader.is_some() && followers as u64 > nodes / 2
        };
        while !is_led(&world) {
            lose_some(&mut world, &mut rng, 330_000);
            assert!(world.now < begin + timeout * 6, "seed {seed}:\n{}", world.portrait());
        }
        times.push(world.now.since(begin));
        world.assert_sound();
    }
    times.sort();
    assert!(
        times[times.len() / 2] < Duration::from_millis(500),
        "the median is {:?}",
        times[times.len() / 2]
    );
}

/// One thing happens: any of the messages arrives or is lost, or, if there are none, time passes.
fn lose_some(world: &mut World, rng: &mut Rng, loss_ppm: u32) {
    match world.pick_message(rng) {
        Some(_) if rng.chance_ppm(loss_ppm) => {}
        Some(envelope) => world.deliver(envelope),
        None => world.advance(),
    }
}
