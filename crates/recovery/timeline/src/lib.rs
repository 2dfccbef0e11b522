//! The continuous archive's format: how it is recorded, searched, replayed and verified.
//!
//! ```text
//!   entries, cuts, bases ──▶ Recorder ──▶ segments and an Index ──▶ Timeline (a directory, or S3)
//!   a destination ──▶ survey ──▶ Moment ──▶ replay ──┬──▶ export: a backup directory, which `migrate` restores
//!                                                    └──▶ verify: compares digests
//! ```
//!
//! A timeline is the history of one cluster. `docs/internals/archive-format.md` specifies its files.
//!
//! Invariants:
//! - `CutsAreCovered`: a cut names a slot only if a base and every entry from there to that slot are in the timeline.
//! - `RetentionKeepsTheWindow`: no file is given up that a moment of the window needs.
//! - `NeverTrusted`: every byte is checked before it is used, and a replay notices a missing entry.
//!
//! Not here: taking cuts (`streams`), and a member's work for the archive (`archive`).

mod events;
mod export;
mod files;
mod follow;
mod frame;
pub mod index;
mod moment;
mod recorder;
mod replay;
mod retention;
mod segment;
mod survey;
pub mod time;
mod verify;

pub use export::{Fetched, fetch};
pub use files::{Timeline, Writer};
pub use index::Index;
pub use moment::When;
pub use recorder::Recorder;
pub use replay::Replayer;
pub use segment::Draft;
pub use survey::{Holding, Kind, Survey};
pub use verify::{Depth, Proof};
