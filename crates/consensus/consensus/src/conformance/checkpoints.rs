//! Claims: the log's old end goes, and those who needed it get a checkpoint, whatever happens to it on its way.

use bytes::Bytes;

use super::{Lab, World, n};
use crate::{Config, Consensus, Event, Request};

/// Small checkpoints, and little kept below them.
pub(super) fn small(config: &mut Config) {
    config.checkpoint_entries = 10;
    config.retained_entries = 4;
}

/// A group that has compacted its log while one replica, the second value, was cut off.
#[track_caller]
fn lagging<P: Consensus>(lab: &Lab<P>) -> (World<P>, u64) {
    let mut world = lab.led_with(0, small);
    world.await_leader();
    let lagging = world.follower();
    world.isolate(lagging);
    (0..41).for_each(|number| world.commit(&format!("{number}")));
    (world, lagging)
}

/// The same, healed, and half of the checkpoint is there.
#[track_caller]
fn half_way<P: Consensus>(lab: &Lab<P>) -> (World<P>, u64) {
    let (mut world, lagging) = lagging(lab);
    world.heal();
    world.advance_until("some chunks are there", |world| world.machines[&n(lagging)].staged.len() >= 6);
    (world, lagging)
}

/// Claims that the replica ends up with everything, and takes part.
#[track_caller]
fn assert_whole<P: Consensus>(mut world: World<P>, lagging: u64) {
    world.await_agreement();
    world.commit("after");
    world.await_agreement();
    assert_eq!(world.applied(lagging).len(), 43);
}

/// On no disk, however much is written.
pub fn the_log_does_not_grow_for_ever<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led_with(0, small);
    for number in 0..100 {
        world.commit(&format!("{number}"));
        world.await_agreement();
        for machine in world.machines.values() {
            assert!(machine.disk.log.len() < 40, "{:?} keeps {}", machine.config.id, machine.disk.log.len());
        }
    }
    assert!(world.up().all(|id| world.status(id).first.0 > 50));
    assert!(world.up().all(|id| world.applied(id).len() == 101));
}

/// What it lacks is no longer in anybody's log.
pub fn a_lagging_replica_gets_a_checkpoint<P: Consensus>(lab: &Lab<P>) {
    let (mut world, lagging) = lagging(lab);
    world.heal();
    world.await_agreement();
    let events = &world.machines[&n(lagging)].events;
    assert!(events.iter().any(|event| matches!(event, Event::InstallCheckpoint { .. })));
    assert_whole(world, lagging);
}

/// What it had staged is gone.
pub fn a_replica_that_restarts_amid_a_checkpoint_gets_it_again<P: Consensus>(lab: &Lab<P>) {
    let (mut world, lagging) = half_way(lab);
    world.crash(lagging);
    world.restart(lagging);
    assert_whole(world, lagging);
}

/// Somebody else has a checkpoint too, with other chunks.
pub fn a_checkpoint_survives_the_loss_of_its_sender<P: Consensus>(lab: &Lab<P>) {
    let (mut world, lagging) = half_way(lab);
    let sender = sender(&world);
    world.crash(sender);
    world.commit("another sends it");
    world.restart(sender);
    world.await_agreement();
    assert_eq!(world.applied(lagging).len(), 43);
    world.assert_sound();
}

/// Who has read a chunk of its state for somebody.
fn sender<P: Consensus>(world: &World<P>) -> u64 {
    let reads = |event: &Event| matches!(event, Event::ReadChunk { .. });
    let mut machines = world.machines.iter();
    machines.find(|(_, it)| it.events.iter().any(reads)).expect("somebody sends it").0.0
}

/// The driver of the sender may lose it at any time.
pub fn a_lost_snapshot_is_replaced_by_another<P: Consensus>(lab: &Lab<P>) {
    let (mut world, lagging) = half_way(lab);
    let sender = sender(&world);
    let transfer = world.machines[&n(sender)].events.iter().rev().find_map(|event| match event {
        Event::ReadChunk { transfer, .. } => Some(*transfer),
        _ => None,
    });
    world.request(sender, Request::ChunkLost { transfer: transfer.expect("a transfer") });
    assert_whole(world, lagging);
}

/// It is found out when it is whole, and not before; then all of it comes again.
pub fn a_checkpoint_that_turns_out_broken_is_sent_again<P: Consensus>(lab: &Lab<P>) {
    let (mut world, lagging) = half_way(lab);
    world.machine(lagging).staged[3] = Bytes::from_static(b"not what was sent");
    assert_whole(world, lagging);
}

/// A slow state machine takes its time, while the group goes on and old messages come again.
pub fn the_group_goes_on_while_a_checkpoint_is_installed<P: Consensus>(lab: &Lab<P>) {
    let (mut world, lagging) = half_way(lab);
    world.machine(lagging).is_lazy = true;
    let old: Vec<_> = world.bag.iter().cloned().collect();
    for number in 0..20 {
        world.commit(&format!("meanwhile {number}"));
        world.work(lagging);
    }
    world.machine(lagging).is_lazy = false;
    while world.work(lagging) {}
    old.into_iter().for_each(|it| world.deliver(it));
    world.await_agreement();
    assert_eq!(world.applied(lagging).len(), 62);
    world.assert_sound();
}

/// What a compacted log says is only what came after the state machine's last durable moment.
pub fn a_group_with_compacted_logs_restarts<P: Consensus>(lab: &Lab<P>) {
    let (mut world, lagging) = lagging(lab);
    for id in 1..=lab.replicas(1) {
        world.crash(id);
    }
    world.heal();
    (1..=lab.replicas(1)).for_each(|id| world.restart(id));
    assert_whole(world, lagging);
}
