//! The durable log: the records of consecutive slots, and one meta record.
//!
//! ```text
//!   append* ──▶ pending ──sync──▶ one batch in the newest segment ──▶ read by slot
//!                                 │ head │ records │ tail │
//!   open ──▶ batches in order ──▶ Ok, Missing or Damaged, per slot
//! ```
//!
//! Invariants:
//! - `DurableAfterSync`: what was appended is durable when `sync` returns; after an error the log refuses everything.
//! - `AtomicBatch`: after a crash, what was appended between two syncs is there as a whole, or not at all.
//! - `IntactOrDamaged`: a record is read back as it was written, or its slot is `Damaged`. Damage never yields another record or a
//!   shorter log, and one damaged sector costs only the records in it.
//! - `CutIsDamage`: a segment that is shorter than a batch in it says that it was has lost its end, which is damage.
//! - `TornIsNotDamage`: a batch that a crash tore was never acknowledged, so it is dropped and not reported as damage.
//! - `DamageOutlivesRecovery`: damage is reported until the log's owner has repaired it; recovery erases only what was torn.
//! - `ScrubFindsDamage`: a scrub finds what was damaged after the log was opened, before a second fault makes it worse.
//! - `OpenIsTotal`: no bytes on the disk make `open` panic, loop, or take more memory than the size of the files.
//!
//! Asserted at each write:
//! - `LogContiguous`: a record is written at most one slot above the last, and not below the first.
//! - `RecordsWithinBounds`: each append leaves the bounds that its operations imply, and no record outside them.
//! - `SyncStoresAll`: a sync writes every pending record, into sectors that were allocated for the batch.
//!
//! The format is specified in `docs/internals/storage-format.md`.

mod api;
mod batch;
mod continuation;
mod description;
#[cfg(development)]
pub mod fuzzing;
#[cfg(development)]
pub(crate) mod planted;
mod read;
mod recover;
mod scrub;
mod sector;
mod segment;
mod state;
#[cfg(test)]
mod tests;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use types::{Rope, Slot};

pub use api::{Identity, LogOp, LogOptions, OpenLogError, ReadLogError, Recovery, WriteLogError};
pub use continuation::{JournalEntry, JournalMark, JournalSource, JournalStream};
#[cfg(development)]
pub use planted::Planted;
pub use scrub::{ScrubCursor, ScrubDamage, Scrubbed};
pub(crate) use segment::remove_all;

use crate::{Disk, DiskError};
use continuation::Continuation;
use segment::{HEADER_SECTORS, Segment};
use state::{Chain, Location, State};
use write::Pending;

/// A log on a disk. It keeps no records in memory beyond those that are not synced yet.
pub struct Log<D: Disk> {
    disk: D,
    identity: Identity,
    options: LogOptions,
    /// By number, without gaps; the last one is written.
    segments: BTreeMap<u64, Segment<D::File>>,
    /// The number of the segment that is written.
    current: u64,
    /// Where the next batch goes in it.
    next_sector: u64,
    /// Whether that segment was found too short for what it held. If it grew, a lost batch could be found again, in the place of a later one.
    is_too_short: bool,
    /// Whether that segment was created from a prepared file. It then ends where the file does.
    is_prepared: bool,
    /// Whether the disk has been asked to prepare the segment after it.
    is_next_announced: bool,
    chain: Chain,
    state: State<Entry>,
    pending: Pending,
    encoder: batch::Encoder,
    /// `None` unless the last batch has a mark.
    continuation: Option<Continuation>,
    /// Sectors whose damage was reported when the log was opened, by segment and number.
    faulty: BTreeSet<(u64, u64)>,
    /// Set while the disk is being written, and for ever if that fails, so that the log refuses everything afterwards.
    failed: bool,
    /// What a planted bug writes instead of the meta record.
    #[cfg(development)]
    previous_meta: types::SlotState<bytes::Bytes>,
}

/// The record of a slot.
#[derive(Clone, Debug)]
enum Entry {
    Stored(Location),
    /// Appended as operation `index` of the next batch, and not synced yet.
    Pending {
        index: usize,
        record: Rope,
    },
}

impl Entry {
    fn len(&self) -> u64 {
        match self {
            Entry::Stored(place) => u64::from(place.len),
            Entry::Pending { record, .. } => record.len() as u64,
        }
    }
}

impl<D: Disk> Log<D> {
    fn empty(disk: D, identity: Identity, options: LogOptions) -> Log<D> {
        Log {
            disk,
            identity,
            options,
            segments: BTreeMap::new(),
            current: 1,
            next_sector: HEADER_SECTORS,
            is_too_short: false,
            is_prepared: false,
            is_next_announced: false,
            chain: Chain::START,
            state: State::default(),
            pending: Pending::default(),
            encoder: batch::Encoder::default(),
            continuation: None,
            faulty: BTreeSet::new(),
            failed: false,
            #[cfg(development)]
            previous_meta: types::SlotState::Missing,
        }
    }

    /// Whose log `disk` holds; `None` if it has no segment with a readable header.
    ///
    /// # Errors
    /// The directory or a file cannot be opened.
    pub fn stored_identity(disk: &D) -> Result<Option<Identity>, DiskError> {
        segment::stored_identity(disk)
    }

    /// The first slot that the log holds or will hold: one above what has been compacted or reset.
    pub fn first(&self) -> Slot {
        self.state.first
    }

    /// The last slot that the log holds; one below [`first`](Log::first) if it is empty.
    pub fn last(&self) -> Slot {
        self.state.last
    }

    /// Bytes of all segment files.
    pub fn size_bytes(&self) -> u64 {
        self.segments.values().map(|segment| segment.bytes).sum()
    }
}

impl<D: Disk> fmt::Debug for Log<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log")
            .field("first", &self.state.first)
            .field("last", &self.state.last)
            .field("segments", &self.segments.keys())
            .field("next_batch", &self.chain.next)
            .field("failed", &self.failed)
            .finish_non_exhaustive()
    }
}
