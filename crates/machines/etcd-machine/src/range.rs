//! Range: which pairs a range holds at a revision, and etcd's order, filters and limit on top.
//!
//! The latest revision is one lookup for a single key, and one scan of `LATEST` for more. Values are read last, and only those that
//! are returned.

mod collector;
mod past;

use bytes::Bytes;
use storage::EngineError;
use types::buggify;

use crate::layout::LATEST;
use crate::read_limit::ReadLimit;
use crate::record::Pair;
use crate::store::Store;
use crate::{KeyRange, KvError, RangeRequest, RangeResponse, ReadError, Revision};
use collector::Collector;
use past::visit_past;
pub(crate) use past::{WrittenPairs, replaced};

/// Serves a range outside of a transaction.
pub(crate) fn range(
    store: &Store,
    current: Revision,
    compacted: Revision,
    request: &RangeRequest,
    left: &mut ReadLimit,
) -> Result<RangeResponse, ReadError> {
    check(current, compacted, request)?;
    if request.revision <= 0 && buggify!(store.buggify, "kv.range.reads_as_if_old") {
        let mut result = Collector::new(store, request, left);
        let keys = KeyRange::new(&request.key, &request.range_end);
        visit_past(store, &keys, (current, current), &mut |key, pair| {
            result.offer(key, pair.map(Lazy::Pair))
        })?;
        return Ok(result.finish()?);
    }
    Ok(range_unchecked(store, current, request, left)?)
}

/// Refuses what is no range, or is one at a revision that cannot be read.
pub(crate) fn check(current: Revision, compacted: Revision, request: &RangeRequest) -> Result<(), KvError> {
    crate::validate_range(request)?;
    match request.revision {
        ..=0 => Ok(()),
        revision if revision > current => Err(KvError::FutureRevision),
        revision if revision < compacted => Err(KvError::Compacted),
        _ => Ok(()),
    }
}

/// Serves a range at a revision that is known to be readable. The response is incomplete if `left` is reached.
pub(crate) fn range_unchecked(
    store: &Store,
    current: Revision,
    request: &RangeRequest,
    left: &mut ReadLimit,
) -> Result<RangeResponse, EngineError> {
    let keys = KeyRange::new(&request.key, &request.range_end);
    let mut result = Collector::new(store, request, left);
    visit_at(store, &keys, (request.revision, current), |key, pair| result.offer(key, pair))?;
    result.finish()
}

/// Visits the keys of a range with the pairs that they held at a revision, in key order, until `visit` returns `false`. A key that
/// existed only at other revisions comes without a pair. The second revision is the store's; 0 or less as the first one means the same.
pub(crate) fn visit_at(
    store: &Store,
    keys: &KeyRange,
    (revision, current): (Revision, Revision),
    mut visit: impl FnMut(Bytes, Option<Lazy>) -> Result<bool, EngineError>,
) -> Result<(), EngineError> {
    if revision <= 0 || revision >= current {
        visit_latest(store, keys, |key, pair| visit(key, Some(pair)))
    } else {
        visit_past(store, keys, (revision, current), &mut |key, pair| visit(key, pair.map(Lazy::Pair)))
    }
}

/// A pair that is decoded only if somebody looks at it.
pub(crate) enum Lazy {
    Encoded(Bytes),
    Pair(Pair),
}

impl Lazy {
    pub(crate) fn decode(self) -> Result<Pair, EngineError> {
        match self {
            Lazy::Encoded(bytes) => Pair::decode(bytes),
            Lazy::Pair(pair) => Ok(pair),
        }
    }
}

/// Reads one key's latest pair.
pub(crate) fn latest(store: &Store, key: &[u8]) -> Result<Option<Pair>, EngineError> {
    store.get(LATEST, key)?.map(Pair::decode).transpose()
}

/// Visits the latest pairs of a range in key order until `visit` returns `false`.
pub(crate) fn visit_latest(
    store: &Store,
    keys: &KeyRange,
    mut visit: impl FnMut(Bytes, Lazy) -> Result<bool, EngineError>,
) -> Result<(), EngineError> {
    if let KeyRange::Point(key) = keys
        && !buggify!(store.buggify, "kv.range.scans_a_point")
    {
        if let Some(pair) = store.get(LATEST, key)? {
            visit(key.clone(), Lazy::Encoded(pair))?;
        }
        return Ok(());
    }
    let Some(bounds) = keys.bounds() else { return Ok(()) };
    for row in store.scan(LATEST, bounds) {
        let (key, pair) = row?;
        if !visit(key, Lazy::Encoded(pair))? {
            break;
        }
    }
    Ok(())
}
