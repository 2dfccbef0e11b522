//! What a reshard sends through the logs of the shards, and what they answer.

use bytes::Bytes;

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

types::wire_enum!(Step as "step of a reshard" {
    0 => Inspect,
    1 => Seed(commands),
    2 => Assign { epoch, slots },
    3 => Freeze { epoch, slots },
    4 => Load(chunk),
    5 => Release(attempt),
    6 => Activate { attempt, now_ms },
    7 => Share(share),
    8 => Surrender(attempt),
});
