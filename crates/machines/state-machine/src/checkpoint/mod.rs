//! Checkpoints: the whole state as a sequence of self-describing chunks, for a replica that lags too far.
//!
//! ```text
//!   CheckpointWriter ──chunk 0, 1, 2 …──▶ ChunkVerifier        Applier::install: verify all again,
//!   (a snapshot; writes go on)             (as they arrive)     then StateMachine::restore
//! ```
//!
//! A checkpoint is every record of a snapshot, in the order of space and key, cut into chunks:
//!
//! ```text
//!   chunk := "ALKV" format:u8 last:u8 index:u64 count:u32 record* [total] crc:u32
//!   record := space:u8 key:bytes value:bytes         total (in the last chunk only) := records:u64 digest:u128
//! ```
//!
//! Integers are little-endian, `bytes` has a `u32` length, `crc` is CRC-32C of everything before it, and
//! `digest` covers all records: a chunk of another checkpoint has a good `crc` and still does not fit.
//!
//! Invariants:
//! - `DeterministicChunks`: equal states give equal chunks, so any chunk can be made again.
//! - `WholeCheckpointOnly`: nothing but the whole sequence is accepted: no damaged, missing, repeated, reordered or foreign chunk, and
//!   no record that the machine could not read.
//! - `VerifyBeforeInstall`: the old state is untouched until the new one has been verified.

mod install;
mod tally;
mod verify;
mod write;

pub use install::{InstallError, Records, StagedChunks, verify};
pub use tally::Tally;
pub(crate) use verify::lone_chunk;
pub use verify::{CheckpointError, CheckpointSummary, ChunkVerifier};
pub use write::CheckpointWriter;

const MAGIC: [u8; 4] = *b"ALKV";
const FORMAT: u8 = 1;
