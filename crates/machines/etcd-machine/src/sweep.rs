//! Removing what compaction made unreadable.
//!
//! Compaction takes effect at once: reads below the compacted revision are refused from then on. Old rows are removed
//! afterwards, in steps, by each replica when it suits it. Whatever compares or copies states passes over them
//! ([`is_unreadable`]), so that nobody can tell how far another has come.

use std::ops::Bound;

use bytes::Bytes;
use state_machine::Feature;
use storage::{EngineError, Space};
use types::planted;

use crate::Revision;
use crate::layout::{REVISIONS, VALUES, VERSIONS, parse_revision_key, revision_key, version_key};
use crate::meta::Meta;
use crate::record::{Change, OldPair};
use crate::store::Store;

/// Whether a row says nothing any more, once `compacted` is the lowest revision that can be read. What is damaged is not passed
/// over: whoever needs it will notice.
pub(crate) fn is_unreadable(compacted: Revision, (space, key, value): (Space, &Bytes, &Bytes)) -> bool {
    match space {
        REVISIONS => parse_revision_key(key).is_ok_and(|(revision, _)| revision < compacted),
        VERSIONS => OldPair::superseded(value.clone()).is_ok_and(|superseded| superseded <= compacted),
        _ => false,
    }
}

/// Whether such rows may be left.
pub(crate) fn is_due(meta: &Meta) -> bool {
    meta.swept < meta.compacted
}

/// Looks at up to `rows_max` changes that are compacted, and removes what they leave behind.
///
/// A row of `REVISIONS` leads to the pair that its change replaced, which nobody can read any more once that
/// change is at or below the compacted revision. The rows of the compacted revision itself stay, because a
/// watch may start there, until the next compaction.
pub(crate) fn sweep(store: &mut Store, meta: &mut Meta, rows_max: usize) -> Result<(), EngineError> {
    let low = Bound::Included(revision_key(meta.sweep_at.0, meta.sweep_at.1));
    let high = Bound::Excluded(revision_key(meta.compacted.saturating_add(1), 0));
    let rows: Vec<_> = store.scan(REVISIONS, (low, high)).take(rows_max).collect::<Result<_, _>>()?;
    let finished = rows.len() < rows_max;
    for (row, change) in rows {
        let (revision, sub) = parse_revision_key(&row)?;
        let change = Change::decode(change)?;
        if change.previous > 0 {
            let version = version_key(&change.key, change.previous);
            // Whether or not the value is there: to find out would cost more.
            if meta.active.has(Feature::SeparateValues) {
                store.remove(VALUES, version.clone());
            }
            store.remove(VERSIONS, version);
        }
        let is_below_floor = revision < meta.compacted;
        planted!(SweepsFloor in store.bugs => let is_below_floor = true);
        if is_below_floor {
            store.remove(REVISIONS, row);
        }
        meta.sweep_at = (revision, sub.saturating_add(1));
    }
    if finished {
        meta.swept = meta.compacted;
        meta.sweep_at = (meta.compacted, 0);
    }
    Ok(())
}
