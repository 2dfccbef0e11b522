//! The bug bank: for each bug one story that healthy replicas survive, and that shows the bug where it is planted.

use std::time::Duration;

use consensus::conformance::Envelope;
use consensus::{Change, Config, Role};
use leader_log::Common;

use super::stage::{
    Stage, accepts, ballot, deliver_but, elect, elect_silently, give, judge_leaders, stage, take,
};
use crate::{Message, MultiPaxos};

/// Tells a story to healthy replicas, and to ones with the bug if bugs can be planted.
macro_rules! story {
    ($(#[$doc:meta])* $name:ident, $($bug:ident)|+, $tell:expr) => {
        $(#[$doc])*
        #[test]
        fn $name() {
            let tell: fn(&dyn Fn(&mut Config)) -> Stage = $tell;
            tell(&|_| {}).assert_sound();
            #[cfg(feature = "planted")]
            for bug in [$(crate::Planted::$bug),+] {
                let world = tell(&|config| config.planted = Some(bug.id()));
                assert!(!world.is_sound(), "{bug:?} went unnoticed");
            }
        }
    };
}

/// Accuses a group that cannot get anything done.
fn judge_progress(world: &mut Stage) {
    if !world.try_commit("after", Duration::from_secs(20)) {
        let portrait = world.portrait();
        world.judge.accuse(format!("nothing moves\n{portrait}"));
    }
}

fn is_append(envelope: &Envelope<MultiPaxos>) -> bool {
    matches!(envelope.message, Message::Common(Common::Append { .. }))
}

story! {
    /// Node 3 missed what the others have executed, and leads next.
    what_is_executed_stays_what_it_is, PromiseOmitsChosen, |plant| {
        let mut world = stage(3, plant);
        elect(&mut world, 1);
        world.isolate(3);
        world.propose(1, "a");
        world.propose(1, "b");
        world.deliver_all();
        world.crash(1);
        world.heal();
        elect(&mut world, 3);
        world.propose(3, "c");
        world.deliver_all();
        world
    }
}

story! {
    /// The first of two values is lost with its leader; the second one has been accepted.
    a_gap_stops_nobody, LeavesGaps, |plant| {
        let mut world = stage(3, plant);
        let one = ballot(1, 1);
        give(&mut world, 2, one, &[None, None, None, Some((one, "second"))]);
        world.crash(1);
        elect(&mut world, 3);
        let read = world.read_with(3, consensus::ReadLevel::ReadIndex);
        world.run_for(Duration::from_millis(500));
        if world.answer(3, read).is_none() {
            world.judge.accuse("the leader never gets going".to_owned());
        }
        world
    }
}

story! {
    /// Only node 1 is connected to everybody, and it has missed what the others executed.
    whoever_is_connected_leads_although_it_lags, IgnoresWhoLags, |plant| {
        let mut world = stage(5, plant);
        elect(&mut world, 5);
        world.isolate(1);
        (0..5).for_each(|number| world.commit(&format!("{number}")));
        world.heal();
        for (a, b) in [(2, 3), (2, 4), (2, 5), (3, 4), (3, 5), (4, 5)] {
            world.cut(a, b);
        }
        world.crash(5);
        judge_progress(&mut world);
        world
    }
}

story! {
    /// Nodes 1 and 2 are two of five. Node 1 has everybody's support; then only node 2 hears what it asks for.
    a_promise_counts_once, CountsPromisesTwice, |plant| {
        let mut world = stage(5, plant);
        elect(&mut world, 3);
        world.now = world.now + Duration::from_secs(3);
        world.timer(1);
        while world.role(1) == Role::PreCandidate && let Some(next) = world.bag.pop_front() {
            world.deliver(next);
        }
        let prepare = take(&mut world, |it| matches!(it.message, Message::Prepare { .. }) && it.to.0 == 2);
        world.bag.clear();
        // Node 3 goes on with the two others.
        world.propose(3, "a");
        deliver_but(&mut world, |it| it.to.0 <= 2);
        prepare.into_iter().for_each(|it| world.deliver(it));
        let promises = take(&mut world, |it| matches!(it.message, Message::Promise { .. }));
        assert_eq!(promises.len(), 1);
        for _ in 0..3 {
            promises.iter().for_each(|it| world.deliver(it.clone()));
        }
        world.propose(1, "b");
        world.deliver_all();
        world
    }
}

story! {
    /// Node 1 accepted its own "old" in ballot 1; "new" was chosen in ballot 2.
    the_highest_ballot_decides, TakesFirstValue | IgnoresAccepted, |plant| {
        let mut world = stage(3, plant);
        elect(&mut world, 1);
        world.propose(1, "old");
        world.bag.clear();
        world.isolate(1);
        world.commit("new");
        let leader = world.leader().expect("a leader");
        world.crash(leader);
        world.heal();
        elect(&mut world, 1);
        world.propose(1, "c");
        world.deliver_all();
        world
    }
}

story! {
    /// Two leaders change the configuration, each from {1, 2, 3}, and neither knows of the other. Node 1 has values that nobody
    /// else has below its change; the other change is complete, and {3, 4, 5} decide alone.
    two_changes_from_one_configuration_never_meet, ConfiguresUnsettled, |plant| {
        let mut world = learners(plant);
        world.propose(1, "x");
        world.propose(1, "y");
        world.reconfigure(1, &[Change::Remove { node: types::NodeId(3) }]);
        world.bag.clear();
        world.isolate(1);
        elect(&mut world, 3);
        let [one, two, four, five] = [1, 2, 4, 5].map(types::NodeId);
        let changes = [Change::Promote { node: four }, Change::Promote { node: five }, Change::Remove { node: one }, Change::Remove { node: two }];
        world.run_for(Duration::from_millis(500));
        world.reconfigure(3, &changes);
        // Node 2 hears of the joint configuration, and of nothing after it.
        while world.voters(3) != [3, 4, 5] || world.status(3).membership.is_joint() {
            let Some(next) = world.bag.pop_front() else { break };
            world.deliver(next);
        }
        assert_eq!(world.voters(3), [3, 4, 5]);
        world.cut(2, 3);
        deliver_but(&mut world, |it| it.to == two);
        world.heal();
        (3..=5).for_each(|id| world.isolate(id));
        elect(&mut world, 1);
        world.propose(1, "z");
        world.deliver_all();
        world
    }
}

story! {
    /// The new voters lack a value below the configuration that they decide in, and the old ones are gone.
    new_voters_know_what_was_chosen_before_them, AcceptsConfigurationsAhead, |plant| {
        let mut world = learners(plant);
        let slot = world.status(1).last.0 + 1;
        world.propose(1, "x");
        let changes = [4, 5].map(|node| Change::Promote { node: types::NodeId(node) });
        let gone = [2, 3].map(|node| Change::Remove { node: types::NodeId(node) });
        deliver_but(&mut world, |it| accepts(it, 4, slot) || accepts(it, 5, slot));
        world.reconfigure(1, &[changes, gone].concat());
        for _ in 0..20 {
            deliver_without(&mut world, slot);
            world.now = world.now + Duration::from_millis(100);
            world.timer(1);
        }
        (1..=3).for_each(|id| world.crash(id));
        world.try_commit("z", Duration::from_secs(20));
        world
    }
}

/// Delivers everything, but nodes 4 and 5 never get what stands at `slot`.
fn deliver_without(world: &mut Stage, slot: u64) {
    while let Some(mut next) = world.bag.pop_front() {
        let is_cut = accepts(&next, 4, slot) || accepts(&next, 5, slot);
        if let Message::Common(Common::Append { prev, entries, .. }) = &mut next.message
            && is_cut
        {
            entries.drain(..(slot - prev.0) as usize);
            *prev = types::Slot(slot);
        }
        world.deliver(next);
    }
}

/// Node 1 leads {1, 2, 3}; 4 and 5 are learners that have everything.
fn learners(plant: &dyn Fn(&mut Config)) -> Stage {
    let mut world = Stage::with_spares(3, 2, plant);
    elect(&mut world, 1);
    let learner = |node| Change::AddLearner { node: types::NodeId(node), context: bytes::Bytes::new() };
    world.change(&[learner(4), learner(5)]);
    world.await_agreement();
    assert_eq!(world.leader(), Some(1));
    world
}

story! {
    /// "a" is chosen by nodes 1 and 2. Node 2 cannot read it any more, and node 3 never heard of it.
    an_unreadable_value_is_not_none, DamageIsBlank, |plant| {
        let mut world = stage(3, plant);
        elect(&mut world, 1);
        world.isolate(3);
        world.propose(1, "a");
        world.deliver_all();
        world.crash(1);
        world.crash(2);
        let last = world.machine(2).disk.last().0;
        world.machine(2).disk.damage(last);
        world.heal();
        world.restart(2);
        elect(&mut world, 3);
        world.propose(3, "b");
        world.deliver_all();
        world
    }
}

story! {
    /// A promise that can be forgotten is none.
    a_promise_waits_for_the_disk, PromisesEarly, |plant| {
        let mut world = stage(3, plant);
        world.machine(2).disk_is_fast = false;
        elect(&mut world, 1);
        world
    }
}

story! {
    /// A ballot that can be forgotten can be used twice.
    a_ballot_waits_for_the_disk, PreparesEarly, |plant| {
        let mut world = stage(3, plant);
        world.machine(1).disk_is_fast = false;
        elect(&mut world, 1);
        world
    }
}

story! {
    /// The candidate is an acceptor like the others.
    an_own_promise_waits_for_the_disk, CountsOwnPromiseEarly, |plant| {
        let mut world = stage(1, plant);
        world.machine(1).disk_is_fast = false;
        elect_silently(&mut world, 1);
        judge_leaders(&mut world);
        world
    }
}

story! {
    /// What lies beyond a gap counts for the leader as much as anything else.
    a_value_beyond_a_gap_waits_for_the_disk, AcceptsAheadEarly, |plant| {
        let mut world = stage(3, plant);
        elect(&mut world, 1);
        world.machine(2).disk_is_fast = false;
        world.propose(1, "a");
        world.bag.clear();
        world.propose(1, "b");
        let appends = take(&mut world, is_append);
        appends.into_iter().for_each(|it| world.deliver(it));
        world
    }
}
