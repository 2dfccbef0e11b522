//! Tests of log compaction, and of sending a checkpoint to a follower that needs compacted entries.
//!
//! A *checkpoint* is a durable snapshot of the state machine. A follower stores (*stages*) the chunks of a checkpoint, and then installs
//! it. A *slot* is a log index. With `defers_events`, a node's state machine work, such as reading, staging and installing chunks, waits
//! for `handle_deferred`.
//!
//! The tests run on the in-memory cluster of `consensus::conformance`, with the additions in `fixture.rs`. Nodes are numbered from 1, and a
//! cluster method's first number is usually the node that it acts on. Messages wait in `in_flight` until a test delivers them, and
//! `run_for` lets time pass while it fires timers and delivers messages.
//!
//! `elect` runs an election for the given node and delivers all messages. `time_out` jumps to a node's next deadline and fires its timer.
//! `deliver_until` stops before the first matching message. `assert_safe` fails if the cluster's checker has seen a broken invariant.

use leader_log::Common;
use std::time::Duration;
use types::Epoch;

use consensus::{Consensus, Event, Input, Protocol, Request, StoreOp};
use types::Slot;

use super::fixture::Cluster;
use super::fixture::n;
use crate::Message;

/// Three nodes that take a checkpoint every 10 entries. Node 3 is cut off while the others commit `count` commands and compact.
fn lagging(count: u64) -> Cluster {
    let mut cluster = Cluster::with(3, |config| {
        config.checkpoint_entries = 10;
        config.retained_entries = 4;
    });
    cluster.elect(1);
    cluster.isolate(3);
    propose_many(&mut cluster, count);
    cluster
}

/// Commits `count` commands at node 1, each in an entry of its own.
fn propose_many(cluster: &mut Cluster, count: u64) {
    for number in 0..count {
        cluster.propose(1, &format!("{number}"));
        cluster.deliver_all();
    }
}

#[test]
fn checkpoints_are_requested_and_the_log_is_compacted() {
    let cluster = lagging(25);
    let status = cluster.raft(1).status();
    // Slot 1 is the leader's first entry, so the log ends at 26. Checkpoints are taken at 10 and 20, and slots 17 to 20 are retained.
    assert_eq!((status.checkpoint, status.first, status.last), (Slot(20), Slot(17), Slot(26)));
    let disk = &cluster.nodes[&n(1)].disk;
    assert_eq!((disk.first, disk.log.len()), (Slot(17), 10));
    cluster.assert_safe();
}

/// As [`lagging`], where the drivers of the others report node 3 as absent, and allow `bytes` of log for it.
fn lagging_within(bytes: u64, count: u64) -> Cluster {
    let mut cluster = lagging(0);
    for node in [1, 2] {
        cluster.request(node, Request::RetainForPeers(bytes));
        cluster.request(node, Request::Absent(vec![n(3)]));
    }
    propose_many(&mut cluster, count);
    cluster
}

#[test]
fn the_log_is_kept_for_an_absent_peer_until_it_has_caught_up() {
    let mut cluster = lagging_within(1 << 20, 45);
    assert_eq!([1, 2].map(|node| cluster.raft(node).status().first), [Slot(2), Slot(1)]);
    cluster.heal();
    for node in [1, 2] {
        cluster.request(node, Request::Absent(Vec::new()));
    }
    cluster.run_for(Duration::from_millis(500));
    assert_eq!(cluster.raft(3).status().applied, Slot(46));
    assert_eq!(cluster.raft(1).replica.leading.as_ref().unwrap().transfers_begun, 0);
    propose_many(&mut cluster, 10);
    assert_eq!([1, 2].map(|node| cluster.raft(node).status().first), [Slot(47), Slot(47)]);
    cluster.assert_safe();
}

#[test]
fn the_log_is_not_kept_for_a_peer_that_lacks_too_much_or_when_space_is_wanted() {
    assert_eq!(lagging_within(1_000, 95).raft(1).status().first, Slot(87));
    let mut cluster = lagging_within(1 << 20, 45);
    cluster.request(2, Request::ReleaseLog);
    assert_eq!(cluster.raft(2).status().first, Slot(41));
}

#[test]
fn the_log_is_kept_for_a_silent_peer_until_its_grace_ends() {
    let grace = Duration::from_secs(5);
    let mut cluster = Cluster::with(3, |config| {
        config.checkpoint_entries = 10;
        config.retained_entries = 4;
        config.stall_grace = grace;
    });
    cluster.elect(1);
    cluster.isolate(3);
    propose_many(&mut cluster, 25);
    assert_eq!(cluster.raft(1).status().first, Slot(2));
    cluster.run_for(grace);
    propose_many(&mut cluster, 10);
    assert_eq!(cluster.raft(1).status().first, Slot(27));
}

#[test]
fn compaction_by_size_keeps_fewer_entries() {
    let mut cluster = Cluster::with(1, |config| {
        config.checkpoint_bytes = 10_000;
        config.retained_bytes = 3_000;
    });
    cluster.timer(1);
    let text = "x".repeat(1_000);
    for _ in 0..12 {
        cluster.propose(1, &text);
    }
    let status = cluster.raft(1).status();
    // Entries take a little over 1,000 bytes, so a checkpoint is due after about ten, and at most three are retained.
    assert!(status.checkpoint >= Slot(9), "{status:?}");
    assert!(status.checkpoint.above(status.first) <= 3, "{status:?}");
}

/// The leader sends at most `chunks_inflight_max` chunks before it waits for an acknowledgement.
#[test]
fn chunks_in_flight_respect_the_window() {
    let mut cluster = lagging(41);
    cluster.heal();
    while !cluster.in_flight.iter().any(|it| matches!(it.message, Message::Common(Common::Chunk { .. }))) {
        cluster.time_out(1);
        cluster.deliver_until(|it| matches!(it.message, Message::Common(Common::Chunk { .. })));
    }
    let chunks = cluster
        .in_flight
        .iter()
        .filter(|it| matches!(it.message, Message::Common(Common::Chunk { .. })))
        .count();
    assert_eq!(chunks, 4, "the default of `chunks_inflight_max`");
    cluster.deliver_all();
    cluster.run_for(Duration::from_millis(500));
    assert_eq!(cluster.applied(3), cluster.applied(1));
}

#[test]
fn lost_chunks_are_sent_again() {
    let mut cluster = lagging(25);
    cluster.heal();
    let mut lost = 0;
    for _ in 0..400 {
        cluster.now = cluster.now + Duration::from_millis(20);
        for node in 1..=3 {
            cluster.timer(node);
        }
        while let Some(next) = cluster.in_flight.pop_front() {
            // Of the first 12 chunks and chunk acknowledgements, drop every second one.
            let is_part = matches!(
                next.message,
                Message::Common(Common::Chunk { .. }) | Message::Common(Common::ChunkAck { .. })
            );
            if is_part && lost < 12 {
                lost += 1;
                if lost % 2 == 0 {
                    continue;
                }
            }
            cluster.deliver(next);
        }
    }
    assert_eq!(cluster.applied(3), cluster.applied(1));
    cluster.assert_safe();
}

/// Node 3 has missed 41 commands and is receiving a checkpoint at slot 42. Returns once it has staged six chunks and more are missing.
fn half_way() -> Cluster {
    let mut cluster = lagging(41);
    cluster.heal();
    let staged = |cluster: &Cluster| {
        let events = cluster.nodes[&n(3)].events.iter();
        events.filter(|event| matches!(event, Event::StageChunk { .. })).count()
    };
    while staged(&cluster) < 6 {
        match cluster.in_flight.pop_front() {
            Some(next) => cluster.deliver(next),
            None => cluster.time_out(1),
        }
    }
    cluster
}

/// How many times node 3 has been told to install a checkpoint.
fn installations(cluster: &Cluster) -> usize {
    let events = cluster.nodes[&n(3)].events.iter();
    events.filter(|event| matches!(event, Event::InstallCheckpoint { .. })).count()
}

/// Node 3 has installed and acknowledged a checkpoint. It is cut off before it gets the 40 entries that were written in the meantime, its
/// *backlog*.
fn with_a_backlog() -> Cluster {
    let mut cluster = half_way();
    cluster.node(3).defers_events = true;
    propose_many(&mut cluster, 40);
    cluster.node(3).defers_events = false;
    while cluster.handle_deferred(3) {}
    cluster.deliver_until(|it| it.to == n(3) && matches!(it.message, Message::Common(Common::Append { .. })));
    cluster.isolate(3);
    assert_eq!((installations(&cluster), cluster.raft(3).status().last), (1, Slot(42)));
    cluster
}

/// If the leader compacted the backlog, it would send a large state again and again, for as long as clients write.
#[test]
fn the_backlog_of_a_transfer_is_kept_until_the_peer_has_it() {
    let mut cluster = with_a_backlog();
    propose_many(&mut cluster, 20);
    cluster.heal();
    cluster.run_for(Duration::from_millis(500));
    assert_eq!(cluster.applied(3), cluster.applied(1));
    assert_eq!(installations(&cluster), 1);

    // Once it has caught up, it no longer holds back compaction.
    propose_many(&mut cluster, 10);
    cluster.isolate(3);
    propose_many(&mut cluster, 20);
    assert_eq!(cluster.raft(1).status().first, cluster.raft(2).status().first);
    cluster.assert_safe();
}

/// The backlog grows from 40 entries to 100. Once it has doubled, the leader compacts as far as node 2 does, which waits for no peer.
#[test]
fn the_log_does_not_wait_for_a_peer_whose_backlog_has_doubled() {
    let mut cluster = with_a_backlog();
    propose_many(&mut cluster, 60);
    assert_eq!(cluster.raft(1).status().first, cluster.raft(2).status().first);
    cluster.heal();
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.applied(3), cluster.applied(1));
    cluster.assert_safe();
}

#[test]
fn slow_reads_at_the_leader_do_not_restart_a_transfer() {
    let mut cluster = half_way();
    cluster.node(1).defers_events = true;
    cluster.run_for(Duration::from_secs(5));
    cluster.node(1).defers_events = false;
    while cluster.handle_deferred(1) {}
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.applied(3), cluster.applied(1));
    assert_eq!(snapshots_closed(&cluster), 1);
    cluster.assert_safe();
}

/// Found by seed 1382647587 of the cluster simulation, where each acknowledgement cost a window of chunks.
#[test]
fn delayed_appends_do_not_restart_a_transfer() {
    let mut cluster = silent_with_appends_in_flight("x");
    let delayed = cluster.take(|it| it.to == n(3));
    cluster.isolate(3);
    propose_many(&mut cluster, 25);
    cluster.heal();
    cluster.time_out(1);
    cluster.deliver_only(|it| !matches!(it.message, Message::Common(Common::Chunk { .. })));
    assert!(!cluster.in_flight.is_empty(), "the transfer has begun");

    delayed.into_iter().for_each(|it| cluster.deliver(it));
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.applied(3), cluster.applied(1));
    assert_eq!((installations(&cluster), snapshots_closed(&cluster)), (1, 1));
    cluster.assert_safe();
}

#[test]
fn large_appends_reach_a_silent_peer_once_whether_they_were_delayed_or_lost() {
    for is_lost in [false, true] {
        let mut cluster = silent_with_appends_in_flight(&"x".repeat(20_000));
        cluster.take(|_| is_lost);
        cluster.propose(1, "later");
        let mut received = 0;
        for _ in 0..4 {
            while let Some(next) = cluster.in_flight.pop_front() {
                if let Message::Common(Common::Append { entries, .. }) = &next.message
                    && next.to == n(3)
                {
                    received += entries.len();
                }
                cluster.deliver(next);
            }
            cluster.time_out(1);
        }
        assert_eq!(received, 4, "lost: {is_lost}");
        assert_eq!(cluster.applied(3), cluster.applied(1));
    }
}

/// Node 1 is told that node 3 is unreachable, while three entries with this text are on their way to it.
fn silent_with_appends_in_flight(text: &str) -> Cluster {
    let mut cluster = lagging(0);
    cluster.heal();
    for _ in 0..3 {
        cluster.propose(1, text);
        cluster.deliver_only(|it| it.to != n(3));
    }
    cluster.step(1, Input::Unreachable { peer: n(3) });
    cluster
}

/// How many times node 1 has released a snapshot that it was reading chunks from.
fn snapshots_closed(cluster: &Cluster) -> usize {
    let events = cluster.nodes[&n(1)].events.iter();
    events.filter(|event| matches!(event, Event::CloseTransfer { .. })).count()
}

/// Node 3 has staged every chunk, and has been installing them for five seconds.
fn installing() -> Cluster {
    let mut cluster = half_way();
    cluster.node(3).defers_events = true;
    while !cluster.raft(3).replica.is_installing() {
        cluster.deliver_all();
        assert!(cluster.handle_deferred(3), "chunks wait to be staged");
    }
    cluster.run_for(Duration::from_secs(5));
    assert!(cluster.raft(3).replica.is_installing());
    cluster
}

/// The leader closes the snapshot that it read the chunks from, because an open one retains the old version of all that is overwritten.
#[test]
fn the_snapshot_is_closed_while_the_peer_installs_and_the_log_is_kept() {
    let mut cluster = installing();
    assert_eq!(snapshots_closed(&cluster), 1);
    propose_many(&mut cluster, 40);
    cluster.node(3).defers_events = false;
    while cluster.handle_deferred(3) {}
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.applied(3), cluster.applied(1));
    assert_eq!((installations(&cluster), snapshots_closed(&cluster)), (1, 1));
    cluster.assert_safe();
}

#[test]
fn a_peer_that_crashes_while_it_installs_gets_a_new_snapshot() {
    let mut cluster = installing();
    cluster.crash(3);
    cluster.node(3).defers_events = false;
    cluster.restart(3);
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(cluster.applied(3), cluster.applied(1));
    assert_eq!(snapshots_closed(&cluster), 2);
    cluster.assert_safe();
}

#[test]
fn a_transfer_with_a_large_last_chunk_ends_although_the_last_acknowledgement_is_lost() {
    let mut cluster = lagging(45);
    cluster.propose(1, &"x".repeat(2 * consensus::REPEAT_BYTES_MAX as usize));
    cluster.deliver_all();
    cluster.node(3).defers_events = true;
    cluster.heal();
    for _ in 0..300 {
        cluster.run_for(Duration::from_millis(20));
        while !cluster.raft(3).replica.is_installing() && cluster.handle_deferred(3) {}
    }
    assert!(cluster.raft(3).replica.is_installing());
    cluster.node(3).defers_events = false;
    while cluster.handle_deferred(3) {}
    cluster.in_flight.clear();
    cluster.propose(1, "later");
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(cluster.raft(3).status().applied, cluster.raft(1).status().applied);
    cluster.assert_safe();
}

/// A snapshot that stayed open would come to hold a second copy of the state.
#[test]
fn the_snapshot_for_a_peer_that_restarts_half_way_is_closed() {
    let mut cluster = half_way();
    cluster.crash(3);
    cluster.in_flight.clear();
    cluster.restart(3);
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(cluster.applied(3), cluster.applied(1));
    assert_eq!(snapshots_closed(&cluster), 2);
    cluster.assert_safe();
}

/// Delayed chunks that arrive after the follower has caught up must change nothing.
#[test]
fn an_old_checkpoint_is_not_installed() {
    let mut cluster = half_way();
    let old: Vec<_> = cluster
        .in_flight
        .iter()
        .filter(|it| matches!(it.message, Message::Common(Common::Chunk { .. })))
        .cloned()
        .collect();
    cluster.run_for(Duration::from_secs(1));
    let before = cluster.raft(3).status();
    old.into_iter().for_each(|it| cluster.deliver(it));
    cluster.deliver_all();
    assert_eq!(cluster.raft(3).status(), before);
    cluster.assert_safe();
}

/// The follower may have acknowledged the entries above the checkpoint, so it must keep them.
#[test]
fn a_log_that_holds_the_checkpoints_entry_keeps_what_follows_it() {
    let mut cluster = lagging(8);
    // Node 3 gets all entries durably, but does not learn that they are committed.
    cluster.heal();
    for _ in 0..3 {
        cluster.time_out(1);
        while let Some(mut next) = cluster.in_flight.pop_front() {
            if next.to == n(3) {
                forget_commit(&mut next.message);
            }
            cluster.deliver(next);
        }
    }
    // Slot 9 holds the last of the 8 commands.
    assert_eq!((cluster.raft(3).status().durable, cluster.raft(3).status().committed), (Slot(9), Slot(1)));
    install(&mut cluster, Slot(5));
    let status = cluster.raft(3).status();
    assert_eq!((status.first, status.last, status.applied), (Slot(1), Slot(9), Slot(5)));
    // `ResetTo` is the disk operation that discards the whole log.
    let resets = |ops: &StoreOp<crate::Raft>| matches!(ops, StoreOp::ResetTo { .. });
    assert!(!cluster.nodes[&n(3)].disk.pending.iter().any(|(_, ops)| ops.iter().any(resets)));
    cluster.run_for(Duration::from_millis(300));
    assert_eq!(cluster.applied(3), cluster.applied(1));
    cluster.assert_safe();
}

/// Sets a message's commit index to 0, so that its receiver learns of no commit.
fn forget_commit(message: &mut Message) {
    if let Message::Common(Common::Append { commit, .. })
    | Message::Common(Common::Heartbeat { commit, .. })
    | Message::Common(Common::Commit { commit, .. }) = message
    {
        *commit = Slot(0);
    }
}

/// Sends node 3 the state at `at` in one chunk, as node 1 would.
fn install(cluster: &mut Cluster, at: Slot) {
    let state = cluster.nodes[&n(1)].state[..at.0 as usize].to_vec();
    let epoch = state[state.len() - 1].epoch;
    let chunk = super::fixture::encode(&state);
    let membership = (*cluster.raft(1).status().membership).clone();
    let message = Message::Common(Common::Chunk {
        // These are node 1's term and the id of its disk. The transfer's id is arbitrary.
        epoch: Epoch::of(1),
        incarnation: 1,
        start: Slot::ZERO,
        transfer: consensus::TransferId(99),
        meta: consensus::CheckpointMeta { at, epoch, membership },
        wall: types::WallTime(0),
        index: 0,
        chunk,
        last: true,
    });
    cluster.step(3, Input::Recv { from: n(1), message });
}

/// Installing a checkpoint that the commit index has passed would take the state machine back.
#[test]
fn a_checkpoint_that_entries_overtake_while_it_is_staged_is_dropped() {
    let cluster = overtaken(lagging(8));
    let is_install = |event: &Event| matches!(event, Event::InstallCheckpoint { .. });
    assert!(!cluster.nodes[&n(3)].events.iter().any(is_install));
    assert_eq!(cluster.applied(3), cluster.applied(1));
    cluster.assert_safe();
}

/// Switches on the known bug that installs a checkpoint below the commit index. An invariant check must catch it.
#[cfg(development)]
#[test]
fn a_checkpoint_that_is_installed_although_it_is_overtaken_is_seen() {
    let mut cluster = lagging(8);
    let (node, bug) = (cluster.node(3), Some(leader_log::Planted::InstallsStaleCheckpoint.id()));
    (node.config.planted, node.core.config.planted) = (bug, bug);
    let violation = overtaken(cluster).checker.violation.clone();
    assert!(violation.as_ref().is_some_and(|it| it.contains("CheckpointMovesForward")), "{violation:?}");
}

/// Delayed appends reach node 3 while it is staging a checkpoint, and its commit index passes that checkpoint.
fn overtaken(mut cluster: Cluster) -> Cluster {
    cluster.node(3).defers_events = true;
    install(&mut cluster, Slot(3));
    cluster.heal();
    cluster.run_for(Duration::from_millis(500));
    assert_eq!(cluster.raft(3).status().committed, Slot(9));
    cluster.node(3).defers_events = false;
    while cluster.handle_deferred(3) {}
    cluster.run_for(Duration::from_millis(500));
    cluster
}

/// The state machine gets no entries while a checkpoint is being installed.
#[test]
fn entries_wait_for_an_installation_to_end() {
    let mut cluster = lagging(8);
    cluster.node(3).defers_events = true;
    install(&mut cluster, Slot(3));
    assert!(cluster.handle_deferred(3), "the chunk is staged, the installation waits");
    cluster.heal();
    cluster.run_for(Duration::from_millis(500));
    let status = cluster.raft(3).status();
    // All 8 commands (slots 2 to 9) are committed, but none is applied.
    assert_eq!((status.committed, status.applied), (Slot(9), Slot(1)));
    cluster.node(3).defers_events = false;
    while cluster.handle_deferred(3) {}
    cluster.run_for(Duration::from_millis(500));
    assert_eq!(cluster.applied(3), cluster.applied(1));
    cluster.assert_safe();
}

/// If the replica won the election, the checkpoint would replace a leader's log.
#[test]
fn a_replica_does_not_campaign_while_installing() {
    let mut cluster = lagging(8);
    cluster.node(3).defers_events = true;
    install(&mut cluster, Slot(5));
    assert!(cluster.handle_deferred(3), "the chunk is staged, the installation waits");
    assert_eq!(cluster.raft(3).deadline(), None);
    cluster.now = cluster.now + Duration::from_secs(10);
    cluster.timer(3);
    assert_eq!(cluster.role(3), consensus::Role::Follower);
    cluster.node(3).defers_events = false;
    while cluster.handle_deferred(3) {}
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(
        cluster.role(3),
        consensus::Role::PreCandidate,
        "it campaigns once the installation has ended"
    );
    cluster.assert_safe();
}
