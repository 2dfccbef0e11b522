//! Keeps the [`Ledger`] in the engine, so that a start need not count the store.
//!
//! Each batch writes the total, with its slot and the newest bucket. Every older bucket has a row of its own, which is written once. A
//! total of another slot than the state's is void: batches do not write it while the store is being counted.

use std::ops::Bound;

use bytes::Bytes;
use storage::{AnyView, EngineError, Scan, View, WriteBatch};
use types::{Slot, Wire};

use super::{History, Ledger};
use crate::Revision;
use crate::layout::{USAGE, undecodable};

/// Every other key is a bucket's revision, big-endian.
const TOTAL_KEY: &[u8] = b"total";

/// How the engine's rows differ from the ledger's buckets.
#[derive(Debug)]
pub(super) struct Stored {
    /// So many of the oldest buckets have rows.
    buckets: usize,
    /// The keys of the rows whose buckets are gone.
    released: Vec<Bytes>,
}

struct Total {
    applied: Slot,
    balance: i64,
    /// The newest bucket, which may still grow. It has no bytes if there is none.
    revision: Revision,
    bytes: u64,
}

types::wire_fields! {
    Total { applied, balance, revision, bytes }
}

impl Stored {
    /// Compaction is about to remove the buckets of `history` up to `revision`.
    pub(super) fn release_upto(&mut self, history: &History, revision: Revision) {
        let count = history.count_upto(revision).min(self.buckets);
        self.released.extend(history.0.range(..count).map(|(revision, _)| bucket_key(*revision)));
        self.buckets -= count;
    }
}

impl Ledger {
    /// Takes the account from the engine, if it has one of the state at `applied`.
    pub(super) fn load(&mut self, view: &AnyView, applied: Slot) -> Result<(), EngineError> {
        let total = view.get(USAGE, TOTAL_KEY)?.and_then(|row| Total::from_bytes(row).ok());
        let Some(total) = total.filter(|total| total.applied == applied) else { return Ok(()) };
        let mut history = History::default();
        for row in bucket_rows(view) {
            let (key, bytes) = row?;
            let revision = key[..].try_into().map(Revision::from_be_bytes).ok();
            history
                .0
                .push_back(revision.zip(u64::from_bytes(bytes).ok()).ok_or_else(|| undecodable("size"))?);
        }
        self.stored = Some(Stored { buckets: history.0.len(), released: Vec::new() });
        history.0.extend((total.bytes > 0).then_some((total.revision, total.bytes)));
        (self.balance, self.history, self.is_counted) = (total.balance, history, true);
        Ok(())
    }

    /// Adds what has changed to `batch`, which brings the state in `view` to `applied`.
    pub(crate) fn store(
        &mut self,
        view: &AnyView,
        applied: Slot,
        batch: &mut WriteBatch,
    ) -> Result<(), EngineError> {
        if !self.is_counted {
            return Ok(());
        }
        let Stored { buckets, released } = match self.stored.take() {
            Some(stored) => stored,
            None => Stored {
                buckets: 0,
                released: bucket_rows(view).map(|row| Ok(row?.0)).collect::<Result<_, EngineError>>()?,
            },
        };
        released.into_iter().for_each(|key| batch.remove(USAGE, key));
        let closed = self.history.0.len().saturating_sub(1);
        for (revision, bytes) in self.history.0.range(buckets..closed) {
            batch.put(USAGE, bucket_key(*revision), bytes.to_bytes());
        }
        let (revision, bytes) = self.history.0.back().copied().unwrap_or_default();
        let total = Total { applied, balance: self.balance, revision, bytes };
        batch.put(USAGE, Bytes::from_static(TOTAL_KEY), total.to_bytes());
        self.stored = Some(Stored { buckets: closed, released: Vec::new() });
        Ok(())
    }
}

fn bucket_key(revision: Revision) -> Bytes {
    Bytes::copy_from_slice(&revision.to_be_bytes())
}

fn bucket_rows(view: &AnyView) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>> {
    let all = Scan { space: USAGE, low: Bound::Unbounded, high: Bound::Unbounded, descending: false };
    view.scan(all).filter(|row| !matches!(row, Ok((key, _)) if key == TOTAL_KEY))
}
