//! The bug bank: for each bug one story that healthy replicas survive, and that shows the bug where it is planted.

use std::time::Duration;

use consensus::ReadLevel;
use consensus::conformance::World;

use super::stage::{Plant, deliver_but, led, time_out, write_alone};
use crate::{Message, Vsr};

/// Long enough for any change of view.
const SOON: Duration = Duration::from_secs(20);

/// Tells a story to healthy replicas, and to ones with the bug if bugs can be planted.
macro_rules! story {
    ($(#[$doc:meta])* $name:ident, [$($bug:ident),+], $tell:expr) => {
        $(#[$doc])*
        #[test]
        fn $name() {
            let tell: fn(Plant<'_>) -> World<Vsr> = $tell;
            tell(&|_| {}).assert_sound();
            #[cfg(feature = "planted")]
            for bug in [$(crate::Planted::$bug),+] {
                let world = tell(&|config| config.planted = Some(bug.id()));
                assert!(!world.is_sound(), "{bug:?} went unnoticed");
            }
        }
    };
}

/// Node 1 and another one have something that is committed, and only node 1 knows that it is.
fn committed_by_two(plant: Plant<'_>, other: u64) -> World<Vsr> {
    let mut world = led(3, plant);
    world.isolate(5 - other);
    acknowledge(&mut world);
    world
}

/// Node 1 commits something, and nobody hears that it is committed.
fn acknowledge(world: &mut World<Vsr>) {
    world.propose(1, "acknowledged");
    while !world.has(1, "acknowledged")
        && let Some(next) = world.bag.pop_front()
    {
        world.deliver(next);
    }
    world.bag.clear();
    assert!(world.has(1, "acknowledged"));
}

story! {
    /// Vanlightly's `VSR.tla`: a replica asks for state, gets no answer, and takes part in the next change of view. What
    /// it had acknowledged must still be there.
    whoever_asks_for_state_keeps_its_own, [CutsBeforeAsking], |plant| {
        let mut world = committed_by_two(plant, 2);
        write_alone(&mut world, 1, "more");
        world.crash(1);
        world.restart(1);
        time_out(&mut world, 2);
        let lost = deliver_but(&mut world, |message| matches!(message, Message::NewState { .. }));
        assert!(!lost.is_empty(), "node 2 asks for `more`");
        world.crash(1);
        world.heal();
        world.try_commit("after", SOON);
        world.restart(1);
        world.run_for(SOON);
        world
    }
}

story! {
    /// A primary that was cut off has written more than those who went on without it, and all lose their power.
    the_later_view_wins_over_the_longer_log, [ForgetsLogView, ComparesLength], |plant| {
        let mut world = led(3, plant);
        world.isolate(1);
        (0..5).for_each(|_| write_alone(&mut world, 1, "in vain"));
        world.try_commit("acknowledged", SOON);
        (1..=3).for_each(|id| world.crash(id));
        world.heal();
        (1..=2).for_each(|id| world.restart(id));
        world.try_commit("after", SOON);
        world.restart(3);
        world.run_for(SOON);
        world
    }
}

story! {
    /// The next in turn missed something that the others have: it gets it before it leads.
    a_primary_begins_with_more_than_its_own, [BeginsWithItsOwn, ComparesView], |plant| {
        let mut world = committed_by_two(plant, 3);
        world.crash(1);
        world.heal();
        world.try_commit("after", SOON);
        world.restart(1);
        world.run_for(SOON);
        world
    }
}

story! {
    /// Two go on after a long log was cut off with its primary. One of them is lost, and the other one's word must count
    /// for more than the length of that log.
    whoever_acknowledges_a_history_has_taken_it_over, [TakesOverLate], |plant| {
        let mut world = led(3, plant);
        world.isolate(1);
        (0..5).for_each(|_| write_alone(&mut world, 1, "in vain"));
        world.try_commit("acknowledged", SOON);
        let primary = world.leader().expect("one that committed it");
        world.crash(primary);
        world.heal();
        world.try_commit("after", SOON);
        world.restart(primary);
        world.run_for(SOON);
        world
    }
}

story! {
    /// Seed 37272 of the weather: a backup takes over a history that is shorter than its own log, and misses what comes
    /// after it. What it had beyond must not pass for that.
    what_is_beyond_a_history_is_cut_off, [KeepsRest], |plant| {
        let mut world = led(3, plant);
        write_alone(&mut world, 1, "in vain");
        world.crash(1);
        world.run_for(SOON);
        world.transfer(2, Some(3));
        world.run_for(Duration::from_secs(1));
        assert_eq!(world.leader(), Some(3), "so that node 1 is next in turn");
        world.restart(1);
        world.run_for(Duration::from_millis(500));
        world.isolate(1);
        world.try_commit("acknowledged", Duration::from_millis(500));
        world.crash(3);
        world.heal();
        world.try_commit("after", SOON);
        world.restart(3);
        world.run_for(SOON);
        world
    }
}

story! {
    /// A primary whose disk is slow crashes in the view that it began. It must not be able to begin it again.
    a_view_begins_once, [LeadsEarly], |plant| {
        let mut world = led(3, plant);
        world.crash(1);
        world.machine(2).disk_is_fast = false;
        time_out(&mut world, 3);
        let mut joined = Vec::new();
        while let Some(next) = world.bag.pop_front() {
            if matches!(next.message, Message::DoViewChange { .. }) && next.from.0 == 3 {
                joined.push(next.clone());
            }
            world.deliver(next);
        }
        world.propose(2, "first");
        world.deliver_all();
        world.crash(2);
        world.machine(2).disk_is_fast = true;
        world.restart(2);
        joined.into_iter().for_each(|it| world.deliver(it)); // late copies
        world.deliver_all();
        world.propose(2, "second");
        world.run_for(SOON);
        world.restart(1);
        world.try_commit("after", SOON);
        world.run_for(SOON);
        world
    }
}

story! {
    /// Whoever helps to begin a view must remember it, or it goes on helping the primary before it.
    a_view_is_joined_durably, [JoinsEarly], |plant| {
        let mut world = led(3, plant);
        world.isolate(1);
        time_out(&mut world, 3);
        world.bag.clear();
        time_out(&mut world, 3); // now it asks for a view of its own
        world.machine(2).disk_is_fast = false;
        world.deliver_all();
        world.crash(2);
        world.machine(2).disk_is_fast = true;
        world.restart(2);
        world.heal();
        world.isolate(3);
        // No time-out has told it yet that it was cut off; the read makes it ask who node 2 is now.
        world.read_with(1, ReadLevel::ReadIndex);
        acknowledge(&mut world);
        world.heal();
        world.isolate(1);
        world.propose(3, "instead");
        world.deliver_all();
        world.run_for(SOON);
        world.try_commit("after", SOON);
        world.heal();
        world.run_for(SOON);
        world
    }
}

story! {
    /// Whoever agreed to a view hears the primary again, and promises it to wait. The view begins all the same, but not with
    /// its help: the primary answers reads without asking anybody.
    a_promise_outlives_an_agreement, [BreaksPromise], |plant| {
        let mut world = led(3, |config| {
            config.lease_drift_ppm = Some(1_000);
            plant(config);
        });
        world.run_for(Duration::from_secs(5));
        world.cut(1, 3);
        time_out(&mut world, 3);
        let is_agreed = |message: &Message| matches!(message, Message::StartViewChange { agreed: true, .. });
        let agreed = deliver_but(&mut world, is_agreed);
        assert_eq!(agreed.len(), 1, "node 2 has not heard node 1 for long enough");
        world.read_with(1, ReadLevel::ReadIndex); // asks node 2, which promises
        world.deliver_all();
        world.isolate(1);
        agreed.into_iter().for_each(|it| world.deliver(it));
        world.deliver_all();
        world.propose(2, "new");
        world.deliver_all();
        let token = world.read_with(1, ReadLevel::Lease);
        assert!(world.answer(1, token).is_some(), "the lease lasts");
        world.run_for(SOON);
        world
    }
}
