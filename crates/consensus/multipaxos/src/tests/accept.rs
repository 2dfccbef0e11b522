//! Phase 2: slots are accepted in any order, chosen each for itself, and executed in order.

use std::time::Duration;

use consensus::Event;
use consensus::conformance::{Envelope, n};
use leader_log::Common;
use types::Slot;

use super::stage::{accepts, ballot, deliver_but, elect, elect_silently, give, on_disk, stage, take, value};
use crate::Message;

/// A value beyond a gap is accepted durably at once; nothing is executed before the gap is filled.
#[test]
fn slots_are_accepted_out_of_order_and_executed_in_order() {
    let mut world = stage(3, |_| {});
    elect(&mut world, 1);
    let first = world.committed_last().map_or(1, |last| last.0 + 1);
    world.crash(3);
    world.propose(1, "a");
    let lost = take(&mut world, |it| accepts(it, 2, first));
    world.propose(1, "b");
    deliver_but(&mut world, |it| accepts(it, 2, first));
    assert!(on_disk(&mut world, 2, first).is_none() && on_disk(&mut world, 2, first + 1).is_some());
    assert_eq!(world.machine(2).core.log.last(), Slot(first - 1));
    assert!(world.applied(1).is_empty() && world.applied(2).is_empty());
    lost.into_iter().for_each(|it| world.deliver(it));
    world.deliver_all();
    assert_eq!(world.applied(2), ["a", "b"]);
    world.assert_sound();
}

/// "Paxos Made Simple" §3: each instance is decided by itself. Two followers that each miss another slot are enough.
#[test]
fn each_slot_is_chosen_by_a_quorum_for_itself() {
    let mut world = stage(3, |_| {});
    elect(&mut world, 1);
    let first = world.committed_last().map_or(1, |last| last.0 + 1);
    world.propose(1, "a");
    world.propose(1, "b");
    // No more than one append reaches each: nothing fills the gaps.
    let appends = take(&mut world, |it| accepts(it, 2, first + 1) || accepts(it, 3, first));
    assert_eq!(appends.len(), 2);
    world.bag.clear();
    appends.into_iter().for_each(|it| world.deliver(it));
    deliver_but(&mut world, |it| matches!(it.message, Message::Common(Common::Append { .. })));
    assert_eq!(world.applied(1), ["a", "b"]);
    assert_eq!(world.machine(2).core.commit, Slot(first - 1));
    world.assert_sound();
}

/// After a loss the leader goes on behind what is already there.
#[test]
fn only_what_is_missing_is_sent_again() {
    let mut world = stage(3, |config| config.append_bytes_max = 1);
    elect(&mut world, 1);
    let first = world.committed_last().map_or(1, |last| last.0 + 1);
    (0..20).for_each(|number| _ = world.propose(1, &format!("{number}")));
    drop(take(&mut world, |it| accepts(it, 2, first + 5)));
    let mut sent = 0;
    while let Some(next) = world.bag.pop_front() {
        sent += usize::from((first..first + 20).any(|slot| accepts(&next, 2, slot)));
        world.deliver(next);
    }
    assert!(sent <= 19 + 1, "{sent} appends");
    assert_eq!(world.applied(2).len(), 20);
}

/// R2: a later ballot that does not get as far as an accepted value does not make an acceptor forget it.
#[test]
fn accepted_values_outlive_ballots_and_crashes() {
    let mut world = stage(3, |_| {});
    let one = ballot(1, 1);
    let accepted = [Some((one, "a")), Some((one, "b")), Some((one, "c"))];
    give(&mut world, 1, one, &accepted);
    give(&mut world, 2, one, &accepted);
    // Node 3 is elected, and only the first slot of what it proposes again arrives.
    elect_silently(&mut world, 3);
    world.machine(3).core.config.append_bytes_max = 1;
    let appends = take(&mut world, |it| matches!(it.message, Message::Common(Common::Append { .. })));
    assert!(!appends.is_empty());
    world.crash(3);
    for id in 1..=2 {
        world.crash(id);
        world.restart(id);
        assert_eq!(world.machine(id).core.window.len(), 3);
    }
    elect(&mut world, 2);
    assert_eq!(world.applied(1), ["a", "b", "c"]);
    world.assert_sound();
}

/// The disk knows no gaps: blanks stand in them, and are nothing after a restart.
#[test]
fn gaps_on_disk_are_blank() {
    let mut world = stage(3, |_| {});
    elect(&mut world, 1);
    let first = world.committed_last().map_or(1, |last| last.0 + 1);
    (0..4).for_each(|number| _ = world.propose(1, &format!("{number}")));
    let last = take(&mut world, |it| accepts(it, 2, first + 3));
    world.bag.clear();
    last.into_iter().for_each(|it| world.deliver(it));
    assert_eq!(world.machine(2).disk.last(), Slot(first + 3));
    world.crash(2);
    world.restart(2);
    let window: Vec<u64> =
        world.machine(2).core.window.keys().map(|slot| slot.0).filter(|slot| *slot >= first).collect();
    assert_eq!(window, [first + 3]);
    world.run_for(Duration::from_secs(5));
    world.await_agreement();
    assert_eq!(world.applied(2).len(), 4);
}

/// A checkpoint empties the log on disk; what was accepted above it is written again with it.
#[test]
fn a_checkpoint_takes_no_accepted_value_away() {
    let mut world = stage(3, |config| {
        config.checkpoint_entries = 5;
        config.retained_entries = 0;
        config.cache_bytes_max = 0;
    });
    elect(&mut world, 1);
    world.isolate(3);
    (0..12).for_each(|number| world.commit(&format!("{number}")));
    let next = world.committed_last().map_or(0, |last| last.0) + 1;
    world.heal();
    // The value that follows arrives at node 3 before the checkpoint does.
    world.crash(2);
    world.propose(1, "above");
    let (epoch, incarnation) = (world.status(1).epoch, 1);
    let record = world.machine(1).core.log.read(Slot(next), Slot(next), 1).and_then(|mut it| it.pop());
    let entries = vec![record.expect("the leader has it in memory")];
    let (prev, start, commit) = (Slot(next - 1), Slot::ZERO, Slot::ZERO);
    let append = Common::Append { epoch, incarnation, prev, prev_epoch: epoch, start, commit, entries };
    world.deliver(Envelope { from: n(1), to: n(3), message: append.into() });
    assert!(on_disk(&mut world, 3, next).is_some());
    world.until("node 3 has the checkpoint", |world| world.status(3).applied.0 >= next - 1);
    assert!(on_disk(&mut world, 3, next).is_some());
    world.await_agreement();
    assert!(world.has(3, "above"));
}

/// Seed 702061396: a checkpoint stood in the state machine's place, and the crash came before the log followed.
#[test]
fn what_a_checkpoint_has_overtaken_is_told_to_nobody() {
    let mut world = stage(3, |config| {
        config.checkpoint_entries = 5;
        config.retained_entries = 0;
    });
    elect(&mut world, 1);
    let next = world.committed_last().map_or(0, |last| last.0) + 1;
    let epoch = world.status(1).epoch;
    let never_chosen = value("other", epoch);
    // Beyond where the checkpoint will stand.
    let (prev, start, entries) = (Slot(next - 1), Slot::ZERO, vec![never_chosen.clone(); 20]);
    let append =
        Common::Append { epoch, incarnation: 1, prev, prev_epoch: epoch, start, commit: prev, entries };
    world.deliver(Envelope { from: n(1), to: n(3), message: append.into() });
    assert_eq!(on_disk(&mut world, 3, next), Some(never_chosen.clone()));
    world.bag.clear();
    world.isolate(3);
    world.crash(1);
    world.restart(1);
    elect(&mut world, 2);
    (0..12).for_each(|number| world.commit(&format!("{number}")));

    world.machine(3).is_lazy = true;
    world.heal();
    let is_install = |event: &Event| matches!(event, Event::InstallCheckpoint { .. });
    while !world.machine(3).backlog.front().is_some_and(is_install) {
        if !world.work(3) {
            world.advance();
        }
    }
    let install = world.machine(3).backlog.pop_front().expect("it is there");
    world.machine(3).obey(install);
    world.crash(3);
    assert_eq!(on_disk(&mut world, 3, next), Some(never_chosen.clone()));
    world.restart(3);
    let log = &world.machine(3).core.log;
    let known = log.read(log.first(), log.last(), u64::MAX).unwrap_or_default();
    assert!(!known.contains(&never_chosen), "{known:?}");
    world.machine(3).is_lazy = false;
    world.run_for(Duration::from_secs(5));
    world.await_agreement();
}
