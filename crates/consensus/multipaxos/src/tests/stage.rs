//! What the stories of this protocol need besides the common cluster: to choose who leads, and to read messages.

use std::time::Duration;

use consensus::conformance::{Cluster, Envelope, Node, n};
use consensus::{Config, Entry, EntryKind, Protocol, Role};
use leader_log::{Common, Record};
use types::{Epoch, NodeId, Slot, SlotState};

use crate::record::is_blank;
use crate::{Message, MultiPaxos};

pub type Stage = Cluster<MultiPaxos>;

/// `nodes` voters under the eyes of [`durable_first`].
pub fn stage(nodes: u64, adjust: impl Fn(&mut Config)) -> Stage {
    let mut cluster = Cluster::with(nodes, adjust);
    cluster.message_check = Some(durable_first);
    cluster
}

/// R3: whatever leaves rests on what this replica's disk already holds.
pub fn durable_first(node: &Node<MultiPaxos>, to: NodeId, message: &Message) -> Result<(), String> {
    let promised = node.disk.meta.clone().ok().map_or(Epoch::default(), |meta| meta.promised);
    let accepted_in = |slot: Slot| match node.disk.log.get(&slot) {
        Some(SlotState::Ok(record)) => record.epoch,
        _ => Epoch::default(),
    };
    let is_durable = match message {
        Message::Prepare { ballot, .. } | Message::Promise { ballot, .. } => promised >= *ballot,
        Message::Accepted { ballot, first, last, .. } => {
            promised >= *ballot && (first.0..=last.0).all(|slot| accepted_in(Slot(slot)) >= *ballot)
        }
        Message::Common(Common::Appended { epoch, .. }) => promised >= *epoch,
        _ => true,
    };
    if is_durable { Ok(()) } else { Err(format!("{:?} told {to:?} too early: {message:?}", node.config.id)) }
}

/// Lets `id` win phase 1, if the others can be made to promise; what it says as a leader stays in the bag.
pub fn elect_silently(cluster: &mut Stage, id: u64) {
    // It may have to learn of a later ballot first.
    for _ in 0..4 {
        if cluster.role(id) == Role::Leader {
            return;
        }
        // Long enough for everybody to have forgotten the last leader.
        cluster.now = cluster.now + Duration::from_secs(1);
        let deadline = cluster.node(id).core.deadline().expect("a node that waits for something");
        cluster.now = cluster.now.max(cluster.true_time(id, deadline));
        cluster.timer(id);
        while cluster.role(id) != Role::Leader
            && let Some(envelope) = cluster.in_flight.pop_front()
        {
            cluster.deliver(envelope);
        }
    }
}

/// Lets `id` lead, and everybody hear of it.
pub fn elect(cluster: &mut Stage, id: u64) {
    elect_silently(cluster, id);
    cluster.deliver_all();
}

/// Takes the messages that match out of the bag.
pub fn take(
    cluster: &mut Stage,
    matches: impl Fn(&Envelope<MultiPaxos>) -> bool,
) -> Vec<Envelope<MultiPaxos>> {
    let (taken, left) = std::mem::take(&mut cluster.in_flight).into_iter().partition(|it| matches(it));
    cluster.in_flight = left;
    taken.into()
}

/// Delivers everything but what matches, which is lost.
pub fn deliver_but(cluster: &mut Stage, is_lost: impl Fn(&Envelope<MultiPaxos>) -> bool) {
    while let Some(next) = cluster.in_flight.pop_front() {
        if !is_lost(&next) {
            cluster.deliver(next);
        }
    }
}

/// Whether a message asks `to` to accept something at `slot`.
pub fn accepts(envelope: &Envelope<MultiPaxos>, to: u64, slot: u64) -> bool {
    let Message::Common(Common::Append { prev, entries, .. }) = &envelope.message else { return false };
    envelope.to == n(to) && (prev.0 + 1..=prev.0 + entries.len() as u64).contains(&slot)
}

/// A command as an accepted value.
pub fn value(text: &str, ballot: Epoch) -> Record {
    let number = text.bytes().fold(1_000, |number, byte| number * 256 + u64::from(byte));
    let commands = vec![consensus::conformance::command(number, text)];
    let payload = types::Wire::to_bytes(&types::Batch { wall: types::WallTime(0), commands });
    Record { epoch: ballot, entry: Entry { kind: EntryKind::Commands, payload } }
}

/// Writes what a node has accepted from slot 1 on to its disk, by ballot and text, and restarts it with this promise.
pub fn give(cluster: &mut Stage, id: u64, promised: Epoch, accepted: &[Option<(Epoch, &str)>]) {
    cluster.crash(id);
    let blank = crate::record::blank;
    let record = |it: &Option<(Epoch, &str)>| it.map_or_else(blank, |(ballot, text)| value(text, ballot));
    let disk = &mut cluster.node(id).disk;
    disk.log = (1..).map(Slot).zip(accepted.iter().map(|it| SlotState::Ok(record(it)))).collect();
    let mut meta = <MultiPaxos as consensus::Consensus>::numbered(id);
    meta.promised = promised;
    disk.meta = SlotState::Ok(meta);
    cluster.restart(id);
}

/// The ballot `number` of node `proposer`.
pub fn ballot(number: u64, proposer: u64) -> Epoch {
    Epoch { number, proposer: n(proposer) }
}

/// What a node's disk holds at a slot: `None` for a blank.
pub fn on_disk(cluster: &mut Stage, id: u64, slot: u64) -> Option<Record> {
    let record = cluster.node(id).disk.log.get(&Slot(slot))?.clone().ok()?;
    (!is_blank(&record)).then_some(record)
}

/// Accuses whoever leads in a ballot that its own disk does not know.
pub fn judge_leaders(cluster: &mut Stage) {
    let early = cluster.nodes.values().find(|node| {
        let promised = node.disk.meta.clone().ok().map_or(Epoch::default(), |meta| meta.promised);
        node.core.leads() && promised < node.core.epoch
    });
    let early = early.map(|node| format!("{:?} leads before its ballot is durable", node.config.id));
    early.into_iter().for_each(|broken| cluster.checker.report(broken));
}
