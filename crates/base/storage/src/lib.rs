//! The durable slot-addressed log and the state engine, on a [`Disk`] trait.
//!
//! Two things are kept, with different guarantees:
//! - the **log** ([`Log`]) is the durable truth: nothing is acknowledged before it is in here and synced;
//! - the **engine** ([`Engine`]) holds the state machine's data. It is written atomically with the slot it
//!   reflects and *not* synced per write: after a crash it is replayed from the log.
//!
//! Several logs can share their syncs through a [`Journal`]. Every byte is specified in `docs/internals/storage-format.md` and `journal.md`.
//!
//! **Invariant:** no files, clocks or threads here. The real disk and the embedded LSM engine are in `disk`,
//! the simulated disk and the in-memory engine are here, and everything above runs on either.

mod disk;
mod engine;
mod journal;
mod log;

pub use disk::{
    Act, Armed, DIRECT_ALIGNMENT, Disk, DiskError, DiskFault, DiskFile, Effect, Plan, SimDisk, SimFile,
    UnknownFault,
};
pub use engine::{
    AnyEngine, AnyView, Engine, EngineError, KEY_LEN_MAX, MemEngine, MemView, RowOrTombstone,
    RowsAndTombstones, Scan, Space, Tally, View, WriteBatch,
};
pub use journal::{Journal, JournalContents};
#[cfg(development)]
pub use log::Planted;
#[cfg(development)]
pub use log::fuzzing;
#[cfg(development)]
use log::planted;
pub use log::{
    Identity, JournalEntry, JournalMark, JournalSource, JournalStream, Log, LogOp, LogOptions, OpenLogError,
    ReadLogError, Recovery, ScrubCursor, ScrubDamage, Scrubbed, WriteLogError,
};
