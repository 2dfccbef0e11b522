//! Lets a batch delete more than fits in memory, and still be atomic.
//!
//! ```text
//!   readers keep the view from before the batch ────────────────────────────────────────▶ and then see all of it
//!   engine:   mark + deletions ──▶ deletions ──▶ deletions ──▶ the rest of the batch + the new meta record
//!                       └── after a crash: undo, remove the mark, and replay the log
//! ```
//!
//! Only deletions of keys that the batch has not changed are written early. Each leaves a row in `REVISIONS` above the stored revision,
//! and the deleted pair in `VERSIONS`. Those rows are all that is needed to undo it.
//!
//! The mark is a bit in the format of the meta record, so a program that cannot undo refuses to open the state.
//!
//! Before version 3 a member must be able to go back to such a program. So only those two rows of history are written early, without a
//! mark, and the keys are removed by the commit. A replay of the entry writes the same two rows again, so they need no undoing. The
//! memory then grows with the number of keys, though not with their values.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use state_machine::Feature;
use storage::{AnyEngine, AnyView, Engine, EngineError, View, WriteBatch};

use crate::Reader;
use crate::layout::{
    LATEST, LEASE_KEYS, META, META_KEY, REVISIONS, VERSIONS, lease_key_key, revision_key, undecodable,
    version_key,
};
use crate::meta::Meta;
use crate::range::latest;
use crate::record::{Change, OldPair, Pair};
use crate::store::Store;

/// The memory for deletions that a batch holds until its commit. It is also the size of each early write.
pub(crate) const HELD_BYTES_MAX: usize = 1 << 20;

/// Set in the first byte of the meta record while the engine holds early writes.
const MARK: u8 = 0x80;

/// About the memory that the rows of one deletion take.
pub(crate) fn deletion_bytes(key: &[u8], pair: &Pair) -> usize {
    const ROW_BYTES: usize = 128;
    3 * (ROW_BYTES + key.len()) + pair.value.inline_len()
}

/// Writes deletions to the engine without showing them to readers, and returns a view that has them.
#[derive(Clone, Debug)]
pub(crate) struct WriteThrough(Arc<Reader>);

impl WriteThrough {
    pub(crate) fn new(reader: Reader) -> WriteThrough {
        WriteThrough(Arc::new(reader))
    }

    /// A batch that `removes_keys` also sets the mark.
    pub(crate) fn write(&self, mut batch: WriteBatch, removes_keys: bool) -> Result<AnyView, EngineError> {
        let view = self.0.pin_view();
        if removes_keys {
            let meta = view.get(META, META_KEY)?.ok_or_else(|| undecodable("meta record"))?;
            batch.put(META, Bytes::from_static(META_KEY), with_mark(&meta, true));
        }
        self.0.engine().write(batch)?;
        Ok(self.0.engine().view())
    }
}

/// Undoes the early writes of a batch that was never committed, in steps. It can itself be interrupted and repeated.
pub(crate) fn undo(engine: &AnyEngine) -> Result<(), EngineError> {
    let Some(stored) = engine.view().get(META, META_KEY)? else { return Ok(()) };
    let unmarked = with_mark(&stored, false);
    let (meta, is_marked) = (Meta::decode_record(unmarked.clone())?, unmarked != stored);
    let may_have_history = meta.complete && !meta.active.has(Feature::SeparateValues);
    let mut next = (is_marked || may_have_history).then(|| revision_key(meta.revision.saturating_add(1), 0));
    while let Some(from) = next {
        let mut batch = WriteBatch::default();
        next = undo_some(&Store::new(engine.view()), from, is_marked, &mut batch)?;
        if next.is_none() && is_marked {
            batch.put(META, Bytes::from_static(META_KEY), unmarked.clone());
        }
        if !batch.changes.is_empty() {
            engine.write(batch)?;
        }
    }
    Ok(())
}

/// Undoes the deletions from a key of `REVISIONS` on. Returns the key at which to continue, if any are left.
fn undo_some(
    store: &Store,
    from: Bytes,
    is_marked: bool,
    batch: &mut WriteBatch,
) -> Result<Option<Bytes>, EngineError> {
    let mut bytes = 0;
    for row in store.scan(REVISIONS, (Bound::Included(from), Bound::Unbounded)) {
        let (row, change) = row?;
        if bytes >= HELD_BYTES_MAX {
            return Ok(Some(row));
        }
        let Change { previous, key, .. } = Change::decode(change)?;
        if !is_marked && latest(store, &key)?.is_none_or(|pair| pair.mod_revision != previous) {
            continue; // it is no early write, whose pair would still be there
        }
        let version = version_key(&key, previous);
        let old = store.get(VERSIONS, &version)?.ok_or_else(|| undecodable("history of a key"))?;
        let pair = OldPair::decode(old)?.pair;
        bytes += deletion_bytes(&key, &pair);
        if pair.lease != 0 {
            batch.put(LEASE_KEYS, lease_key_key(pair.lease, &key), Bytes::new());
        }
        batch.put(LATEST, key, pair.encode());
        batch.remove(VERSIONS, version);
        batch.remove(REVISIONS, row);
    }
    Ok(None)
}

fn with_mark(meta: &[u8], is_marked: bool) -> Bytes {
    let mut meta = meta.to_vec();
    meta.iter_mut()
        .take(1)
        .for_each(|format| *format = if is_marked { *format | MARK } else { *format & !MARK });
    meta.into()
}
