//! What a reshard sends through the logs of the shards, and what they answer.

use bytes::Bytes;
use types::{Reader, Wire, WireError};

use super::slot_set::{SlotRange, SlotSet};
use crate::request::Commands;

/// One step of a reshard. It may be applied any number of times, and at any later time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Only asks for a [`Report`].
    Inspect,
    /// Gives a new shard scripts, functions or settings. It has no effect once the shard is assigned.
    Seed(Commands),
    /// Enters an epoch. A shard that was never assigned owns `slots` from then on, unless it has keys outside database 0.
    Assign {
        /// The reshard's.
        epoch: u32,
        /// The shard's slots before the reshard.
        slots: SlotSet,
    },
    /// Stops writes to slots of the source, and begins a new attempt to move them.
    Freeze {
        /// The reshard's.
        epoch: u32,
        /// Which.
        slots: SlotRange,
    },
    /// Stages keys in the target.
    Load(Chunk),
    /// Makes the source give up the frozen slots, and keep their keys where no command sees them. Before
    /// `Feature::RepairableReshards` it is refused.
    Surrender(Attempt),
    /// Makes the source give up the frozen or surrendered slots, and delete their keys.
    Release(Attempt),
    /// Makes the target own the staged slots and their keys.
    Activate {
        /// The attempt that staged them.
        attempt: Attempt,
        /// The source's time. The target's does not stay behind it, so that no expired key comes back.
        now_ms: i64,
    },
    /// Tells the shard what the others hold. Before `Feature::ElasticShards` it is refused.
    Share(MemoryShare),
}

/// How a shard shares `maxmemory` with the others of its keyspace. By default it does not: the limit holds for it alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryShare {
    /// The size of the other shards.
    pub bytes_elsewhere: u64,
    /// The number of other shards.
    pub other_shards: u32,
}

impl MemoryShare {
    /// The shard's part of `limit`: what the others leave. A cache may always grow to an equal part, and the larger shards then evict.
    pub(crate) fn of(self, limit: u64, evicts: bool) -> u64 {
        let floor = if evicts { limit / (u64::from(self.other_shards) + 1) } else { 0 };
        limit.saturating_sub(self.bytes_elsewhere).max(floor)
    }
}

/// One attempt to move a range of slots. Its number is the fencing token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The reshard's.
    pub epoch: u32,
    /// What moves.
    pub slots: SlotRange,
    /// From 1, counted by the source.
    pub number: u32,
}

/// A part of the keys of an attempt. A large key spans several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Whose it is.
    pub attempt: Attempt,
    /// Its position, from 0.
    pub index: u32,
    /// Whether the copy is complete with it.
    pub is_last: bool,
    /// Keys in the pieces that snapshots use.
    pub pieces: Bytes,
}

/// A shard after a step. It is encoded in [`Outcome::replies`](crate::Outcome::replies).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Whether the step took effect, now or before.
    pub is_accepted: bool,
    /// 0 if it was never assigned.
    pub epoch: u32,
    /// The slots that it owns, frozen ones included.
    pub owned: SlotSet,
    /// What it has frozen. If it does not own those slots, it has surrendered them.
    pub outgoing: Option<Attempt>,
    /// What it stages.
    pub incoming: Option<Attempt>,
    /// Its time.
    pub now_ms: i64,
}

types::wire_fields! {
    Attempt { epoch, slots, number }
    MemoryShare { bytes_elsewhere, other_shards }
    Chunk { attempt, index, is_last, pieces }
    Report { is_accepted, epoch, owned, outgoing, incoming, now_ms }
}

impl Wire for Step {
    fn encode(&self, out: &mut Vec<u8>) {
        fn tagged(tag: u8, body: &impl Wire, out: &mut Vec<u8>) {
            out.push(tag);
            body.encode(out);
        }
        match self {
            Step::Inspect => out.push(0),
            Step::Seed(commands) => tagged(1, commands, out),
            Step::Assign { epoch, slots } => {
                tagged(2, epoch, out);
                slots.encode(out);
            }
            Step::Freeze { epoch, slots } => {
                tagged(3, epoch, out);
                slots.encode(out);
            }
            Step::Load(chunk) => tagged(4, chunk, out),
            Step::Release(attempt) => tagged(5, attempt, out),
            Step::Activate { attempt, now_ms } => {
                tagged(6, attempt, out);
                now_ms.encode(out);
            }
            Step::Share(share) => tagged(7, share, out),
            Step::Surrender(attempt) => tagged(8, attempt, out),
        }
    }

    fn decode(input: &mut Reader) -> Result<Step, WireError> {
        Ok(match u8::decode(input)? {
            0 => Step::Inspect,
            1 => Step::Seed(Wire::decode(input)?),
            2 => Step::Assign { epoch: Wire::decode(input)?, slots: Wire::decode(input)? },
            3 => Step::Freeze { epoch: Wire::decode(input)?, slots: Wire::decode(input)? },
            4 => Step::Load(Wire::decode(input)?),
            5 => Step::Release(Wire::decode(input)?),
            6 => Step::Activate { attempt: Wire::decode(input)?, now_ms: Wire::decode(input)? },
            7 => Step::Share(Wire::decode(input)?),
            8 => Step::Surrender(Wire::decode(input)?),
            tag => return Err(WireError::Tag { what: "step of a reshard", tag }),
        })
    }
}
