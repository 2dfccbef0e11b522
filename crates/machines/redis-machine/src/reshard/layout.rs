//! What the catalog records about a keyspace's slots.
//!
//! ```text
//!   begin ──▶ preparing ──▶ prepared: transfers are recorded ──▶ finish
//!                               └─ cancel ──▶ all shards enter the next epoch ──▶ settled: the frozen slots move ──▶ finish
//! ```

use types::{Reader, Wire, WireError};

use super::slot_map::{SlotMap, Transfer};
use super::slot_set::SlotSet;
use super::step::Report;
use crate::slot::ShardPosition;

/// How front-ends find the shard of a slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// How many reshards have been prepared, and how many of those were cancelled.
    pub epoch: u32,
    /// Where the slots were when progress was last recorded.
    pub map: SlotMap,
    /// The reshard that is running.
    pub reshard: Option<Reshard>,
}

/// A change of the number of shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reshard {
    /// The number of shards before.
    pub shards_before: u32,
    /// Where the slots will be.
    pub wanted: SlotMap,
    /// How many move in all.
    pub slots_total: u32,
    /// Whether every shard has entered the new epoch, and the added ones have the scripts, functions and settings.
    pub is_prepared: bool,
    /// How far it is cancelled. Only from `Feature::ReplicaRepair` on: an earlier release cannot read that.
    pub cancellation: Option<Cancellation>,
    /// What it waits for, if it cannot go on.
    pub obstacle: Option<String>,
}

/// A cancelled reshard moves no further slots, and leaves those that have moved where they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cancellation {
    /// A mover may still be at work on the first pending transfer, so that stays in `wanted`.
    Requested,
    /// `wanted` is final.
    Settled,
}

/// The tag of each in the catalog is its position.
const STAGES: [(bool, Option<Cancellation>); 5] = [
    (false, None),
    (true, None),
    (false, Some(Cancellation::Settled)),
    (true, Some(Cancellation::Requested)),
    (true, Some(Cancellation::Settled)),
];

types::wire_fields! { Layout { epoch, map, reshard } }

impl Wire for Reshard {
    fn encode(&self, out: &mut Vec<u8>) {
        let stage = STAGES.iter().position(|stage| *stage == (self.is_prepared, self.cancellation));
        self.shards_before.encode(out);
        self.wanted.encode(out);
        self.slots_total.encode(out);
        out.push(stage.expect("no mover runs before a reshard is prepared") as u8);
        self.obstacle.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Reshard, WireError> {
        let shards_before = Wire::decode(input)?;
        let wanted = Wire::decode(input)?;
        let slots_total = Wire::decode(input)?;
        let tag = u8::decode(input)?;
        let &(is_prepared, cancellation) =
            STAGES.get(usize::from(tag)).ok_or(WireError::Tag { what: "stage of a reshard", tag })?;
        Ok(Reshard {
            shards_before,
            wanted,
            slots_total,
            is_prepared,
            cancellation,
            obstacle: Wire::decode(input)?,
        })
    }
}

impl Layout {
    /// That of a keyspace that was created with `shards` shards.
    pub fn initial(shards: usize) -> Layout {
        Layout { epoch: 0, map: SlotMap::initial(shards), reshard: None }
    }

    /// Whether the keyspace acts as a Redis Cluster. One that did goes on doing so with a single shard, for the sake of its clients.
    pub fn is_cluster(&self) -> bool {
        self.epoch > 0 || self.map.shard_count() > 1
    }

    /// Whether slots may be moving.
    pub fn is_moving(&self) -> bool {
        self.moving_to().is_some()
    }

    /// How many shards front-ends use.
    pub fn shard_count(&self) -> usize {
        self.map.shard_count().max(self.moving_to().map_or(0, SlotMap::shard_count))
    }

    /// How many groups the keyspace needs.
    pub fn group_count(&self) -> usize {
        match &self.reshard {
            Some(reshard) => reshard.wanted.shard_count().max(reshard.shards_before as usize),
            None => self.map.shard_count(),
        }
    }

    /// How many shards share the quota. During a reshard each may hold the larger of its old and new share.
    pub fn quota_shares(&self) -> usize {
        match &self.reshard {
            Some(reshard) => reshard.wanted.shard_count().min(reshard.shards_before as usize),
            None => self.map.shard_count(),
        }
    }

    /// The shard that a slot has reached, if it has moved since progress was recorded.
    pub fn destination(&self, slot: usize) -> usize {
        self.moving_to().unwrap_or(&self.map).shard_of(slot)
    }

    /// What a batch for `shard` carries.
    pub fn position(&self, shard: usize) -> Option<ShardPosition> {
        let (index, count) = (shard as u16, self.shard_count() as u16);
        self.is_cluster().then_some(ShardPosition { index, count, epoch: self.epoch })
    }

    /// The transfers that are not recorded as done, in the order in which they are made.
    pub fn pending(&self) -> Vec<Transfer> {
        self.reshard.as_ref().map_or_else(Vec::new, |reshard| self.map.transfers(&reshard.wanted))
    }

    /// How many slots they have.
    pub fn slots_pending(&self) -> usize {
        self.pending().iter().map(|transfer| transfer.slots.len()).sum()
    }

    /// Begins a reshard. None may be running.
    pub fn begin(&mut self, shards: usize) {
        self.begin_towards(self.map.resized(shards));
    }

    /// Begins a reshard to any map. None may be running.
    pub fn begin_towards(&mut self, wanted: SlotMap) {
        let slots_total: usize =
            self.map.transfers(&wanted).iter().map(|transfer| transfer.slots.len()).sum();
        self.reshard = Some(Reshard {
            shards_before: self.map.shard_count() as u32,
            wanted,
            slots_total: slots_total as u32,
            is_prepared: false,
            cancellation: None,
            obstacle: None,
        });
    }

    /// Cancels the running reshard, unless that was done before. The added shards that can have no slot yet are given up.
    pub fn cancel(&mut self) {
        let under_way = self.pending().first().copied().filter(|_| self.is_moving());
        let stage = if self.is_moving() { Cancellation::Requested } else { Cancellation::Settled };
        if self.cancellation().is_none() {
            self.narrow(under_way.as_slice(), stage);
        }
    }

    /// Gives up the slots that have not begun to move, and enters the next epoch. Each shard that the layout uses must have entered it,
    /// and `reports` are their answers to that (`CancelledAfterFence`).
    pub fn settle_cancellation(&mut self, reports: &[Report]) {
        if self.cancellation() != Some(Cancellation::Requested) {
            return;
        }
        let mut begun = Vec::new();
        for transfer in self.pending() {
            let Report { owned, outgoing, .. } = &reports[transfer.source];
            let mut staying = owned.clone();
            outgoing.iter().for_each(|attempt| staying.remove(attempt.slots));
            let leaving = SlotSet::from(transfer.slots).without(&staying);
            begun.extend(leaving.ranges().iter().map(|&slots| Transfer { slots, ..transfer }));
        }
        self.narrow(&begun, Cancellation::Settled);
        self.epoch += 1;
    }

    /// How far the running reshard is cancelled.
    pub fn cancellation(&self) -> Option<Cancellation> {
        self.reshard.as_ref()?.cancellation
    }

    /// Makes `kept` the only pending transfers.
    fn narrow(&mut self, kept: &[Transfer], stage: Cancellation) {
        let given_up = self.slots_pending() - kept.iter().map(|transfer| transfer.slots.len()).sum::<usize>();
        let Some(reshard) = &mut self.reshard else { return };
        reshard.wanted = self.map.clone();
        kept.iter().for_each(|transfer| reshard.wanted.record(*transfer));
        reshard.slots_total -= given_up as u32;
        (reshard.cancellation, reshard.obstacle) = (Some(stage), None);
    }

    /// The epoch of the running reshard.
    pub fn reshard_epoch(&self) -> Option<u32> {
        self.reshard.as_ref().map(|reshard| self.epoch + u32::from(!reshard.is_prepared))
    }

    /// Lets front-ends use the added shards, and slots move.
    pub fn mark_prepared(&mut self) {
        if let Some(reshard) = self.reshard.as_mut().filter(|reshard| !reshard.is_prepared) {
            reshard.is_prepared = true;
            self.epoch += 1;
        }
    }

    fn moving_to(&self) -> Option<&SlotMap> {
        self.reshard.as_ref().filter(|reshard| reshard.is_prepared).map(|reshard| &reshard.wanted)
    }
}
