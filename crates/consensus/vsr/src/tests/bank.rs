//! Regression tests for the known bugs of Viewstamped Replication (VSR) that a test can plant. They are described in
//! `planted.rs`.
//!
//! `regression_test!` runs a scenario with correct replicas, which must survive it, and then with each listed bug injected through `plant`,
//! which must be detected. `Bug => Name` names the invariant that the bug must break. Most scenarios need no final assertion, because the
//! cluster's `checker` records any violation of safety. Most also commit the command "after", which would take the place of a lost entry.
//!
//! A *view* is like a Raft term, its *primary* is the leader, and the others are *backups*. Primaries rotate in id order. `StartViewChange`
//! is like a pre-vote, and `DoViewChange` enters the new view and reports the sender's log. A view's *initial log* is the log with which
//! its primary starts it. `log_view` is the VSR paper's "last normal view": the latest view whose whole initial log a replica has adopted.
//!
//! The tests run on the in-memory cluster of `consensus::conformance`, with the additions in `helpers.rs`. Nodes are numbered from 1, and a
//! cluster method's first number is usually the node that it acts on. Messages wait in `in_flight` until a test delivers them, and
//! `run_for` lets time pass while it fires timers and delivers messages.
//!
//! `in_first_view` returns a cluster whose primary is node 1, and in which all have committed the command "before". `append_unreplicated`
//! proposes a command and drops all messages. `time_out` makes a node's election timeout expire. `try_commit` proposes a command, and runs
//! the cluster until it is applied or the time limit has passed. `deliver_except` removes and returns the matching messages, and delivers
//! the rest. `has` says whether a node has applied a command. A request returns a token, by which `answer` finds its result. While a node's
//! `auto_sync` is off, its writes are not durable until `sync`, and a crash loses them.

use std::time::Duration;

use consensus::ReadLevel;
use consensus::conformance::Cluster;
use consensus::regression_test;

use super::helpers::{Plant, append_unreplicated, in_first_view, start_own_view, time_out};
use crate::{Message, Vsr};

/// Long enough for any view change.
const SETTLE_TIME: Duration = Duration::from_secs(20);

/// Node 1 and `other` hold a committed entry, and only node 1 knows that it is committed. The third node is isolated.
fn committed_by_two(plant: Plant<'_>, other: u64) -> Cluster<Vsr> {
    let mut cluster = in_first_view(3, plant);
    cluster.isolate(5 - other); // `other` is 2 or 3
    commit_unannounced(&mut cluster);
    cluster
}

/// Lets node 1 commit "acknowledged", and loses the messages that would tell the backups.
fn commit_unannounced(cluster: &mut Cluster<Vsr>) {
    cluster.propose(1, "acknowledged");
    while !cluster.has(1, "acknowledged")
        && let Some(next) = cluster.in_flight.pop_front()
    {
        cluster.deliver(next);
    }
    cluster.in_flight.clear();
    assert!(cluster.has(1, "acknowledged"));
}

regression_test! {
    /// The counterexample from Jack Vanlightly's TLA+ model, `VSR.tla`: a new primary requests a state transfer, gets no reply, and joins
    /// the next view change. It must still hold the entry that it had acknowledged.
    a_state_transfer_truncates_nothing_in_advance, [crate::Planted::TruncatesBeforeFetching], |plant| {
        let mut cluster = committed_by_two(plant, 2);
        append_unreplicated(&mut cluster, 1, "more");
        cluster.crash(1);
        cluster.restart(1);
        // Node 2 starts the next view, and asks node 1 for the longer log. The reply, `NewState`, is lost.
        time_out(&mut cluster, 2);
        let lost = cluster.deliver_except(|it| matches!(it.message, Message::NewState { .. }));
        assert!(!lost.is_empty(), "node 2 asks for `more`");
        cluster.crash(1);
        cluster.heal();
        cluster.try_commit("after", SETTLE_TIME);
        cluster.restart(1);
        cluster.run_for(SETTLE_TIME);
        cluster
    }
}

regression_test! {
    /// An isolated primary has appended more entries than the replicas that continued without it. Then all replicas restart. The shorter
    /// log from the later view holds a committed entry, and must win the view change.
    the_later_view_wins_over_the_longer_log,
    [crate::Planted::ForgetsLogView, crate::Planted::ComparesLength => LeaderCompleteness],
    |plant| {
        let mut cluster = in_first_view(3, plant);
        cluster.isolate(1);
        (0..5).for_each(|_| append_unreplicated(&mut cluster, 1, "uncommitted"));
        cluster.try_commit("acknowledged", SETTLE_TIME);
        (1..=3).for_each(|id| cluster.crash(id));
        cluster.heal();
        (1..=2).for_each(|id| cluster.restart(id));
        start_own_view(&mut cluster, 1);
        cluster.try_commit("after", SETTLE_TIME);
        cluster.restart(3);
        cluster.run_for(SETTLE_TIME);
        cluster
    }
}

regression_test! {
    /// The next primary lacks a committed entry, and must fetch it before it leads.
    a_new_primary_fetches_the_best_log,
    [crate::Planted::StartsViewWithOwnLog => LeaderCompleteness, crate::Planted::ComparesView => LeaderCompleteness],
    |plant| {
        let mut cluster = committed_by_two(plant, 3);
        cluster.crash(1);
        cluster.heal();
        cluster.try_commit("after", SETTLE_TIME);
        cluster.restart(1);
        cluster.run_for(SETTLE_TIME);
        cluster
    }
}

regression_test! {
    /// Nodes 2 and 3 commit an entry while the isolated node 1 grows a longer log. Then their primary crashes. Only the backup's `log_view`
    /// makes its shorter log win the next view change.
    a_backup_sets_log_view_before_it_acknowledges, [crate::Planted::AcksWithStaleLogView], |plant| {
        let mut cluster = in_first_view(3, plant);
        cluster.isolate(1);
        (0..5).for_each(|_| append_unreplicated(&mut cluster, 1, "uncommitted"));
        cluster.try_commit("acknowledged", SETTLE_TIME);
        let primary = cluster.leader().expect("the new primary");
        cluster.crash(primary);
        cluster.heal();
        start_own_view(&mut cluster, 1);
        cluster.try_commit("after", SETTLE_TIME);
        cluster.restart(primary);
        cluster.run_for(SETTLE_TIME);
        cluster
    }
}

regression_test! {
    /// A backup adopts an initial log that is shorter than its own, and misses the view's next entry. Its leftover entry must not be
    /// mistaken for the missed one in the next view change.
    a_backup_truncates_beyond_the_initial_log, [crate::Planted::KeepsStaleSuffix => LogMatchesLogView], |plant| {
        let mut cluster = in_first_view(3, plant);
        append_unreplicated(&mut cluster, 1, "uncommitted");
        cluster.crash(1);
        cluster.run_for(SETTLE_TIME);
        cluster.transfer(2, Some(3));
        cluster.run_for(Duration::from_secs(1));
        assert_eq!(cluster.leader(), Some(3), "node 3 must lead, so that node 1 is the next primary");
        cluster.restart(1);
        cluster.run_for(Duration::from_millis(500));
        cluster.isolate(1);
        cluster.try_commit("acknowledged", Duration::from_millis(500));
        cluster.crash(3);
        cluster.heal();
        cluster.try_commit("after", SETTLE_TIME);
        cluster.restart(3);
        cluster.run_for(SETTLE_TIME);
        cluster
    }
}

regression_test! {
    /// A primary with a slow disk crashes while it starts its view. After the restart, it must not start that view with other entries.
    a_view_starts_only_once, [crate::Planted::LeadsEarly => DurableBeforeReply], |plant| {
        let mut cluster = in_first_view(3, plant);
        cluster.crash(1);
        cluster.node(2).auto_sync = false;
        time_out(&mut cluster, 3);
        // Keep copies of node 3's `DoViewChange`, to offer node 2 the same view again after its restart.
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
        joined.into_iter().for_each(|it| cluster.deliver(it)); // late duplicates
        cluster.deliver_all();
        cluster.propose(2, "second");
        cluster.run_for(SETTLE_TIME);
        cluster.restart(1);
        cluster.try_commit("after", SETTLE_TIME);
        cluster.run_for(SETTLE_TIME);
        cluster
    }
}

regression_test! {
    /// Node 2 crashes while it joins a view. If it had sent DoViewChange and then forgot the view, it could help both primaries to commit.
    a_view_is_joined_durably, [crate::Planted::JoinsEarly], |plant| {
        let mut cluster = in_first_view(3, plant);
        cluster.isolate(1);
        time_out(&mut cluster, 3);
        cluster.in_flight.clear();
        time_out(&mut cluster, 3); // the second attempt requests a view that node 3 leads
        cluster.node(2).auto_sync = false;
        cluster.deliver_all();
        cluster.crash(2);
        cluster.node(2).auto_sync = true;
        cluster.restart(2);
        cluster.heal();
        cluster.isolate(3);
        // Node 1 has not noticed its isolation yet. The read sends a heartbeat, whose reply tells node 1 that node 2 has restarted.
        cluster.read_with(1, ReadLevel::ReadIndex);
        commit_unannounced(&mut cluster);
        cluster.heal();
        cluster.isolate(1);
        cluster.propose(3, "instead");
        cluster.deliver_all();
        cluster.run_for(SETTLE_TIME);
        cluster.try_commit("after", SETTLE_TIME);
        cluster.heal();
        cluster.run_for(SETTLE_TIME);
        cluster
    }
}

regression_test! {
    /// Node 2 agrees to a view change, but then hears the primary again and grants it a lease. The primary serves reads locally, so node 2
    /// must not join the new view until the lease expires.
    a_lease_delays_do_view_change, [crate::Planted::JoinsViewDuringLease => LeaseExcludesElection], |plant| {
        let mut cluster = in_first_view(3, |config| {
            config.lease_drift_ppm = Some(1_000);
            plant(config);
        });
        cluster.run_for(Duration::from_secs(5));
        cluster.cut(1, 3);
        time_out(&mut cluster, 3);
        let is_agreed = |message: &Message| matches!(message, Message::StartViewChange { agreed: true, .. });
        let agreed = cluster.deliver_except(|it| is_agreed(&it.message));
        assert_eq!(agreed.len(), 1, "node 2 agrees, because it has not heard from node 1 recently");
        cluster.read_with(1, ReadLevel::ReadIndex); // the read's heartbeat makes node 2 grant a lease
        cluster.deliver_all();
        cluster.isolate(1);
        agreed.into_iter().for_each(|it| cluster.deliver(it));
        cluster.deliver_all();
        cluster.propose(2, "new");
        cluster.deliver_all();
        let token = cluster.read_with(1, ReadLevel::Lease);
        assert!(cluster.answer(1, token).is_some(), "node 1's lease is still valid");
        cluster.run_for(SETTLE_TIME);
        cluster
    }
}
