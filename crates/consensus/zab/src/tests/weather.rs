//! Random storms in which every message is looked at as it leaves. Those of the conformance suite are wider, but cannot
//! read.

use std::time::Duration;

use consensus::Config;
use consensus::conformance::Machine;
use leader_log::Common;
use types::{NodeId, Rng, SlotState};

use super::stage::World;
use crate::{Message, Zab};

/// Nothing leaves a replica that its disk might yet forget (R1, R3, R4).
fn rests_on_the_disk(machine: &Machine<Zab>, _to: NodeId, message: &Message) -> Result<(), String> {
    let SlotState::Ok(meta) = &machine.disk.meta else { return Ok(()) };
    let (core, last) = (&machine.core, machine.disk.last());
    let is_kept = match message {
        Message::AckEpoch { epoch, history, .. } => {
            meta.accepted >= *epoch && (last >= history.last.slot || core.epoch.number > *epoch)
        }
        Message::Lead { epoch, .. } => meta.accepted >= *epoch,
        Message::Common(Common::Append { epoch, .. }) => meta.current >= epoch.number,
        Message::Common(Common::Appended { epoch, matched, .. }) if *epoch == core.epoch => {
            let has_history = core.following.start.is_some_and(|start| *matched >= start);
            last >= *matched && (!has_history || meta.current == epoch.number)
        }
        _ => true,
    };
    if is_kept { Ok(()) } else { Err(format!("{:?} says {message:?} too early", machine.config.id)) }
}

fn storm(seed: u64, plant: &dyn Fn(&mut Config)) -> World {
    let nodes = 3 + 2 * (seed % 2);
    let mut world = World::with(nodes, |config| {
        config.checkpoint_entries = 10;
        config.retained_entries = 3;
        plant(config);
    });
    world.witness = Some(rests_on_the_disk);
    let mut rng = Rng::new(seed);
    for round in 0..1_000 {
        let node = rng.between(1, nodes);
        world.now = world.now + Duration::from_millis(rng.below(20));
        match rng.below(100) {
            0..60 => drop(world.pick_message(&mut rng).map(|next| world.deliver(next))),
            60..70 => drop(world.pick_message(&mut rng)),
            70..80 => drop(world.propose(node, &format!("{round}"))),
            80..88 => world.sync(node),
            88 => world.machine(node).disk_is_fast = rng.chance_ppm(500_000),
            89 if world.machine(node).is_up => world.crash(node),
            90 if !world.machine(node).is_up => world.restart(node),
            _ => world.timer(node),
        }
    }
    world
}

#[test]
fn nothing_leaves_that_a_disk_might_forget() {
    for seed in 0..200 {
        let mut world = storm(seed, &|_| {});
        world.assert_sound();
        for node in 1..=world.machines.len() as u64 {
            world.machine(node).disk_is_fast = true;
            world.sync(node);
            if !world.machine(node).is_up {
                world.restart(node);
            }
        }
        world.commit("after");
        world.await_agreement();
    }
}

/// Whoever reads along sees every gate that is left open.
#[cfg(feature = "planted")]
#[test]
fn open_gates_are_seen_in_the_storm() {
    use crate::Planted::{AcceptsEarly, AcksNewLeaderEarly, LeadsEarly};
    for bug in [AcceptsEarly, AcksNewLeaderEarly, LeadsEarly] {
        let plant = |config: &mut Config| config.planted = Some(bug.id());
        let is_seen = (0..100).any(|seed| storm(seed, &plant).judge.violation.is_some());
        assert!(is_seen, "{bug:?} went unnoticed in 100 storms");
    }
}
