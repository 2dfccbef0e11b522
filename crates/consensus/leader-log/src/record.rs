//! The durable state that all protocols share: the record of a log slot, and the shared part of the meta record.
//!
//! A *slot* is a log index, and an *epoch* is a term, ballot or view. The *meta record* is the durable state besides the log, such as the
//! epoch and the vote.

use consensus::{Entry, EntryKind};
use types::{Epoch, WallTime};

/// What one slot of the log holds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Record {
    /// The epoch of the leader that proposed the entry.
    pub epoch: Epoch,
    /// The entry.
    pub entry: Entry,
}

/// The part of the durable meta record that all leader-based protocols share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HardState {
    /// The latest timestamp of any entry so far. It keeps timestamps from going back after the log has been compacted.
    pub wall: WallTime,
    /// Whether the replica has lost durable state that has not been repaired.
    pub integrity: Integrity,
    /// Identifies this disk. It is drawn at random when the disk is new, and is never 0 once written.
    pub incarnation: u64,
    /// Whether bootstrap is complete: a committed configuration records the `incarnation` of every voter. Until then, a quorum is all
    /// voters, because a voter with a wiped disk could not be told from one that has never run.
    pub founded: bool,
}

/// Which durable state a replica has lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Integrity {
    /// None.
    #[default]
    Intact,
    /// Log records are lost. The replica may have acknowledged them, so it does not vote until it has them back.
    LogLost,
    /// The meta record is lost. The replica may have voted in any epoch, so it never counts towards a quorum again.
    MetaLost,
}

/// Identifies the disk and the process run that a reply comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Stamp {
    /// The disk's [`HardState::incarnation`]. A member with another disk has forgotten its votes and entries.
    pub incarnation: u64,
    /// Drawn at random at each start. When it changes, the leader discards earlier acknowledgements, because the restart may have lost
    /// writes.
    pub session: u64,
}

/// The fixed overhead that is added to a record's payload size, so that empty entries count against the size limits too.
const RECORD_OVERHEAD_BYTES: u64 = 64;

impl Record {
    /// The size of this record as counted by flow control, the cache and the other size limits.
    #[inline]
    pub fn cost_bytes(&self) -> u64 {
        self.entry.payload.len() as u64 + RECORD_OVERHEAD_BYTES
    }

    /// The entry's timestamp. Only a batch of commands has one, at the start of its payload.
    pub fn wall(&self) -> Option<WallTime> {
        match self.entry.kind {
            EntryKind::Noop | EntryKind::Membership => None,
            EntryKind::Commands => {
                self.entry.payload.first_chunk().map(|stamp| WallTime(i64::from_le_bytes(*stamp)))
            }
        }
    }
}

types::wire_fields! {
    Record { epoch, entry }
    HardState { wall, integrity, incarnation, founded }
    Stamp { incarnation, session }
}

types::wire_enum!(Integrity as "integrity" {
    0 => Intact,
    1 => LogLost,
    2 => MetaLost,
});
