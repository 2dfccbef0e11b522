//! The continuous archive: what a cluster stores in a destination, and what a restore takes from it.
//!
//! ```text
//!   writing:   Opening ──▶ Writer ──▶ segments, bases and an Index
//!              which timeline?  what to read, upload, merge and delete?
//!
//!   reading:   read_heads ──▶ Holdings ──▶ Reader
//!              which index?   which history?   which cut, and from which files?
//! ```
//!
//! A *timeline* is one line of a cluster's history. It holds each group's log entries, a checkpoint (*base*) now and then, and *cuts*: one
//! slot for every group, all from one instant. Each leader that writes to it is a new *writer*, and no two writers share a file.
//!
//! Each module names its invariants. The simulator (`althing sim --protocol archive`) also checks these, which span several:
//!
//! - `RestoreIsOwnHistory`: a restore gives a state that its own cluster had, at the moment that it reports.
//! - `RefusalHasACause`: it refuses a stored moment only if a file of that moment is lost, or if several histories fit.
//! - `IntervalIsKept`: a write is restorable after the interval and one upload.
//! - `BytesFollowData`, `BacklogDrains`: after an outage, a narrow link carries each byte about once, and is not left idle.
//!
//! Not here: bytes on disk, replay and requests to a store (the crate `timeline`), and a member's part (the crate `archive`).

mod ancestry;
mod choice;
mod events;
mod heads;
pub mod index;
mod names;
mod opening;
mod reader;
mod recorder;
mod segment;
#[cfg(test)]
mod testing;
pub mod writer;

pub use ancestry::{Ancestry, Cause, Home, Origin, Parent};
pub use choice::{Backup, Choice, ChoiceError, Contents, Holding, Holdings, Own, Preference, Target};
pub use events::Change;
pub use heads::{Head, Inspection, read_heads};
pub use index::{Index, Label};
pub use names::{FileName, Listing, Piece, WriterId};
pub use opening::{Decision, Opening, Situation};
pub use reader::{Damaged, Files, Moment, Nearest, Reader, Refusal, Route, When};
pub use recorder::{Cut, Layout, Owner};
pub use segment::{Block, BlockAt, Header, Position, Segment, StoredCut};

pub use crate::planted::Bugs;
#[cfg(development)]
pub use crate::planted::Planted;

/// A duration in the unit of the archive's times.
pub fn millis(duration: std::time::Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
