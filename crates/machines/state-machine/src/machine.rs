//! The traits of a state machine and of its snapshots.

use bytes::Bytes;
use storage::Space;
use types::{Epoch, Slot, WallTime, Wire};

use crate::checkpoint::{InstallError, Records, Tally};
use crate::header::Header;
use crate::mirror::MirrorChange;
use crate::reply_budget::ReplyBudget;
use crate::version::{Feature, Version};

/// The state cannot be read or written. The replica must stop; no command may cause this.
pub type Fatal = storage::EngineError;

/// A deterministic state machine. The [`Applier`](crate::Applier) calls `begin`, then `apply` for each entry, then `commit`.
pub trait StateMachine: Send + 'static {
    /// What clients propose.
    type Command: Wire;
    /// What a command answers.
    type Reply: Send + 'static;
    /// What a batch of entries did, for watches, wake-ups and timers.
    type Changes: Default + Send;
    /// Reads the committed state from any thread.
    type Reader: Clone + Send + Sync;
    /// The state at one slot.
    type Snapshot: Snapshot;

    /// A batch of entries begins. A machine that stores the header may read it back here, to test what it stored.
    ///
    /// # Errors
    /// [`Fatal`]; likewise below.
    fn begin(&mut self, _header: &mut Header) -> Result<(), Fatal> {
        Ok(())
    }

    /// Executes one entry's commands, already deduplicated, and pushes exactly one reply for each. `None` stands for a command
    /// that is not this machine's: it must change nothing.
    fn apply(
        &mut self,
        at: &EntryContext,
        commands: Vec<Option<Self::Command>>,
        replies: &mut Vec<Self::Reply>,
    ) -> Result<(), Fatal>;

    /// The group's time was set back to `wall`. For a machine that keeps a time of its own.
    fn reset_time(&mut self, _wall: WallTime) {}

    /// A machine whose replies can be long keeps a budget, and asks it in `apply`.
    fn reply_budget(&mut self) -> Option<&mut ReplyBudget> {
        None
    }

    /// Publishes what was applied. A machine on disk stores `header` in the same atomic write; one in memory can ignore it.
    fn commit(&mut self, header: &Header) -> Result<Self::Changes, Fatal>;

    /// A handle for reads. It stays valid across [`restore`](StateMachine::restore).
    fn reader(&self) -> Self::Reader;

    /// The committed state, whose header is `header`. Cheap to take; later writes do not show in it.
    fn snapshot(&self, header: &Header) -> Result<Self::Snapshot, Fatal>;

    /// Replaces the state by the records of a snapshot, and returns their header.
    ///
    /// # Errors
    /// [`InstallError`]; the machine is not used again.
    fn restore(&mut self, records: &mut Records<'_>) -> Result<Header, InstallError>;

    /// The slot and epoch of a snapshot whose first record this is; `None` if no snapshot begins so.
    fn position(first: &Record) -> Option<(Slot, Epoch)> {
        Header::from_record(first).ok().map(|header| (header.applied, header.epoch))
    }

    /// Whether [`restore`](StateMachine::restore) can decode a record. A peer's checkpoint with any other is refused before the
    /// state is touched.
    fn is_readable(record: &Record) -> bool;

    /// Whether a command is about the cluster that runs the group, and not about its data. A mirror executes its own such commands,
    /// and leaves out those of its source.
    fn is_local(_command: &Self::Command) -> bool {
        false
    }

    /// Takes a step of a mirror. `false` refuses it, and must be the answer of every replica. By default a machine cannot be copied.
    ///
    /// # Errors
    /// [`Fatal`].
    fn mirror(&mut self, change: MirrorChange<'_>) -> Result<bool, Fatal> {
        Ok(matches!(change, MirrorChange::Open { .. }))
    }

    /// Whether a crash interrupted `restore`: the state is empty, is not served, and waits for a checkpoint or the whole log.
    fn is_incomplete(&self) -> bool {
        false
    }
}

/// All that a command may know besides the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryContext {
    /// The entry's slot.
    pub slot: Slot,
    /// The highest time that a leader has stamped on an entry so far. Only [`RESET_TIME`](crate::RESET_TIME) lowers it.
    pub wall: WallTime,
    /// For [`types::Rng`]: the same on every replica, and different for every entry.
    pub seed: u64,
    /// The group's active version.
    pub version: Version,
}

impl EntryContext {
    /// Whether the entry is executed with `feature`.
    pub fn has(&self, feature: Feature) -> bool {
        self.version.has(feature)
    }
}

/// One record of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The kind of record. [`Header::to_record`] uses space 0.
    pub space: Space,
    /// Its place within the space.
    pub key: Bytes,
    /// Its content. A record is never split between chunks, so a value of many megabytes should be several records.
    pub value: Bytes,
}

/// Records in strictly ascending order of space and key.
pub type RecordIter<'a> = Box<dyn Iterator<Item = Result<Record, Fatal>> + 'a>;

/// The state at one slot, as a sequence of records. Equal states give equal records.
pub trait Snapshot: Send + 'static {
    /// The records above the space and key `after`; all of them if it is `None`. The first holds the header: for a machine in
    /// memory it is [`Header::to_record`].
    ///
    /// # Errors
    /// [`Fatal`] if the state cannot be read.
    fn records(&self, after: Option<(Space, Bytes)>) -> Result<RecordIter<'_>, Fatal>;

    /// What a mirror and its source have in common of one of the records. By default that is every record but the header.
    fn mirrored_part(&self, record: Record) -> Option<Record> {
        Some(record).filter(|record| !Header::is_record(record))
    }

    /// The digest that replicas compare. It leaves out the header's epoch: where a protocol agrees on a slot again, equal states
    /// may come from different epochs. `goes_on` is told the size of each record read, and may cancel: the result is then `None`.
    ///
    /// # Errors
    /// [`Fatal`] if the state cannot be read.
    fn digest(&self, goes_on: &mut dyn FnMut(u64) -> bool) -> Result<Option<u128>, Fatal> {
        let mut tally = Tally::default();
        for (index, record) in self.records(None)?.enumerate() {
            let mut record = record?;
            if !goes_on((record.key.len() + record.value.len()) as u64) {
                return Ok(None);
            }
            if index == 0 {
                record = Header { epoch: Epoch::default(), ..Header::from_record(&record)? }.to_record();
            }
            tally.add(&record);
        }
        Ok(Some(tally.digest()))
    }
}

impl Snapshot for Box<dyn Snapshot> {
    fn records(&self, after: Option<(Space, Bytes)>) -> Result<RecordIter<'_>, Fatal> {
        (**self).records(after)
    }

    fn mirrored_part(&self, record: Record) -> Option<Record> {
        (**self).mirrored_part(record)
    }

    fn digest(&self, goes_on: &mut dyn FnMut(u64) -> bool) -> Result<Option<u128>, Fatal> {
        (**self).digest(goes_on)
    }
}
