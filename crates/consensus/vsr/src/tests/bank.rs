//! The bug bank: for each bug one story that healthy replicas survive, and that shows the bug where it is planted.

use std::time::Duration;

use consensus::ReadLevel;
use consensus::conformance::Cluster;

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
            let tell: fn(Plant<'_>) -> Cluster<Vsr> = $tell;
            tell(&|_| {}).assert_safe();
            #[cfg(feature = "planted")]
            for bug in [$(crate::Planted::$bug),+] {
                let cluster = tell(&|config| config.planted = Some(bug.id()));
                assert!(!cluster.is_safe(), "{bug:?} went unnoticed");
            }
        }
    };
}

/// Node 1 and another one have something that is committed, and only node 1 knows that it is.
fn committed_by_two(plant: Plant<'_>, other: u64) -> Cluster<Vsr> {
    let mut cluster = led(3, plant);
    cluster.isolate(5 - other);
    acknowledge(&mut cluster);
    cluster
}

/// Node 1 commits something, and nobody hears that it is committed.
fn acknowledge(cluster: &mut Cluster<Vsr>) {
    cluster.propose(1, "acknowledged");
    while !cluster.has(1, "acknowledged")
        && let Some(next) = cluster.in_flight.pop_front()
    {
        cluster.deliver(next);
    }
    cluster.in_flight.clear();
    assert!(cluster.has(1, "acknowledged"));
}

story! {
    /// Vanlightly's `VSR.tla`: a replica asks for state, gets no answer, and takes part in the next change of view. What
    /// it had acknowledged must still be there.
    whoever_asks_for_state_keeps_its_own, [CutsBeforeAsking], |plant| {
        let mut cluster = committed_by_two(plant, 2);
        write_alone(&mut cluster, 1, "more");
        cluster.crash(1);
        cluster.restart(1);
        time_out(&mut cluster, 2);
        let lost = deliver_but(&mut cluster, |message| matches!(message, Message::NewState { .. }));
        assert!(!lost.is_empty(), "node 2 asks for `more`");
        cluster.crash(1);
        cluster.heal();
        cluster.try_commit("after", SOON);
        cluster.restart(1);
        cluster.run_for(SOON);
        cluster
    }
}

story! {
    /// A primary that was cut off has written more than those who went on without it, and all lose their power.
    the_later_view_wins_over_the_longer_log, [ForgetsLogView, ComparesLength], |plant| {
        let mut cluster = led(3, plant);
        cluster.isolate(1);
        (0..5).for_each(|_| write_alone(&mut cluster, 1, "in vain"));
        cluster.try_commit("acknowledged", SOON);
        (1..=3).for_each(|id| cluster.crash(id));
        cluster.heal();
        (1..=2).for_each(|id| cluster.restart(id));
        cluster.try_commit("after", SOON);
        cluster.restart(3);
        cluster.run_for(SOON);
        cluster
    }
}

story! {
    /// The next in turn missed something that the others have: it gets it before it leads.
    a_primary_begins_with_more_than_its_own, [BeginsWithItsOwn, ComparesView], |plant| {
        let mut cluster = committed_by_two(plant, 3);
        cluster.crash(1);
        cluster.heal();
        cluster.try_commit("after", SOON);
        cluster.restart(1);
        cluster.run_for(SOON);
        cluster
    }
}

story! {
    /// Two go on after a long log was cut off with its primary. One of them is lost, and the other one's word must count
    /// for more than the length of that log.
    whoever_acknowledges_a_history_has_taken_it_over, [TakesOverLate], |plant| {
        let mut cluster = led(3, plant);
        cluster.isolate(1);
        (0..5).for_each(|_| write_alone(&mut cluster, 1, "in vain"));
        cluster.try_commit("acknowledged", SOON);
        let primary = cluster.leader().expect("one that committed it");
        cluster.crash(primary);
        cluster.heal();
        cluster.try_commit("after", SOON);
        cluster.restart(primary);
        cluster.run_for(SOON);
        cluster
    }
}

story! {
    /// Seed 37272 of the weather: a backup takes over a history that is shorter than its own log, and misses what comes
    /// after it. What it had beyond must not pass for that.
    what_is_beyond_a_history_is_cut_off, [KeepsRest], |plant| {
        let mut cluster = led(3, plant);
        write_alone(&mut cluster, 1, "in vain");
        cluster.crash(1);
        cluster.run_for(SOON);
        cluster.transfer(2, Some(3));
        cluster.run_for(Duration::from_secs(1));
        assert_eq!(cluster.leader(), Some(3), "so that node 1 is next in turn");
        cluster.restart(1);
        cluster.run_for(Duration::from_millis(500));
        cluster.isolate(1);
        cluster.try_commit("acknowledged", Duration::from_millis(500));
        cluster.crash(3);
        cluster.heal();
        cluster.try_commit("after", SOON);
        cluster.restart(3);
        cluster.run_for(SOON);
        cluster
    }
}

story! {
    /// A primary whose disk is slow crashes in the view that it began. It must not be able to begin it again.
    a_view_begins_once, [LeadsEarly], |plant| {
        let mut cluster = led(3, plant);
        cluster.crash(1);
        cluster.node(2).auto_sync = false;
        time_out(&mut cluster, 3);
        let mut joined = Vec::new();
        while let Some(next) = cluster.in_flight.pop_front() {
            if matches!(next.message, Message::DoViewChange { .. }) && next.from.0 == 3 {
                joined.push(next.clone());
            }
            cluster.deliver(next);
        }
        cluster.propose(2, "first");
        cluster.deliver_all();
        cluster.crash(2);
        cluster.node(2).auto_sync = true;
        cluster.restart(2);
        joined.into_iter().for_each(|it| cluster.deliver(it)); // late copies
        cluster.deliver_all();
        cluster.propose(2, "second");
        cluster.run_for(SOON);
        cluster.restart(1);
        cluster.try_commit("after", SOON);
        cluster.run_for(SOON);
        cluster
    }
}

story! {
    /// Whoever helps to begin a view must remember it, or it goes on helping the primary before it.
    a_view_is_joined_durably, [JoinsEarly], |plant| {
        let mut cluster = led(3, plant);
        cluster.isolate(1);
        time_out(&mut cluster, 3);
        cluster.in_flight.clear();
        time_out(&mut cluster, 3); // now it asks for a view of its own
        cluster.node(2).auto_sync = false;
        cluster.deliver_all();
        cluster.crash(2);
        cluster.node(2).auto_sync = true;
        cluster.restart(2);
        cluster.heal();
        cluster.isolate(3);
        // No time-out has told it yet that it was cut off; the read makes it ask who node 2 is now.
        cluster.read_with(1, ReadLevel::ReadIndex);
        acknowledge(&mut cluster);
        cluster.heal();
        cluster.isolate(1);
        cluster.propose(3, "instead");
        cluster.deliver_all();
        cluster.run_for(SOON);
        cluster.try_commit("after", SOON);
        cluster.heal();
        cluster.run_for(SOON);
        cluster
    }
}

story! {
    /// Whoever agreed to a view hears the primary again, and promises it to wait. The view begins all the same, but not with
    /// its help: the primary answers reads without asking anybody.
    a_promise_outlives_an_agreement, [BreaksPromise], |plant| {
        let mut cluster = led(3, |config| {
            config.lease_drift_ppm = Some(1_000);
            plant(config);
        });
        cluster.run_for(Duration::from_secs(5));
        cluster.cut(1, 3);
        time_out(&mut cluster, 3);
        let is_agreed = |message: &Message| matches!(message, Message::StartViewChange { agreed: true, .. });
        let agreed = deliver_but(&mut cluster, is_agreed);
        assert_eq!(agreed.len(), 1, "node 2 has not heard node 1 for long enough");
        cluster.read_with(1, ReadLevel::ReadIndex); // asks node 2, which promises
        cluster.deliver_all();
        cluster.isolate(1);
        agreed.into_iter().for_each(|it| cluster.deliver(it));
        cluster.deliver_all();
        cluster.propose(2, "new");
        cluster.deliver_all();
        let token = cluster.read_with(1, ReadLevel::Lease);
        assert!(cluster.answer(1, token).is_some(), "the lease lasts");
        cluster.run_for(SOON);
        cluster
    }
}
