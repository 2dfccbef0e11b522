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
            tell(&|_| {}).assert_safe();
            #[cfg(feature = "planted")]
            for bug in [$(crate::Planted::$bug),+] {
                let cluster = tell(&|config| config.planted = Some(bug.id()));
                assert!(!cluster.is_safe(), "{bug:?} went unnoticed");
            }
        }
    };
}

/// Accuses a group that cannot get anything done.
fn judge_progress(cluster: &mut Stage) {
    if !cluster.try_commit("after", Duration::from_secs(20)) {
        let state = cluster.describe();
        cluster.checker.report(format!("nothing moves\n{state}"));
    }
}

fn is_append(envelope: &Envelope<MultiPaxos>) -> bool {
    matches!(envelope.message, Message::Common(Common::Append { .. }))
}

story! {
    /// Node 3 missed what the others have executed, and leads next.
    what_is_executed_stays_what_it_is, PromiseOmitsChosen, |plant| {
        let mut cluster = stage(3, plant);
        elect(&mut cluster, 1);
        cluster.isolate(3);
        cluster.propose(1, "a");
        cluster.propose(1, "b");
        cluster.deliver_all();
        cluster.crash(1);
        cluster.heal();
        elect(&mut cluster, 3);
        cluster.propose(3, "c");
        cluster.deliver_all();
        cluster
    }
}

story! {
    /// The first of two values is lost with its leader; the second one has been accepted.
    a_gap_stops_nobody, LeavesGaps, |plant| {
        let mut cluster = stage(3, plant);
        let one = ballot(1, 1);
        give(&mut cluster, 2, one, &[None, None, None, Some((one, "second"))]);
        cluster.crash(1);
        elect(&mut cluster, 3);
        let read = cluster.read_with(3, consensus::ReadLevel::ReadIndex);
        cluster.run_for(Duration::from_millis(500));
        if cluster.answer(3, read).is_none() {
            cluster.checker.report("the leader never gets going".to_owned());
        }
        cluster
    }
}

story! {
    /// Only node 1 is connected to everybody, and it has missed what the others executed.
    whoever_is_connected_leads_although_it_lags, IgnoresWhoLags, |plant| {
        let mut cluster = stage(5, plant);
        elect(&mut cluster, 5);
        cluster.isolate(1);
        (0..5).for_each(|number| cluster.commit(&format!("{number}")));
        cluster.heal();
        for (a, b) in [(2, 3), (2, 4), (2, 5), (3, 4), (3, 5), (4, 5)] {
            cluster.cut(a, b);
        }
        cluster.crash(5);
        judge_progress(&mut cluster);
        cluster
    }
}

story! {
    /// Nodes 1 and 2 are two of five. Node 1 has everybody's support; then only node 2 hears what it asks for.
    a_promise_counts_once, CountsPromisesTwice, |plant| {
        let mut cluster = stage(5, plant);
        elect(&mut cluster, 3);
        cluster.now = cluster.now + Duration::from_secs(3);
        cluster.timer(1);
        while cluster.role(1) == Role::PreCandidate && let Some(next) = cluster.in_flight.pop_front() {
            cluster.deliver(next);
        }
        let prepare = take(&mut cluster, |it| matches!(it.message, Message::Prepare { .. }) && it.to.0 == 2);
        cluster.in_flight.clear();
        // Node 3 goes on with the two others.
        cluster.propose(3, "a");
        deliver_but(&mut cluster, |it| it.to.0 <= 2);
        prepare.into_iter().for_each(|it| cluster.deliver(it));
        let promises = take(&mut cluster, |it| matches!(it.message, Message::Promise { .. }));
        assert_eq!(promises.len(), 1);
        for _ in 0..3 {
            promises.iter().for_each(|it| cluster.deliver(it.clone()));
        }
        cluster.propose(1, "b");
        cluster.deliver_all();
        cluster
    }
}

story! {
    /// Node 1 accepted its own "old" in ballot 1; "new" was chosen in ballot 2.
    the_highest_ballot_decides, TakesFirstValue | IgnoresAccepted, |plant| {
        let mut cluster = stage(3, plant);
        elect(&mut cluster, 1);
        cluster.propose(1, "old");
        cluster.in_flight.clear();
        cluster.isolate(1);
        cluster.commit("new");
        let leader = cluster.leader().expect("a leader");
        cluster.crash(leader);
        cluster.heal();
        elect(&mut cluster, 1);
        cluster.propose(1, "c");
        cluster.deliver_all();
        cluster
    }
}

story! {
    /// Two leaders change the configuration, each from {1, 2, 3}, and neither knows of the other. Node 1 has values that nobody
    /// else has below its change; the other change is complete, and {3, 4, 5} decide alone.
    two_changes_from_one_configuration_never_meet, ConfiguresUnsettled, |plant| {
        let mut cluster = learners(plant);
        cluster.propose(1, "x");
        cluster.propose(1, "y");
        cluster.reconfigure(1, &[Change::Remove { node: types::NodeId(3) }]);
        cluster.in_flight.clear();
        cluster.isolate(1);
        elect(&mut cluster, 3);
        let [one, two, four, five] = [1, 2, 4, 5].map(types::NodeId);
        let changes = [Change::Promote { node: four }, Change::Promote { node: five }, Change::Remove { node: one }, Change::Remove { node: two }];
        cluster.run_for(Duration::from_millis(500));
        cluster.reconfigure(3, &changes);
        // Node 2 hears of the joint configuration, and of nothing after it.
        while cluster.voters(3) != [3, 4, 5] || cluster.status(3).membership.is_joint() {
            let Some(next) = cluster.in_flight.pop_front() else { break };
            cluster.deliver(next);
        }
        assert_eq!(cluster.voters(3), [3, 4, 5]);
        cluster.cut(2, 3);
        deliver_but(&mut cluster, |it| it.to == two);
        cluster.heal();
        (3..=5).for_each(|id| cluster.isolate(id));
        elect(&mut cluster, 1);
        cluster.propose(1, "z");
        cluster.deliver_all();
        cluster
    }
}

story! {
    /// The new voters lack a value below the configuration that they decide in, and the old ones are gone.
    new_voters_know_what_was_chosen_before_them, AcceptsConfigurationsAhead, |plant| {
        let mut cluster = learners(plant);
        let slot = cluster.status(1).last.0 + 1;
        cluster.propose(1, "x");
        let changes = [4, 5].map(|node| Change::Promote { node: types::NodeId(node) });
        let gone = [2, 3].map(|node| Change::Remove { node: types::NodeId(node) });
        deliver_but(&mut cluster, |it| accepts(it, 4, slot) || accepts(it, 5, slot));
        cluster.reconfigure(1, &[changes, gone].concat());
        for _ in 0..20 {
            deliver_without(&mut cluster, slot);
            cluster.now = cluster.now + Duration::from_millis(100);
            cluster.timer(1);
        }
        (1..=3).for_each(|id| cluster.crash(id));
        cluster.try_commit("z", Duration::from_secs(20));
        cluster
    }
}

/// Delivers everything, but nodes 4 and 5 never get what stands at `slot`.
fn deliver_without(cluster: &mut Stage, slot: u64) {
    while let Some(mut next) = cluster.in_flight.pop_front() {
        let is_cut = accepts(&next, 4, slot) || accepts(&next, 5, slot);
        if let Message::Common(Common::Append { prev, entries, .. }) = &mut next.message
            && is_cut
        {
            entries.drain(..(slot - prev.0) as usize);
            *prev = types::Slot(slot);
        }
        cluster.deliver(next);
    }
}

/// Node 1 leads {1, 2, 3}; 4 and 5 are learners that have everything.
fn learners(plant: &dyn Fn(&mut Config)) -> Stage {
    let mut cluster = Stage::with_spares(3, 2, plant);
    elect(&mut cluster, 1);
    let learner = |node| Change::AddLearner { node: types::NodeId(node), context: bytes::Bytes::new() };
    cluster.change(&[learner(4), learner(5)]);
    cluster.await_agreement();
    assert_eq!(cluster.leader(), Some(1));
    cluster
}

story! {
    /// "a" is chosen by nodes 1 and 2. Node 2 cannot read it any more, and node 3 never heard of it.
    an_unreadable_value_is_not_none, DamageIsBlank, |plant| {
        let mut cluster = stage(3, plant);
        elect(&mut cluster, 1);
        cluster.isolate(3);
        cluster.propose(1, "a");
        cluster.deliver_all();
        cluster.crash(1);
        cluster.crash(2);
        let last = cluster.node(2).disk.last().0;
        cluster.node(2).disk.damage(last);
        cluster.heal();
        cluster.restart(2);
        elect(&mut cluster, 3);
        cluster.propose(3, "b");
        cluster.deliver_all();
        cluster
    }
}

story! {
    /// A promise that can be forgotten is none.
    a_promise_waits_for_the_disk, PromisesEarly, |plant| {
        let mut cluster = stage(3, plant);
        cluster.node(2).auto_sync = false;
        elect(&mut cluster, 1);
        cluster
    }
}

story! {
    /// A ballot that can be forgotten can be used twice.
    a_ballot_waits_for_the_disk, PreparesEarly, |plant| {
        let mut cluster = stage(3, plant);
        cluster.node(1).auto_sync = false;
        elect(&mut cluster, 1);
        cluster
    }
}

story! {
    /// The candidate is an acceptor like the others.
    an_own_promise_waits_for_the_disk, CountsOwnPromiseEarly, |plant| {
        let mut cluster = stage(1, plant);
        cluster.node(1).auto_sync = false;
        elect_silently(&mut cluster, 1);
        judge_leaders(&mut cluster);
        cluster
    }
}

story! {
    /// What lies beyond a gap counts for the leader as much as anything else.
    a_value_beyond_a_gap_waits_for_the_disk, AcceptsAheadEarly, |plant| {
        let mut cluster = stage(3, plant);
        elect(&mut cluster, 1);
        cluster.node(2).auto_sync = false;
        cluster.propose(1, "a");
        cluster.in_flight.clear();
        cluster.propose(1, "b");
        let appends = take(&mut cluster, is_append);
        appends.into_iter().for_each(|it| cluster.deliver(it));
        cluster
    }
}
