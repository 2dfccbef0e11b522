//! Random faults. The conformance suite injects more kinds of fault, but cannot decode ZAB's messages. Here every message is checked
//! against its sender's disk, which must already hold the state that the message reports.
//!
//! An *epoch* is like a Raft term, and a replica's *history* is its log. On disk, `meta.accepted` is the latest epoch that a replica has
//! accepted, and `meta.current` the latest whose *initial history*, the log with which the leader started it, the replica has adopted.
//! `pick_message` removes a random message from the network, and `restore` ends a node's faults.
//!
//! The tests run on the in-memory cluster of `consensus::conformance`, with the additions in `helpers.rs`. Nodes are numbered from 1, and a
//! cluster method's first number is usually the node that it acts on.
//!
//! `commit` proposes a command, and runs the cluster until it is applied. `await_agreement` runs until all running members have applied all
//! that is committed. While a node's `auto_sync` is off, its writes are not durable until `sync`, and a crash loses them. `chance_ppm`
//! takes a probability in parts per million. `assert_safe` fails if the cluster's checker has seen a broken invariant.

use std::time::Duration;

use consensus::Config;
use consensus::conformance::Node;
use leader_log::Common;
use types::{NodeId, Rng, SlotState};

use super::helpers::Cluster;
use crate::{Message, Zab};

/// Checks that the sender's disk already holds the epochs and entries that `message` depends on (`DurableBeforeReply`).
fn check_durable(node: &Node<Zab>, _to: NodeId, message: &Message) -> Result<(), String> {
    let SlotState::Ok(meta) = &node.disk.meta else { return Ok(()) };
    let (core, last) = (&node.core, node.disk.last());
    let is_durable = match message {
        Message::AckEpoch { epoch, history, .. } => {
            // If the sender has moved on to a later epoch, it may have truncated the history that it reports.
            meta.accepted >= *epoch && (last >= history.last.slot || core.epoch.number > *epoch)
        }
        Message::Lead { epoch, .. } => meta.accepted >= *epoch,
        Message::Common(Common::Append { epoch, .. }) => meta.current >= epoch.number,
        Message::Common(Common::Appended { epoch, matched, .. }) if *epoch == core.epoch => {
            // An acknowledgement that covers the initial history, which ends at `start`, also says that the follower has adopted it.
            let has_history = core.following.start.is_some_and(|start| *matched >= start);
            last >= *matched && (!has_history || meta.current == epoch.number)
        }
        _ => true,
    };
    if is_durable {
        Ok(())
    } else {
        Err(format!("{:?} sent {message:?} before it was durable", node.config.id))
    }
}

/// Runs three or five replicas with lost and reordered messages, slow disks and crashes.
fn run_with_faults(seed: u64, plant: &dyn Fn(&mut Config)) -> Cluster {
    let nodes = 3 + 2 * (seed % 2);
    let mut cluster = Cluster::with(nodes, |config| {
        config.checkpoint_entries = 10;
        config.retained_entries = 3;
        plant(config);
    });
    cluster.message_check = Some(check_durable);
    let mut rng = Rng::new(seed);
    for round in 0..1_000 {
        let node = rng.between(1, nodes);
        cluster.now = cluster.now + Duration::from_millis(rng.below(20));
        match rng.below(100) {
            0..60 => drop(cluster.pick_message(&mut rng).map(|next| cluster.deliver(next))),
            // Lose a message.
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
fn no_message_is_sent_before_it_is_durable() {
    for seed in 0..200 {
        let mut cluster = run_with_faults(seed, &|_| {});
        cluster.assert_safe();
        for node in 1..=cluster.nodes.len() as u64 {
            cluster.restore(node);
        }
        cluster.commit("after");
        cluster.await_agreement();
    }
}

/// Tests the test: each of these injected bugs acts on a write before it is durable, and the random runs must detect it.
#[cfg(development)]
#[test]
fn replicas_that_do_not_wait_for_the_disk_are_caught() {
    use crate::Planted::{AcceptsEarly, AcksNewLeaderEarly, LeadsEarly};
    for bug in [AcceptsEarly, AcksNewLeaderEarly, LeadsEarly] {
        let plant = |config: &mut Config| config.planted = Some(bug.id());
        let is_seen = (0..100).any(|seed| run_with_faults(seed, &plant).checker.violation.is_some());
        assert!(is_seen, "{bug:?} went unnoticed in 100 seeds");
    }
}
