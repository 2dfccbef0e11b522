//! The continuous archive's files: how they are encoded, stored, replayed and verified.
//!
//! ```text
//!   segments, bases, an index ──▶ Timeline (in a directory, or S3)
//!   a destination ──▶ Survey ──▶ Replayer ──┬──▶ fetch: a backup directory, which `restore` loads
//!                                           ├──▶ verify: compares digests
//!                                           └──▶ follow: for a mirror
//! ```
//!
//! `docs/internals/archive-format.md` specifies the files. A destination is never trusted: every frame is checked before it is used.
//!
//! Not here: any decision about what to store or to restore (`recovery_core::archive`), and a member's work for the archive (`archive`).

mod error;
mod export;
mod files;
mod follow;
mod frame;
pub mod marker;
mod pieces;
mod replay;
mod status;
mod survey;
#[cfg(test)]
mod tests;
mod threads;
pub mod time;
mod trace;
mod verify;

pub use error::Error;
pub use export::{Fetched, fetch, identity};
pub use files::Timeline;
pub use replay::Replayer;
pub use status::status_of;
pub use survey::Survey;
pub use verify::{Depth, Proof};
