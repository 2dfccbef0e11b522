//! Random storms in which every message is looked at as it leaves. Those of the conformance suite are wider, but cannot
//! read.

use std::time::Duration;

use consensus::Config;
use consensus::conformance::Node;
use leader_log::Common;
use types::{NodeId, Rng, SlotState};

use super::stage::Cluster;
use crate::{Message, Zab};

/// Nothing leaves a replica that its disk might yet forget (R1, R3, R4).
fn rests_on_the_disk(node: &Node<Zab>, _to: NodeId, message: &Message) -> Result<(), String> {
    let SlotState::Ok(meta) = &node.disk.meta else { return Ok(()) };
    let (core, last) = (&node.core, node.disk.last());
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
    if is_kept { Ok(()) } else { Err(format!("{:?} says {message:?} too early", node.config.id)) }
}

fn storm(seed: u64, plant: &dyn Fn(&mut Config)) -> Cluster {
    let nodes = 3 + 2 * (seed % 2);
    let mut cluster = Cluster::with(nodes, |config| {
        config.checkpoint_entries = 10;
        config.retained_entries = 3;
        plant(config);
    });
    cluster.message_check = Some(rests_on_the_disk);
    let mut rng = Rng::new(seed);
    for round in 0..1_000 {
        let node = rng.between(1, nodes);
        cluster.now = cluster.now + Duration::from_millis(rng.below(20));
        match rng.below(100) {
            0..60 => drop(cluster.pick_message(&mut rng).map(|next| cluster.deliver(next))),
            60..70 => drop(cluster.pick_message(&mut rng)),
            70..80 => drop(cluster.propose(node, &format!("{round}"))),
            80..88 => cluster.sync(node),
            88 => cluster.node(node).auto_sync = rng.chance_ppm(500_000),
            89 if cluster.node(node).is_up => cluster.crash(node),
            90 if !cluster.node(node).is_up => cluster.restart(node),
            _ => cluster.timer(node),
        }
    }
    cluster
}

#[test]
fn nothing_leaves_that_a_disk_might_forget() {
    for seed in 0..200 {
        let mut cluster = storm(seed, &|_| {});
        cluster.assert_safe();
        for node in 1..=cluster.nodes.len() as u64 {
            cluster.node(node).auto_sync = true;
            cluster.sync(node);
            if !cluster.node(node).is_up {
                cluster.restart(node);
            }
        }
        cluster.commit("after");
        cluster.await_agreement();
    }
}

/// Whoever reads along sees every gate that is left open.
#[cfg(feature = "planted")]
#[test]
fn open_gates_are_seen_in_the_storm() {
    use crate::Planted::{AcceptsEarly, AcksNewLeaderEarly, LeadsEarly};
    for bug in [AcceptsEarly, AcksNewLeaderEarly, LeadsEarly] {
        let plant = |config: &mut Config| config.planted = Some(bug.id());
        let is_seen = (0..100).any(|seed| storm(seed, &plant).checker.violation.is_some());
        assert!(is_seen, "{bug:?} went unnoticed in 100 storms");
    }
}
