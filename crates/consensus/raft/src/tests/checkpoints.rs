//! The log's old end goes, and those who needed it get a checkpoint.

use leader_log::Common;
use std::time::Duration;
use types::Epoch;

use consensus::{Consensus, Event, Input, Protocol, StoreOp};
use types::Slot;

use super::stage::World;
use super::stage::n;
use crate::Message;

/// Three nodes with small checkpoints; node 3 is cut off while the others commit `count` commands and compact.
fn lagging(count: u64) -> World {
    let mut world = World::with(3, |config| {
        config.checkpoint_entries = 10;
        config.retained_entries = 4;
    });
    world.elect(1);
    world.isolate(3);
    propose_many(&mut world, count);
    world
}

fn propose_many(world: &mut World, count: u64) {
    for number in 0..count {
        world.propose(1, &format!("{number}"));
        world.deliver_all();
    }
}

#[test]
fn checkpoints_are_asked_for_and_most_of_the_log_below_them_goes() {
    let world = lagging(25);
    let status = world.raft(1).status();
    // Slot 1 is the no-op: checkpoints at 10 and 20, of which 4 entries below stay.
    assert_eq!((status.checkpoint, status.first, status.last), (Slot(20), Slot(17), Slot(26)));
    let disk = &world.machines[&n(1)].disk;
    assert_eq!((disk.first, disk.log.len()), (Slot(17), 10));
    world.assert_sound();
}

#[test]
fn compaction_by_size_keeps_fewer_entries() {
    let mut world = World::with(1, |config| {
        config.checkpoint_bytes = 10_000;
        config.retained_bytes = 3_000;
    });
    world.timer(1);
    let text = "x".repeat(1_000);
    for _ in 0..12 {
        world.propose(1, &text);
    }
    let status = world.raft(1).status();
    assert!(status.checkpoint >= Slot(9), "{status:?}");
    assert!(status.checkpoint.above(status.first) <= 3, "{status:?}");
}

#[test]
fn no_more_chunks_are_under_way_than_the_window_allows() {
    let mut world = lagging(41);
    world.heal();
    while !world.bag.iter().any(|it| matches!(it.message, Message::Common(Common::Chunk { .. }))) {
        world.time_out(1);
        world.deliver_until(|it| matches!(it.message, Message::Common(Common::Chunk { .. })));
    }
    let chunks =
        world.bag.iter().filter(|it| matches!(it.message, Message::Common(Common::Chunk { .. }))).count();
    assert_eq!(chunks, 4);
    world.deliver_all();
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.applied(3), world.applied(1));
}

#[test]
fn lost_chunks_are_sent_again() {
    let mut world = lagging(25);
    world.heal();
    let mut lost = 0;
    for _ in 0..400 {
        world.now = world.now + Duration::from_millis(20);
        for node in 1..=3 {
            world.timer(node);
        }
        while let Some(next) = world.bag.pop_front() {
            // Every other one of the first chunks, and of their acknowledgements.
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
            world.deliver(next);
        }
    }
    assert_eq!(world.applied(3), world.applied(1));
    world.assert_sound();
}

/// Runs until node 3 has staged some chunks and more are missing.
fn half_way() -> World {
    let mut world = lagging(41);
    world.heal();
    let staged = |world: &World| {
        let events = world.machines[&n(3)].events.iter();
        events.filter(|event| matches!(event, Event::StageChunk { .. })).count()
    };
    while staged(&world) < 6 {
        match world.bag.pop_front() {
            Some(next) => world.deliver(next),
            None => world.time_out(1),
        }
    }
    world
}

fn installations(world: &World) -> usize {
    let events = world.machines[&n(3)].events.iter();
    events.filter(|event| matches!(event, Event::InstallCheckpoint { .. })).count()
}

/// Node 3 has installed a checkpoint, and said so. It is cut off before it gets the 40 entries that were written meanwhile.
fn with_a_backlog() -> World {
    let mut world = half_way();
    world.machine(3).is_lazy = true;
    propose_many(&mut world, 40);
    world.machine(3).is_lazy = false;
    while world.work(3) {}
    world.deliver_until(|it| it.to == n(3) && matches!(it.message, Message::Common(Common::Append { .. })));
    world.isolate(3);
    assert_eq!((installations(&world), world.raft(3).status().last), (1, Slot(42)));
    world
}

/// Or a large state would be sent again and again, as long as clients write.
#[test]
fn what_was_written_during_a_transfer_stays_until_the_peer_has_it() {
    let mut world = with_a_backlog();
    propose_many(&mut world, 20);
    world.heal();
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.applied(3), world.applied(1));
    assert_eq!(installations(&world), 1);

    // From then on it is a peer like any other.
    propose_many(&mut world, 10);
    world.isolate(3);
    propose_many(&mut world, 20);
    assert_eq!(world.raft(1).status().first, world.raft(2).status().first);
    world.assert_sound();
}

#[test]
fn the_log_does_not_wait_for_a_peer_whose_backlog_has_doubled() {
    let mut world = with_a_backlog();
    propose_many(&mut world, 60);
    assert_eq!(world.raft(1).status().first, world.raft(2).status().first);
    world.heal();
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.applied(3), world.applied(1));
    world.assert_sound();
}

#[test]
fn a_transfer_does_not_begin_anew_because_the_leader_reads_slowly() {
    let mut world = half_way();
    world.machine(1).is_lazy = true;
    world.run_for(Duration::from_secs(5));
    world.machine(1).is_lazy = false;
    while world.work(1) {}
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.applied(3), world.applied(1));
    assert_eq!(snapshots_closed(&world), 1);
    world.assert_sound();
}

fn snapshots_closed(world: &World) -> usize {
    let events = world.machines[&n(1)].events.iter();
    events.filter(|event| matches!(event, Event::CloseTransfer { .. })).count()
}

/// Node 3 has staged every chunk, and has been installing them for five seconds.
fn installing() -> World {
    let mut world = half_way();
    world.machine(3).is_lazy = true;
    while !world.raft(3).replica.is_installing() {
        world.deliver_all();
        assert!(world.work(3), "chunks wait to be staged");
    }
    world.run_for(Duration::from_secs(5));
    assert!(world.raft(3).replica.is_installing());
    world
}

/// It would keep on the leader's disk whatever is overwritten meanwhile.
#[test]
fn the_snapshot_is_closed_while_the_peer_installs_and_the_log_is_kept() {
    let mut world = installing();
    assert_eq!(snapshots_closed(&world), 1);
    propose_many(&mut world, 40);
    world.machine(3).is_lazy = false;
    while world.work(3) {}
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.applied(3), world.applied(1));
    assert_eq!((installations(&world), snapshots_closed(&world)), (1, 1));
    world.assert_sound();
}

#[test]
fn a_peer_that_crashes_while_it_installs_gets_a_new_snapshot() {
    let mut world = installing();
    world.crash(3);
    world.machine(3).is_lazy = false;
    world.restart(3);
    world.run_for(Duration::from_secs(5));
    assert_eq!(world.applied(3), world.applied(1));
    assert_eq!(snapshots_closed(&world), 2);
    world.assert_sound();
}

/// Old chunks may arrive at any time.
#[test]
fn an_old_checkpoint_is_not_installed() {
    let mut world = half_way();
    let old: Vec<_> = world
        .bag
        .iter()
        .filter(|it| matches!(it.message, Message::Common(Common::Chunk { .. })))
        .cloned()
        .collect();
    world.run_for(Duration::from_secs(1));
    let before = world.raft(3).status();
    old.into_iter().for_each(|it| world.deliver(it));
    world.deliver_all();
    assert_eq!(world.raft(3).status(), before);
    world.assert_sound();
}

/// What a follower already holds above the checkpoint, and has acknowledged, stays.
#[test]
fn a_log_that_holds_the_checkpoints_entry_keeps_what_follows_it() {
    let mut world = lagging(8);
    // Node 3 gets all entries durably, but does not learn that they are committed.
    world.heal();
    for _ in 0..3 {
        world.time_out(1);
        while let Some(mut next) = world.bag.pop_front() {
            if next.to == n(3) {
                forget_commit(&mut next.message);
            }
            world.deliver(next);
        }
    }
    assert_eq!((world.raft(3).status().durable, world.raft(3).status().committed), (Slot(9), Slot(1)));
    install(&mut world, Slot(5));
    let status = world.raft(3).status();
    assert_eq!((status.first, status.last, status.applied), (Slot(1), Slot(9), Slot(5)));
    let resets = |ops: &StoreOp<crate::Raft>| matches!(ops, StoreOp::ResetTo { .. });
    assert!(!world.machines[&n(3)].disk.pending.iter().any(|(_, ops)| ops.iter().any(resets)));
    world.run_for(Duration::from_millis(300));
    assert_eq!(world.applied(3), world.applied(1));
    world.assert_sound();
}

fn forget_commit(message: &mut Message) {
    if let Message::Common(Common::Append { commit, .. })
    | Message::Common(Common::Heartbeat { commit, .. })
    | Message::Common(Common::Commit { commit, .. }) = message
    {
        *commit = Slot(0);
    }
}

/// Sends node 3 the state at `at` in one chunk, as node 1 would.
fn install(world: &mut World, at: Slot) {
    let state = world.machines[&n(1)].state[..at.0 as usize].to_vec();
    let epoch = state[state.len() - 1].epoch;
    let chunk = super::stage::encode(&state);
    let membership = (*world.raft(1).status().membership).clone();
    let message = Message::Common(Common::Chunk {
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
    world.step(3, Input::Recv { from: n(1), message });
}

/// Found by `althing sim --protocol raft --seed 4000616`.
#[test]
fn a_checkpoint_that_entries_overtake_while_it_is_staged_is_dropped() {
    let world = overtaken(lagging(8));
    let is_install = |event: &Event| matches!(event, Event::InstallCheckpoint { .. });
    assert!(!world.machines[&n(3)].events.iter().any(is_install));
    assert_eq!(world.applied(3), world.applied(1));
    world.assert_sound();
}

#[cfg(feature = "planted")]
#[test]
fn a_checkpoint_that_is_installed_although_it_is_overtaken_is_seen() {
    let mut world = lagging(8);
    world.machine(3).core.config.planted = Some(leader_log::Planted::InstallsOvertaken.id());
    assert!(overtaken(world).judge.violation.is_some());
}

/// Node 3 is being sent a checkpoint when entries turn up that were thought lost.
fn overtaken(mut world: World) -> World {
    world.machine(3).is_lazy = true;
    install(&mut world, Slot(3));
    world.heal();
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.raft(3).status().committed, Slot(9));
    world.machine(3).is_lazy = false;
    while world.work(3) {}
    world.run_for(Duration::from_millis(500));
    world
}

/// The state machine is handed nothing while it is being replaced.
#[test]
fn entries_wait_for_an_installation_to_end() {
    let mut world = lagging(8);
    world.machine(3).is_lazy = true;
    install(&mut world, Slot(3));
    assert!(world.work(3), "the chunk is staged, the installation waits");
    world.heal();
    world.run_for(Duration::from_millis(500));
    let status = world.raft(3).status();
    assert_eq!((status.committed, status.applied), (Slot(9), Slot(1)));
    world.machine(3).is_lazy = false;
    while world.work(3) {}
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.applied(3), world.applied(1));
    world.assert_sound();
}

/// Found by the fuzzer, whose peers vote for anybody: the checkpoint took the place of a leader's log.
#[test]
fn whoever_is_being_replaced_does_not_stand() {
    let mut world = lagging(8);
    world.machine(3).is_lazy = true;
    install(&mut world, Slot(5));
    assert!(world.work(3), "the chunk is staged, the installation waits");
    assert_eq!(world.raft(3).deadline(), None);
    world.now = world.now + Duration::from_secs(10);
    world.timer(3);
    assert_eq!(world.role(3), consensus::Role::Follower);
    world.machine(3).is_lazy = false;
    while world.work(3) {}
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.role(3), consensus::Role::PreCandidate, "and asks in vain, cut off as it is");
    world.assert_sound();
}
