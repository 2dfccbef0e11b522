//! Members come and go while the group goes on.

use leader_log::Common;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Change, Event, Input, Refusal, Token};
use types::Slot;

use super::stage::World;
use super::stage::n;
use crate::Message;

fn add_learner(node: u64) -> Change {
    Change::AddLearner { node: n(node), context: Bytes::new() }
}

fn promote(node: u64) -> Change {
    Change::Promote { node: n(node) }
}

fn remove(node: u64) -> Change {
    Change::Remove { node: n(node) }
}

fn second() -> Duration {
    Duration::from_secs(1)
}

fn is_done(world: &World, id: u64, token: Token) -> bool {
    matches!(world.answer(id, token), Some(Event::Reconfigured { .. }))
}

/// A led group of three, and two nodes that are no members yet.
fn three_and_two() -> World {
    let mut world = World::with_spares(3, 2, |_| {});
    world.elect(1);
    for number in 0..5 {
        world.propose(1, &format!("before {number}"));
    }
    world.deliver_all();
    world
}

#[test]
fn the_first_leader_writes_down_who_takes_part() {
    let mut world = World::new(3);
    world.elect(2);
    world.deliver_all();
    let first = world.machine(1).state[0].entry.membership().expect("a membership in slot 1");
    assert_eq!(first.voters().map(|node| node.0).collect::<Vec<_>>(), [1, 2, 3]);
    world.elect(3);
    world.deliver_all();
    assert_eq!(world.machine(1).state[1].entry.membership(), None, "once is enough");
    world.assert_sound();
}

/// Dissertation §4.2.2: the leader steps down when the configuration without it is committed, and here it also asks
/// the best of the others to stand at once.
#[test]
fn a_leader_that_is_removed_makes_room() {
    let mut world = three_and_two();
    let token = world.reconfigure(1, &[remove(1)]);
    world.deliver_all();
    assert!(is_done(&world, 1, token));
    let leader = world.leader().expect("another leader, without any time-out");
    assert_ne!(leader, 1);
    world.propose(leader, "after");
    world.run_for(second());
    assert!(world.applied(2).contains(&"after".to_owned()) && world.applied(3).contains(&"after".to_owned()));
    assert_eq!(world.voters(leader), [2, 3]);
    world.assert_sound();
}

/// Simulator seed 7274: the leader of two that removed itself is the only one who knows, and its log is the longer one. If it
/// did not stand, nobody could win.
#[test]
fn a_leader_that_removed_itself_leads_again_if_it_must() {
    let mut world = World::new(2);
    world.elect(1);
    world.reconfigure(1, &[remove(1)]);
    while let Some(next) = world.bag.pop_front().filter(|_| world.raft(1).membership().is_joint()) {
        world.deliver(next);
    }
    assert_eq!((world.voters(1), world.voters(2)), (vec![2], vec![2]));
    assert!(world.raft(2).membership().is_joint(), "2 has not heard the end of it");
    world.bag.clear();
    for node in 1..=2 {
        world.crash(node);
        world.restart(node);
    }
    world.run_for(10 * second());
    assert_eq!((world.leader(), world.voters(2)), (Some(2), vec![2]), "1 led once more, and made room");
    world.assert_sound();
}

/// Simulator seed 1032665: a round waited for members that were removed, and nobody was left to answer it.
#[test]
fn a_read_does_not_wait_for_whoever_was_removed() {
    let mut world = World::new(2);
    world.elect(1);
    world.reconfigure(1, &[remove(2)]);
    world.deliver_until(|it| matches!(&it.message, Message::Common(Common::Appended { .. })));
    let token = world.read(1);
    world.take(|it| {
        matches!(
            it.message,
            Message::Common(Common::HeartbeatAck { .. }) | Message::Common(Common::Heartbeat { .. })
        )
    });
    world.deliver_all();
    assert_eq!(world.voters(1), [1]);
    world.run_for(second());
    assert!(matches!(world.answer(1, token), Some(Event::ReadReady { .. })));
    world.assert_sound();
}

/// Raft §6: while the configuration is joint, neither majority decides alone.
#[test]
fn a_joint_configuration_needs_both_majorities() {
    let mut world = three_and_two();
    world.reconfigure(1, &[add_learner(4), add_learner(5)]);
    world.run_for(second());
    world.isolate(2);
    world.isolate(3);
    // The change is a replacement of two: its new majority is {1, 4, 5}, its old one needs 2 or 3.
    world.reconfigure(1, &[promote(4), promote(5), remove(2), remove(3)]);
    world.run_for(Duration::from_millis(300));
    assert!(world.raft(1).membership().is_joint() && world.raft(4).membership().is_joint());
    let before = world.raft(1).commit;
    world.propose(1, "by the new ones alone");
    world.run_for(Duration::from_millis(300));
    assert_eq!(world.raft(1).commit, before);
    world.heal();
    world.run_for(10 * second());
    let leader = world.leader().expect("a leader");
    assert_eq!(world.voters(leader), [1, 4, 5], "whoever leads ends what was begun");
    world.assert_sound();
}

#[test]
fn a_restart_in_the_middle_of_a_change_goes_on_with_it() {
    let mut world = three_and_two();
    world.reconfigure(1, &[add_learner(4)]);
    world.run_for(second());
    world.isolate(1);
    world.reconfigure(1, &[promote(4), remove(3)]);
    assert!(world.raft(1).membership().is_joint());
    world.crash(1);
    world.restart(1);
    assert!(world.raft(1).membership().is_joint(), "the log says so");
    world.heal();
    world.elect(1);
    world.run_for(5 * second());
    let leader = world.leader().expect("a leader");
    assert_eq!(world.voters(leader), [1, 2, 4]);
    world.assert_sound();
}

#[test]
fn a_transfer_that_fails_leaves_everything_as_it_was() {
    let mut world = three_and_two();
    world.cut(1, 3);
    world.transfer(1, Some(3));
    world.propose(1, "kept back");
    world.deliver_all();
    assert!(!world.applied(1).contains(&"kept back".to_owned()), "the target must be able to catch up");
    let token = world.transfer(1, Some(2));
    assert!(matches!(world.answer(1, token), Some(Event::Refused { refusal: Refusal::Transferring, .. })));
    world.run_for(2 * second());
    assert_eq!(world.leader(), Some(1));
    assert!(world.applied(2).contains(&"kept back".to_owned()), "and then it goes on");
    world.assert_sound();
}

/// Heartbeats need no disk, so that nobody's time-out ends the rule of a leader whose disk stands still.
#[test]
fn a_leader_whose_disk_stalls_hands_over() {
    let mut world = three_and_two();
    world.machine(1).disk_is_fast = false;
    world.propose(1, "never durable here");
    world.run_for(Duration::from_millis(900));
    assert_eq!(world.leader(), Some(1), "slow is not stalled");
    world.run_for(Duration::from_millis(600));
    let leader = world.leader().expect("another leader");
    assert_ne!(leader, 1);
    world.propose(leader, "after");
    world.run_for(second());
    assert!(world.applied(2).contains(&"after".to_owned()));
    world.assert_sound();
}

/// Dissertation §3.10: the request of whom the leader sent lifts the rule that protects the leader.
#[test]
fn voters_that_hear_the_leader_elect_whom_it_sends_and_nobody_else() {
    let mut world = three_and_two();
    let (term, pre, incarnation, last) = (2, false, 3, Slot(99));
    let asks = |told| Message::RequestVote { term, pre, told, incarnation, last, last_term: 1 };
    world.step(2, Input::Recv { from: n(3), message: asks(false) });
    assert_eq!(world.raft(2).term(), 1);
    world.step(2, Input::Recv { from: n(3), message: asks(true) });
    assert_eq!((world.raft(2).term(), world.raft(2).vote), (2, Some(n(3))));
}
