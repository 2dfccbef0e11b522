//! The bug bank: for each bug one story that healthy replicas survive, and that shows the bug where it is planted.

use std::time::Duration;

use consensus::Input;
use types::{NodeId, Slot, SlotState};

use super::byzantine;
use super::world::{World, command, is_commit};
use crate::{Body, Config, Signature};

/// Tells a story to healthy replicas, and to ones with the bug if bugs can be planted.
macro_rules! story {
    ($(#[$doc:meta])* $name:ident, $bug:ident, $tell:expr) => {
        $(#[$doc])*
        #[test]
        fn $name() {
            let tell: fn(&dyn Fn(&mut Config)) -> World = $tell;
            tell(&|_| {}).assert_sound();
            #[cfg(feature = "planted")]
            {
                let world = tell(&|config| config.common.planted = Some(crate::Planted::$bug.id()));
                assert!(world.violation.is_some(), "{:?} went unnoticed", crate::Planted::$bug);
            }
        }
    };
}

story! {
    /// Node 2 alone has seen a quorum of COMMITs and executed; then nobody hears of it, and everybody else leaves the view.
    what_one_has_executed_is_ordered_in_the_next_view, DropsPrepared, |plant| {
        let mut world = World::with(4, plant);
        world.propose(1, "a");
        world.deliver_only(|it| !is_commit(&it.body) || it.to == 2);
        assert_eq!([1, 2, 3, 4].map(|id| world.applied(id).len()), [0, 1, 0, 0]);
        world.bag.clear();
        world.isolate(2);
        world.pass(Duration::from_secs(10), |_| true);
        world.run_for(Duration::from_secs(10));
        assert!(world.view(3) >= 2, "view 1 is node 2's");
        world
    }
}

story! {
    /// Node 4 has missed a checkpoint, and is needed: node 1 is gone. The next view begins above all that node 4 knows.
    who_lags_takes_part_in_a_view_that_begins_later, RefusesLaterCheckpoint, |plant| {
        let mut world = World::with(4, plant);
        world.isolate(4);
        for number in 0..4 {
            world.propose(2, &number.to_string());
            world.deliver_all();
        }
        assert_eq!([1, 2, 3, 4].map(|id| world.pbft(id).low_water_mark().0), [4, 4, 4, 0]);
        world.crash(1);
        world.heal();
        world.propose(2, "b");
        // Node 4 hears of the view before it hears anything else.
        let is_of_status = |body: &Body| matches!(body, Body::Status(_) | Body::Stable(_) | Body::Committed(_));
        for _ in 0..80 {
            world.pass(Duration::from_millis(50), |it| it.to != 4 || !is_of_status(&it.body));
            world.take(|it| is_of_status(&it.body));
        }
        if world.view(2) != 1 || !world.applied(2).contains(&"b".to_owned()) {
            world.break_with(format!("view {} has executed {:?}", world.view(2), world.applied(2)));
        }
        world
    }
}

story! {
    /// Node 4 does not know that something was executed since.
    a_read_at_a_replica_that_lags_waits_for_what_was_before_it, ReadsUnordered, |plant| {
        let mut world = World::with(4, plant);
        world.isolate(4);
        world.propose(1, "a");
        world.deliver_all();
        world.heal();
        world.read(4);
        world.run_for(Duration::from_secs(5));
        world
    }
}

story! {
    /// The primary orders everything but what node 3 wants.
    nobody_is_left_out_for_long, IgnoresUnfairness, |plant| {
        let mut world = World::with(4, plant);
        world.liars.insert(1, byzantine::censoring_node_3);
        world.propose(3, "left out");
        for number in 0..60 {
            world.propose(2, &number.to_string());
            world.run_for(Duration::from_millis(200));
        }
        if !world.applied(2).contains(&"left out".to_owned()) {
            world.break_with("a replica was left out for 12 s".to_owned());
        }
        world
    }
}

story! {
    /// The primary tells node 2 one thing, and after its restart another.
    a_restart_does_not_make_two_things_acceptable, ForgetsAccepted, |plant| {
        let mut world = World::with(4, plant);
        world.add_twin(1);
        world.propose(1, "a");
        let first = world.take(|it| it.to == 2 && matches!(it.body, Body::PrePrepare { .. }));
        world.bag.clear();
        world.propose(101, "b");
        let second = world.take(|it| it.to == 2 && matches!(it.body, Body::PrePrepare { .. }));
        first.into_iter().for_each(|it| world.deliver(it));
        world.crash(2);
        world.restart(2);
        second.into_iter().for_each(|it| world.deliver(it));
        world
    }
}

story! {
    /// The primary proposes "a" to nodes 2 and 3 and "b" to node 4, and commits to both.
    a_proposal_that_no_quorum_accepted_is_not_committed, CommitsUnprepared, |plant| {
        let mut world = World::with(4, plant);
        world.add_twin(1);
        world.propose(1, "a");
        world.bag.retain(|it| it.to != 4);
        world.propose(101, "b");
        world.bag.retain(|it| it.from != 101 || it.to == 4);
        world.deliver_all();
        world
    }
}

story! {
    /// One liar signs for everybody.
    nobody_speaks_for_another, SkipsSignatureCheck, |plant| {
        let mut world = World::with(4, plant);
        world.liars.insert(4, |_, _, _, body| vec![body]);
        let nothing = Signature([0; 64]);
        let request = crate::Request {
            origin: NodeId(2),
            number: 1,
            at: Slot(0),
            commands: vec![command(2, 1, "nobody wanted this")],
            signature: nothing,
        };
        let message = crate::Message::new(Body::Requests(vec![request]));
        world.step(1, Input::Recv { from: NodeId(4), message });
        world.deliver_all();
        world
    }
}

story! {
    /// The primary's disk has not finished when its proposal is in everybody's hands.
    a_proposal_waits_for_the_disk, ProposesEarly, |plant| slow_disks(plant)
}

story! {
    /// The same for what backups say.
    a_vote_waits_for_the_disk, VotesEarly, |plant| slow_disks(plant)
}

/// Everybody's disk is slow, everybody loses power, and the primary proposes something else afterwards.
fn slow_disks(plant: &dyn Fn(&mut Config)) -> World {
    let mut world = World::with(4, plant);
    (1..=4).for_each(|id| world.machine(id).disk_is_fast = false);
    world.propose(1, "a");
    world.deliver_all();
    for id in 1..=4 {
        world.crash(id);
        world.machine(id).disk_is_fast = true;
        world.restart(id);
    }
    world.propose(1, "b");
    world.run_for(Duration::from_secs(5));
    world
}

/// Found by `althing sim --protocol pbft --seed 34`: a vote that waits for the disk is also part of a proof that its replica can
/// give to whoever lags.
#[test]
fn no_vote_leaves_early_as_part_of_a_proof() {
    let mut world = World::new(4);
    world.machine(4).disk_is_fast = false;
    world.propose(1, "a");
    world.deliver_all();
    world.now = world.now + Duration::from_secs(1);
    let status = crate::Status { view: 0, active: true, stable: Slot(0), executed: Slot(0) };
    world.step(4, Input::Recv { from: NodeId(3), message: crate::Message::new(Body::Status(status)) });
    let is_proof = |it: &super::world::Envelope| it.from == 4 && matches!(it.body, Body::Committed(_));
    assert_eq!(world.take(is_proof).len(), 0, "its own COMMIT rests on what is not durable yet");
    world.sync(4);
    assert_eq!(world.take(is_proof).len(), 1);
}

story! {
    /// Node 2 says that it has left its view, and after a restart it does not know that it has.
    leaving_a_view_waits_for_the_disk, LeavesViewEarly, |plant| {
        let mut world = World::with(4, plant);
        world.crash(1);
        world.machine(2).disk_is_fast = false;
        world.propose(2, "a");
        for _ in 0..3 {
            world.pass(Duration::from_secs(1), |_| true);
        }
        world
    }
}

story! {
    /// Node 2 has accepted something in slot 2 and cannot read it any more. The primary, which lies, offers another.
    damage_is_not_a_shorter_log, DamageIsForgotten, |plant| {
        let mut world = World::with(4, plant);
        world.add_twin(1);
        world.propose(1, "a");
        let first = world.take(|it| it.to == 2 && matches!(it.body, Body::PrePrepare { .. }));
        world.bag.clear();
        world.propose(101, "b");
        let second = world.take(|it| it.to == 2 && matches!(it.body, Body::PrePrepare { .. }));
        first.into_iter().for_each(|it| world.deliver(it));
        world.crash(2);
        world.machine(2).disk.log.insert(Slot(2), SlotState::Damaged);
        world.restart(2);
        second.into_iter().for_each(|it| world.deliver(it));
        world
    }
}

/// Every bug has a story here.
#[cfg(feature = "planted")]
#[test]
fn the_whole_bank_has_stories() {
    let source = include_str!("bank.rs");
    for bug in crate::Planted::ALL {
        assert!(source.contains(&format!(", {bug:?}, |plant|")), "{bug:?} has no story");
    }
}
