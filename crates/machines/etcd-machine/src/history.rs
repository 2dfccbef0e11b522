//! History by revision: what a watch that starts in the past must be told.

mod index;

use bytes::Bytes;
use storage::EngineError;

use crate::range::{WrittenPairs, replaced};
use crate::record::Change;
use crate::snapshot::Snapshot;
use crate::{Event, EventKind, KeyRange, KeyValue, Revision, RevisionEvents, values};
pub(crate) use index::HistoryIndex;

/// Keys whose events are wanted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct WatchedRange {
    /// The keys.
    pub keys: KeyRange,
    /// Whether their events have the pair before the change, where that is not compacted.
    pub prev_kv: bool,
}

/// A stretch of history; whole revisions only.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventsPage {
    /// Matching events, ascending; revisions without any are left out.
    pub events: Vec<RevisionEvents>,
    /// Where to go on: everything below has been looked at. `upto + 1` when the page completes the stretch.
    pub next: Revision,
    /// Set if the events of revision `next` exceed the reader's limit on bytes: the key at which they did.
    pub too_large_at: Option<Bytes>,
}

/// Changes read from the engine for one page, so that a narrow watch over a long history does not hog its thread.
const CHANGES_PER_PAGE: usize = 10_000;

/// Bytes of events in one page, so that catching up over large values does not take memory without bound. One
/// revision may hold more.
const BYTES_PER_PAGE: usize = 4 << 20;

/// A request for history.
pub(crate) struct Query<'a> {
    pub ranges: &'a [WatchedRange],
    /// The first and the last revision. Both are known to be readable.
    pub from: Revision,
    pub upto: Revision,
    /// Events after which the page ends, at the end of a revision.
    pub limit: usize,
    /// What the events of one revision may take.
    pub revision_bytes_max: usize,
}

/// Reads a page of events.
pub(crate) fn events(
    snapshot: &Snapshot,
    index: &HistoryIndex,
    query: &Query<'_>,
) -> Result<EventsPage, EngineError> {
    let from = query.from.max(0);
    let mut page = EventsPage { next: from, ..EventsPage::default() };
    let (mut at, mut cost, mut found, mut bytes, mut revision_bytes) = ((from, 0), 0, 0, 0, 0);
    // No segment ends beyond the present, and none can end after the highest revision, which only a forged state has.
    let last = query.upto.min(snapshot.meta.revision).min(Revision::MAX - 1);
    let mut written = WrittenPairs::default();
    while at.0 <= last {
        let matches = index.matches(snapshot, at, query.ranges)?;
        let is_full = |found, bytes| found >= query.limit.max(1) || bytes >= BYTES_PER_PAGE;
        for (revision, change, prev_kv) in matches.iter().take_while(|(revision, ..)| *revision <= query.upto)
        {
            if revision >= page.next {
                if is_full(found, bytes) {
                    return Ok(page);
                }
                page.events.push(RevisionEvents { revision, events: Vec::new() });
                (page.next, revision_bytes) = (revision.saturating_add(1), 0);
            }
            let event = event(snapshot, &mut written, revision, change, prev_kv)?;
            let event_bytes = size_bytes(&event);
            (found, bytes, revision_bytes) = (found + 1, bytes + event_bytes, revision_bytes + event_bytes);
            if revision_bytes > query.revision_bytes_max {
                page.events.pop();
                return Ok(EventsPage { next: revision, too_large_at: Some(event.kv.key), ..page });
            }
            page.events.last_mut().expect("its revision was begun").events.push(event);
        }
        (at, cost) = (matches.end, cost + matches.cost);
        // Neither in the middle of a revision that has events, nor without progress.
        if at.0 >= page.next && at.0 > from {
            if is_full(found, bytes) {
                return Ok(page);
            }
            if cost >= CHANGES_PER_PAGE && at.0 <= query.upto {
                return Ok(EventsPage { next: at.0, ..page });
            }
        }
    }
    page.next = page.next.max(query.upto.saturating_add(1));
    Ok(page)
}

fn size_bytes(event: &Event) -> usize {
    let previous = event.prev_kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
    size_of::<Event>() + event.kv.key.len() + event.kv.value.len() + previous
}

fn event(
    Snapshot { meta, store }: &Snapshot,
    written: &mut WrittenPairs,
    revision: Revision,
    Change { kind, previous, key }: &Change,
    prev_kv: bool,
) -> Result<Event, EngineError> {
    // What the key held at `revision - 1` is readable only if that is not compacted.
    let prev_kv = match prev_kv && *previous > 0 && revision > meta.compacted {
        true => Some(values::key_value_uncached(store, key.clone(), replaced(store, key, *previous)?)?),
        false => None,
    };
    let kv = match kind {
        EventKind::Delete => KeyValue { key: key.clone(), mod_revision: revision, ..KeyValue::default() },
        EventKind::Put => {
            values::key_value_uncached(store, key.clone(), written.find(store, key, revision)?)?
        }
    };
    Ok(Event { kind: *kind, kv, prev_kv })
}
