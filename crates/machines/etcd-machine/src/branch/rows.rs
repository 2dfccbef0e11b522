//! The rows of `BRANCHES`.
//!
//! ```text
//!   "e" ++ id            whether the branch committed
//!   "f" ++ coordinator   the highest epoch that has prepared here
//!   "p" ++ id            the intent of a prepared branch
//! ```

use std::ops::Bound;

use bytes::Bytes;
use storage::EngineError;
use types::{WallTime, Wire};

use super::command::{BranchId, BranchState, BranchWrite};
use super::locks::{LockChange, Locks, PreparedBranch};
use crate::layout::{BRANCHES, undecodable};
use crate::store::{Rows, Store};

const ENDED: u8 = b'e';
const FENCE: u8 = b'f';
const PREPARED: u8 = b'p';

/// What a prepared branch holds, and will write.
#[derive(Clone, Debug)]
pub(crate) struct Intent {
    pub prepared_at: WallTime,
    pub reads: Vec<Bytes>,
    pub writes: Vec<BranchWrite>,
}

types::wire_fields! {
    Intent { prepared_at, reads, writes }
}

impl Intent {
    /// The locks of branch `id`. They are copies: a slice would keep the whole log entry in memory.
    pub(crate) fn locks(&self, id: &[u8]) -> LockChange {
        let reads = self.reads.iter().map(|key| (key, false));
        let writes = self.writes.iter().map(|write| (&write.key, true));
        let mut branch = PreparedBranch { prepared_at: self.prepared_at, keys: Default::default() };
        // Writes come last, so that they replace the reads of the same keys.
        branch.keys.extend(reads.chain(writes).map(|(key, writes)| (Bytes::copy_from_slice(key), writes)));
        LockChange::Acquire(Bytes::copy_from_slice(id), branch)
    }
}

pub(crate) fn put_intent(store: &mut Store, id: &[u8], intent: &Intent) {
    store.put(BRANCHES, key(PREPARED, id), intent.to_bytes());
}

pub(crate) fn intent(store: &Store, id: &[u8]) -> Result<Option<Intent>, EngineError> {
    store.get(BRANCHES, &key(PREPARED, id))?.map(decode).transpose()
}

/// Replaces a branch's intent, if it has one, by how it ended.
pub(crate) fn end(store: &mut Store, id: &[u8], is_committed: bool) {
    store.remove(BRANCHES, key(PREPARED, id));
    store.put(BRANCHES, key(ENDED, id), is_committed.to_bytes());
}

/// How a branch ended, if that is on record.
pub(crate) fn ending(store: &Store, id: &[u8]) -> Result<Option<BranchState>, EngineError> {
    let is_committed: Option<bool> = store.get(BRANCHES, &key(ENDED, id))?.map(decode).transpose()?;
    Ok(is_committed
        .map(|is_committed| if is_committed { BranchState::Committed } else { BranchState::RolledBack }))
}

pub(crate) fn forget(store: &mut Store, id: &[u8]) {
    store.remove(BRANCHES, key(ENDED, id));
}

/// Every branch whose ending is on record.
pub(crate) fn ended(store: &Store) -> Result<Vec<BranchId>, EngineError> {
    rows(store, ENDED).map(|row| Ok(Bytes::copy_from_slice(&row?.0[1..]))).collect()
}

/// Whether `epoch` is the latest of its coordinator. It is recorded if it is new.
pub(crate) fn pass_fence(store: &mut Store, coordinator: u64, epoch: u64) -> Result<bool, EngineError> {
    let key = key(FENCE, &coordinator.to_be_bytes());
    let highest: u64 = store.get(BRANCHES, &key)?.map(decode).transpose()?.unwrap_or(0);
    if epoch > highest {
        store.put(BRANCHES, key, epoch.to_bytes());
    }
    Ok(epoch >= highest)
}

pub(crate) fn load_locks(store: &Store) -> Result<Locks, EngineError> {
    let mut locks = Locks::default();
    for row in rows(store, PREPARED) {
        let (key, value) = row?;
        locks.change(decode::<Intent>(value)?.locks(&key[1..]));
    }
    Ok(locks)
}

/// Whether a row of `BRANCHES` can be read.
pub(crate) fn is_branch_row(key: &[u8], value: Bytes) -> bool {
    match key.first() {
        Some(&ENDED) => bool::from_bytes(value).is_ok(),
        Some(&FENCE) => u64::from_bytes(value).is_ok(),
        Some(&PREPARED) => Intent::from_bytes(value).is_ok(),
        _ => false,
    }
}

fn key(kind: u8, name: &[u8]) -> Bytes {
    [&[kind], name].concat().into()
}

fn rows(store: &Store, kind: u8) -> Rows<'_> {
    store.scan(BRANCHES, (Bound::Included(key(kind, &[])), Bound::Excluded(key(kind + 1, &[]))))
}

fn decode<T: Wire>(value: Bytes) -> Result<T, EngineError> {
    T::from_bytes(value).map_err(|_| undecodable("branch"))
}
