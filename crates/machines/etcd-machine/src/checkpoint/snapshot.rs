//! Reads a view of the store as every replica has it, however far each has swept and migrated.

use std::ops::Bound;

use bytes::Bytes;
use state_machine::{Record, RecordIter, Snapshot, Tally};
use storage::{AnyView, EngineError, Scan, Space, View};
use types::{Epoch, Wire, planted};

use super::readable::meta_of;
use crate::layout::{META, MIGRATION_KEY, SPACES};
use crate::meta::Meta;
use crate::planted::Bugs;
use crate::store::Store;
use crate::sweep::is_unreadable;
use crate::{Revision, values};

/// The store at one slot.
#[derive(Debug)]
pub struct StoreSnapshot {
    store: Store,
    compacted: Revision,
    bugs: Bugs,
}

impl StoreSnapshot {
    pub(crate) fn new(view: AnyView, bugs: Bugs) -> Result<StoreSnapshot, EngineError> {
        let refusal =
            |reason: &str| EngineError { operation: "make a checkpoint", reason: reason.to_owned() };
        let meta = Meta::load(&view)?.ok_or_else(|| refusal("nothing was ever applied"))?;
        if !meta.complete {
            return Err(refusal("the state is incomplete"));
        }
        Ok(StoreSnapshot { store: Store::new(view), compacted: meta.compacted, bugs })
    }
}

impl Snapshot for StoreSnapshot {
    fn records(&self, after: Option<(Space, Bytes)>) -> Result<RecordIter<'_>, EngineError> {
        let kept = |row: Record| {
            planted!(CheckpointLosesSessions in self.bugs =>
                if row.space == crate::layout::SESSIONS { return Ok(None) });
            planted!(CheckpointLosesLeases in self.bugs =>
                if row.space == crate::layout::LEASES { return Ok(None) });
            as_of_all(&self.store, self.compacted, row)
        };
        Ok(Box::new(
            rows_after(self.store.view(), after).filter_map(move |row| row.and_then(kept).transpose()),
        ))
    }

    fn mirrored_part(&self, record: Record) -> Option<Record> {
        crate::machine::mirror::mirrored_part(record)
    }

    fn digest(&self, goes_on: &mut dyn FnMut(u64) -> bool) -> Result<Option<u128>, EngineError> {
        digest_while(self.store.view(), goes_on)
    }
}

/// See [`Snapshot::digest`].
pub(crate) fn digest(view: &AnyView) -> Result<u128, EngineError> {
    Ok(digest_while(view, &mut |_| true)?.unwrap_or_default())
}

fn digest_while(view: &AnyView, goes_on: &mut dyn FnMut(u64) -> bool) -> Result<Option<u128>, EngineError> {
    let mut tally = Tally::default();
    let compacted = Meta::load(view)?.map_or(-1, |meta| meta.compacted);
    let store = Store::new(view.clone());
    let size_bytes = |row: &Record| (row.key.len() + row.value.len()) as u64;
    for row in rows_after(view, None) {
        let row = row?;
        let stored_bytes = size_bytes(&row);
        let record = as_of_all(&store, compacted, row)?;
        // Those that are passed over were read, too, and may be most of them.
        if !goes_on(record.as_ref().map_or(stored_bytes, size_bytes)) {
            return Ok(None);
        }
        let Some(mut record) = record else { continue };
        if let Some(meta) = meta_of(&record) {
            record.value = Meta { epoch: Epoch::default(), ..meta }.to_bytes();
        }
        tally.add(&record);
    }
    Ok(Some(tally.digest()))
}

/// Every row above a space and key, in that order.
fn rows_after(
    view: &AnyView,
    after: Option<(Space, Bytes)>,
) -> impl Iterator<Item = Result<Record, EngineError>> {
    let first = after.as_ref().map_or(SPACES[0], |(space, _)| *space);
    SPACES.into_iter().filter(move |space| *space >= first).flat_map(move |space| {
        let low = match &after {
            Some((begun, key)) if *begun == space => Bound::Excluded(key.clone()),
            _ => Bound::Unbounded,
        };
        let rows = view.scan(Scan { space, low, high: Bound::Unbounded, descending: false });
        rows.map(move |row| row.map(|(key, value)| Record { space, key, value }))
    })
}

/// A row as every replica has it; `None` if it is this replica's own, or can no longer be read, so that others may have removed it.
fn as_of_all(store: &Store, compacted: Revision, mut row: Record) -> Result<Option<Record>, EngineError> {
    let is_local = row.space == META && row.key == MIGRATION_KEY;
    if is_local || is_unreadable(compacted, (row.space, &row.key, &row.value)) {
        return Ok(None);
    }
    if let Some(meta) = meta_of(&row) {
        row.value = meta.of_all().to_bytes();
    }
    values::inline_row(store, row).map(Some)
}
