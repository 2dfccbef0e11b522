//! `x.log`: the bounds of a replica's log, and the slots written since the previous event.

use std::collections::BTreeMap;
use std::hash::Hash;

use consensus::{Consensus, EntryKind, Recovered, StoreOp};
use event_schema::{Details, Kind, Value};
use types::{Batch, Fingerprinter, Slot, SlotState, Wire};

use crate::command::describe_all;
use crate::{Describe, Observation};

/// Follows the writes that a core asks of its disk, whether or not they are synced yet.
#[derive(Debug)]
pub(crate) struct LogInspector {
    first: Slot,
    last: Slot,
    unreported: BTreeMap<Slot, Summary>,
    /// The first, last and committed slot of the previous event.
    reported: Option<[Slot; 3]>,
    describe: Describe,
}

/// What a slot holds: an epoch, a word or a short digest, and its commands in words if it has any.
type Summary = (u64, String, Option<String>);

impl LogInspector {
    pub fn new<P: Consensus>(recovered: &Recovered<P>, describe: Describe) -> LogInspector {
        let summaries = recovered.log.iter().map(|slot| match slot {
            SlotState::Ok(record) => summarise::<P>(record, describe),
            SlotState::Missing => gap(),
            SlotState::Damaged => (0, "lost".to_owned(), None),
        });
        LogInspector {
            first: recovered.first,
            last: recovered.first.prev().plus(recovered.log.len() as u64),
            unreported: (recovered.first.0..).map(Slot).zip(summaries).collect(),
            reported: None,
            describe,
        }
    }

    pub fn write<P: Consensus>(&mut self, op: &StoreOp<P>) {
        match op {
            StoreOp::SetMeta(_) => {}
            StoreOp::Put(slot, record) => {
                self.last = self.last.max(*slot);
                self.unreported.insert(*slot, summarise::<P>(record, self.describe));
            }
            StoreOp::TruncateFrom(slot) => self.last = self.last.min(slot.prev()),
            StoreOp::CompactTo(slot) => self.first = self.first.max(slot.next()),
            StoreOp::ResetTo { at } => (self.first, self.last) = (at.next(), *at),
        }
        self.last = self.last.max(self.first.prev());
    }

    pub fn observe(&mut self, committed: Slot) -> Option<Observation> {
        let bounds = [self.first, self.last, committed];
        if self.reported.replace(bounds) == Some(bounds) && self.unreported.is_empty() {
            return None;
        }
        let written: Vec<Value> = std::mem::take(&mut self.unreported)
            .into_iter()
            .map(|(slot, (epoch, value, commands))| {
                Value::List(
                    [slot.into(), epoch.into(), value.into()]
                        .into_iter()
                        .chain(commands.map(Value::from))
                        .collect(),
                )
            })
            .collect();
        let details =
            Details::none().field("first", self.first).field("last", self.last).field("committed", committed);
        Some((Kind::Extension("log".into()), details.field("written", written)))
    }
}

/// The contract hides a record's epoch from drivers, so this decodes the two formats that exist.
fn summarise<P: Consensus>(record: &P::Record, describe: Describe) -> Summary {
    let summary = if P::NAME == pbft::Pbft::NAME {
        pbft::Record::from_bytes(record.to_bytes()).ok().and_then(|record| summarise_pbft(&record, describe))
    } else {
        P::entry(record).map(|entry| {
            let epoch =
                leader_log::Record::from_bytes(record.to_bytes()).map_or(0, |record| record.epoch.number);
            match entry.kind {
                EntryKind::Noop => (epoch, "noop".to_owned(), None),
                EntryKind::Membership => (epoch, "conf".to_owned(), None),
                EntryKind::Commands => {
                    let batch = Batch::from_bytes(entry.payload.clone()).ok();
                    (
                        epoch,
                        short_digest(&entry.payload),
                        batch.map(|batch| describe_all(&batch.commands, describe)),
                    )
                }
            }
        })
    };
    summary.unwrap_or_else(gap)
}

/// Views count from 0, and epochs from 1.
fn summarise_pbft(record: &pbft::Record, describe: Describe) -> Option<Summary> {
    if record.membership.is_some() {
        return Some((1, "conf".to_owned(), None));
    }
    let proven = |proof: &Option<pbft::Certificate>| proof.as_ref().map(|proof| (proof.view, proof.digest));
    let accepted = record.accepted.map(|vote| (vote.view, vote.digest));
    let (view, digest) = proven(&record.committed).or(accepted).or(proven(&record.prepared))?;
    let epoch = view.saturating_add(1);
    if digest == pbft::Digest::NULL {
        return Some((epoch, "noop".to_owned(), None));
    }
    // A replica may have voted for a digest whose batch it still has to fetch.
    let commands = record.batches.iter().find(|named| named.digest == digest).map(|named| {
        let commands: Vec<_> =
            named.batch.requests.iter().flat_map(|request| request.commands.clone()).collect();
        describe_all(&commands, describe)
    });
    Some((epoch, short_digest(&digest), commands))
}

fn gap() -> Summary {
    (0, "gap".to_owned(), None)
}

fn short_digest(value: &impl Hash) -> String {
    let mut hasher = Fingerprinter::default();
    value.hash(&mut hasher);
    format!("{:04x}", hasher.finish128() & 0xffff)
}
