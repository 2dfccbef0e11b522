//! What is durable at every replica: a record for each slot, and what it remembers of itself.

use consensus::{Entry, EntryKind};
use types::{Epoch, Reader, WallTime, Wire, WireError};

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
    /// No entry below the log has a later time than this.
    pub wall: WallTime,
    /// Whether it ever lost something durable that it has not got back.
    pub integrity: Integrity,
    /// The number of this disk, drawn at random when it was new; never 0 once it is written.
    pub incarnation: u64,
    /// A committed configuration pins the disks of all voters. Until this is known, everybody is needed for everything.
    pub founded: bool,
}

/// How much of what a replica once made durable it still has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Integrity {
    /// All of it.
    #[default]
    Intact,
    /// Log records are lost. It may have acknowledged them, so it does not vote until it has them back.
    LogLost,
    /// The meta record is lost. It may have promised anything in any epoch, so it never counts towards any quorum again.
    MetaLost,
}

/// Which memory of a replica speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Stamp {
    /// The disk: [`HardState::incarnation`]. Another disk under the same id knows nothing of what this one promised.
    pub incarnation: u64,
    /// The start: drawn at random whenever the replica starts. A disk may forget what it had confirmed.
    pub session: u64,
}

/// Bytes that a record is taken to cost besides its payload.
const RECORD_OVERHEAD_BYTES: u64 = 64;

impl Record {
    /// What this record counts in windows, limits and caches.
    pub fn cost_bytes(&self) -> u64 {
        self.entry.payload.len() as u64 + RECORD_OVERHEAD_BYTES
    }

    /// The time on the entry, if it has one. A batch begins with it.
    pub fn wall(&self) -> Option<WallTime> {
        match self.entry.kind {
            EntryKind::Noop | EntryKind::Membership => None,
            EntryKind::Commands => WallTime::decode(&mut Reader::new(self.entry.payload.clone())).ok(),
        }
    }
}

types::wire_fields! {
    Record { epoch, entry }
    HardState { wall, integrity, incarnation, founded }
    Stamp { incarnation, session }
}

impl Wire for Integrity {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(match self {
            Integrity::Intact => 0,
            Integrity::LogLost => 1,
            Integrity::MetaLost => 2,
        });
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        match u8::decode(input)? {
            0 => Ok(Integrity::Intact),
            1 => Ok(Integrity::LogLost),
            2 => Ok(Integrity::MetaLost),
            tag => Err(WireError::Tag { what: "integrity", tag }),
        }
    }
}
