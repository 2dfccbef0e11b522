//! Checkpoints: the whole state as a sequence of self-describing chunks, for a replica that lags too far.
//!
//! ```text
//!   CheckpointWriter ──chunk 0, 1, 2 …──▶ ChunkVerifier        Kv::install: verify all again, mark the engine
//!   (a view; writes go on)                 (as they arrive)     incomplete, clear, fill, mark complete
//! ```
//!
//! A checkpoint is every record of every space that can still be read, in the order of space and key, cut into chunks:
//!
//! ```text
//!   chunk := "ALKV" format:u8 last:u8 index:u64 count:u32 record* [total] crc:u32
//!   record := space:u8 key:bytes value:bytes         total (in the last chunk only) := records:u64 digest:u128
//! ```
//!
//! Integers are little-endian, `bytes` has a `u32` length, `crc` is CRC-32C of everything before it, and
//! `digest` covers all records: a chunk of another checkpoint has a good `crc` and still does not fit.
//! Promises:
//! - P1  Equal states give equal chunks; any chunk can be made again.
//! - P2  Nothing but the whole sequence is accepted: no damaged, missing, repeated, reordered or foreign chunk, and no
//!   record that the store could not read.
//! - P3  The old state is untouched until the new one has been verified; a crash after that leaves a store that
//!   knows that it is incomplete.

pub(crate) mod install;
mod verify;
mod write;

use std::hash::Hasher;

use bytes::Bytes;
use storage::{EngineError, Scan, Space, View};
use types::{Epoch, Fingerprinter, Wire};

use crate::Revision;
use crate::layout::{META, META_KEY, SPACES};
use crate::meta::Meta;
use crate::sweep::is_unreadable;

pub use install::{InstallError, StagedChunks};
pub use verify::{CheckpointError, CheckpointSummary, ChunkVerifier};
pub use write::CheckpointWriter;

const MAGIC: [u8; 4] = *b"ALKV";
const FORMAT: u8 = 1;

/// One record of the state.
type Row = (Space, Bytes, Bytes);

/// The digest of a whole state, as replicas compare it: without the epoch of the applied slot. Where a protocol agrees on a
/// slot again, equal states may have come about by different ones.
pub(crate) fn digest(view: &impl View) -> Result<u128, EngineError> {
    Ok(digest_while(view, |_| true)?.unwrap_or_default())
}

/// The same, as long as `goes_on` says so; it is told the bytes of each record that is read.
fn digest_while(view: &impl View, mut goes_on: impl FnMut(u64) -> bool) -> Result<Option<u128>, EngineError> {
    let mut tally = Tally::default();
    let compacted = Meta::load(view)?.map_or(-1, |meta| meta.compacted);
    for row in rows_after(view, None) {
        let row = row?;
        // Those that are passed over were read, too, and may be most of them.
        if !goes_on((row.1.len() + row.2.len()) as u64) {
            return Ok(None);
        }
        let Some(mut row) = as_of_all(compacted, row) else { continue };
        if let Some(meta) = meta_of(&row) {
            row.2 = Meta { epoch: Epoch::default(), ..meta }.to_bytes();
        }
        tally.add(&row);
    }
    Ok(Some(tally.digest.finish128()))
}

/// Every record behind a place that can still be read, as every replica has it, in the order of space and key.
fn rows_of_all_after<V: View>(
    view: &V,
    after: Option<(Space, Bytes)>,
) -> Result<impl Iterator<Item = Result<Row, EngineError>>, EngineError> {
    let compacted = Meta::load(view)?.map_or(-1, |meta| meta.compacted);
    Ok(rows_after(view, after).filter_map(move |row| row.map(|row| as_of_all(compacted, row)).transpose()))
}

/// Every record behind a place, in the same order.
fn rows_after<V: View>(
    view: &V,
    after: Option<(Space, Bytes)>,
) -> impl Iterator<Item = Result<Row, EngineError>> {
    use std::ops::Bound;
    let first = after.as_ref().map_or(SPACES[0], |(space, _)| *space);
    SPACES.into_iter().filter(move |space| *space >= first).flat_map(move |space| {
        let low = match &after {
            Some((begun, key)) if *begun == space => Bound::Excluded(key.clone()),
            _ => Bound::Unbounded,
        };
        let rows = view.scan(Scan { space, low, high: Bound::Unbounded, descending: false });
        rows.map(move |row| row.map(|(key, value)| (space, key, value)))
    })
}

/// A record as every replica has it; `None` if it can no longer be read. How many of those have been removed is each replica's
/// own affair.
fn as_of_all(compacted: Revision, mut row: Row) -> Option<Row> {
    if is_unreadable(compacted, (row.0, &row.1, &row.2)) {
        return None;
    }
    if let Some(meta) = meta_of(&row) {
        row.2 = meta.of_all().to_bytes();
    }
    Some(row)
}

/// The record that says where the state stands, if this is it and it can be read.
fn meta_of((space, key, value): &Row) -> Option<Meta> {
    let is_it = *space == META && key == META_KEY;
    is_it.then(|| Meta::decode_record(value.clone()).ok()).flatten()
}

/// Counts and digests records.
#[derive(Clone, Debug, Default)]
struct Tally {
    records: u64,
    digest: Fingerprinter,
}

impl Tally {
    fn add(&mut self, (space, key, value): &Row) {
        self.records += 1;
        self.digest.write_u8(space.0);
        self.digest.write_u64(key.len() as u64);
        self.digest.write(key);
        self.digest.write_u64(value.len() as u64);
        self.digest.write(value);
    }
}
