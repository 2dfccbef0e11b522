//! What the stories of this protocol need besides the common world: to choose who leads, and to read messages.

use std::time::Duration;

use consensus::conformance::{Envelope, Machine, World, n};
use consensus::{Config, Entry, EntryKind, Protocol, Role};
use leader_log::{Common, Record};
use types::{Epoch, NodeId, Slot, SlotState};

use crate::record::is_blank;
use crate::{Message, MultiPaxos};

pub type Stage = World<MultiPaxos>;

/// `nodes` voters under the eyes of [`durable_first`].
pub fn stage(nodes: u64, adjust: impl Fn(&mut Config)) -> Stage {
    let mut world = World::with(nodes, adjust);
    world.witness = Some(durable_first);
    world
}

/// R3: whatever leaves rests on what this replica's disk already holds.
pub fn durable_first(machine: &Machine<MultiPaxos>, to: NodeId, message: &Message) -> Result<(), String> {
    let promised = machine.disk.meta.clone().ok().map_or(Epoch::default(), |meta| meta.promised);
    let accepted_in = |slot: Slot| match machine.disk.log.get(&slot) {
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
    if is_durable {
        Ok(())
    } else {
        Err(format!("{:?} told {to:?} too early: {message:?}", machine.config.id))
    }
}

/// Lets `id` win phase 1, if the others can be made to promise; what it says as a leader stays in the bag.
pub fn elect_silently(world: &mut Stage, id: u64) {
    // It may have to learn of a later ballot first.
    for _ in 0..4 {
        if world.role(id) == Role::Leader {
            return;
        }
        // Long enough for everybody to have forgotten the last leader.
        world.now = world.now + Duration::from_secs(1);
        let deadline = world.machine(id).core.deadline().expect("a node that waits for something");
        world.now = world.now.max(world.world_time(id, deadline));
        world.timer(id);
        while world.role(id) != Role::Leader
            && let Some(envelope) = world.bag.pop_front()
        {
            world.deliver(envelope);
        }
    }
}

/// Lets `id` lead, and everybody hear of it.
pub fn elect(world: &mut Stage, id: u64) {
    elect_silently(world, id);
    world.deliver_all();
}

/// Takes the messages that match out of the bag.
pub fn take(world: &mut Stage, matches: impl Fn(&Envelope<MultiPaxos>) -> bool) -> Vec<Envelope<MultiPaxos>> {
    let (taken, left) = std::mem::take(&mut world.bag).into_iter().partition(|it| matches(it));
    world.bag = left;
    taken.into()
}

/// Delivers everything but what matches, which is lost.
pub fn deliver_but(world: &mut Stage, is_lost: impl Fn(&Envelope<MultiPaxos>) -> bool) {
    while let Some(next) = world.bag.pop_front() {
        if !is_lost(&next) {
            world.deliver(next);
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
pub fn give(world: &mut Stage, id: u64, promised: Epoch, accepted: &[Option<(Epoch, &str)>]) {
    world.crash(id);
    let blank = crate::record::blank;
    let record = |it: &Option<(Epoch, &str)>| it.map_or_else(blank, |(ballot, text)| value(text, ballot));
    let disk = &mut world.machine(id).disk;
    disk.log = (1..).map(Slot).zip(accepted.iter().map(|it| SlotState::Ok(record(it)))).collect();
    let mut meta = <MultiPaxos as consensus::Consensus>::numbered(id);
    meta.promised = promised;
    disk.meta = SlotState::Ok(meta);
    world.restart(id);
}

/// The ballot `number` of node `proposer`.
pub fn ballot(number: u64, proposer: u64) -> Epoch {
    Epoch { number, proposer: n(proposer) }
}

/// What a node's disk holds at a slot: `None` for a blank.
pub fn on_disk(world: &mut Stage, id: u64, slot: u64) -> Option<Record> {
    let record = world.machine(id).disk.log.get(&Slot(slot))?.clone().ok()?;
    (!is_blank(&record)).then_some(record)
}

/// Accuses whoever leads in a ballot that its own disk does not know.
pub fn judge_leaders(world: &mut Stage) {
    let early = world.machines.values().find(|machine| {
        let promised = machine.disk.meta.clone().ok().map_or(Epoch::default(), |meta| meta.promised);
        machine.core.leads() && promised < machine.core.epoch
    });
    let early = early.map(|machine| format!("{:?} leads before its ballot is durable", machine.config.id));
    early.into_iter().for_each(|broken| world.judge.accuse(broken));
}
