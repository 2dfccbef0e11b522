//! Moves the large values that earlier versions wrote out of their pairs (`values.rs`).
//!
//! Each replica does this by itself, in steps, once the version is active. A step writes its rows and its progress in one batch, so a
//! restart resumes it. `LATEST` goes first: until it is done, puts and deletes can still add large rows to `VERSIONS`.

use std::ops::Bound;

use bytes::Bytes;
use state_machine::Record;
use storage::{EngineError, Space, WriteBatch};

use crate::layout::{LATEST, META, MIGRATION_KEY, VALUES, VERSIONS, undecodable};
use crate::store::Store;
use crate::values::{self, PAIR_SPACES};

/// What a row counts for in a step, besides its bytes.
const ROW_BYTES: usize = 256;

/// Where the next step begins. It is stored as the space's number, and then the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Migration {
    /// `VALUES` when nothing is left.
    space: Space,
    key: Bytes,
}

impl Migration {
    pub(crate) const NOT_STARTED: Migration = Migration { space: LATEST, key: Bytes::new() };
    pub(crate) const DONE: Migration = Migration { space: VALUES, key: Bytes::new() };

    pub(crate) fn load(store: &Store) -> Result<Migration, EngineError> {
        let Some(row) = store.get(META, MIGRATION_KEY)? else { return Ok(Migration::NOT_STARTED) };
        let space = row.first().copied().map(Space).filter(|it| PAIR_SPACES.contains(it) || *it == VALUES);
        Ok(Migration { space: space.ok_or_else(|| undecodable("migration record"))?, key: row.slice(1..) })
    }

    pub(crate) fn is_done(&self) -> bool {
        self.space == VALUES
    }

    /// Adds its row to `batch`.
    pub(crate) fn store(&self, batch: &mut WriteBatch) {
        batch.put(META, Bytes::from_static(MIGRATION_KEY), [&[self.space.0], &self.key[..]].concat().into());
    }

    /// Goes through rows of about `bytes` bytes, and at least one. Returns what must be written.
    pub(crate) fn step(&mut self, store: &Store, bytes: usize) -> Result<WriteBatch, EngineError> {
        let (space, mut batch, mut bytes_left) = (self.space, WriteBatch::default(), bytes.max(1));
        let mut next =
            if space == LATEST { Migration { space: VERSIONS, key: Bytes::new() } } else { Migration::DONE };
        for row in store.scan(space, (Bound::Included(self.key.clone()), Bound::Unbounded)) {
            let (key, value) = row?;
            if bytes_left == 0 {
                next = Migration { space, key };
                break;
            }
            bytes_left = bytes_left.saturating_sub(ROW_BYTES + key.len() + value.len());
            let mut row = Record { space, key, value };
            if let Some((key, value)) = values::separate_row(&mut row)? {
                batch.put(VALUES, key, value);
                batch.put(space, row.key, row.value);
            }
        }
        *self = next;
        self.store(&mut batch);
        Ok(batch)
    }
}
