//! Deletes keys, ranges and the keys of leases. Large deletions are written in steps (`write_through.rs`).

use std::ops::Bound;

use bytes::Bytes;
use storage::{EngineError, WriteBatch};

use super::Writer;
use crate::layout::{
    LATEST, LEASE_KEYS, REVISIONS, VERSIONS, lease_key_bounds, lease_key_key, parse_lease_key_key,
    revision_key, undecodable, version_key,
};
use crate::range::{latest, visit_latest};
use crate::read_limit::size_bytes;
use crate::record::{Change, OldPair, Pair};
use crate::write_through::{HELD_BYTES_MAX, deletion_bytes};
use crate::{DeleteRangeRequest, DeleteRangeResponse, EventKind, KeyRange, LeaseId, ReadLimit, values};

/// Pairs that are read together, and then deleted together.
#[derive(Default)]
struct Chunk {
    pairs: Vec<(Bytes, Pair)>,
    bytes: usize,
    /// The first key that did not fit.
    next: Option<Bytes>,
}

impl Chunk {
    /// Returns whether the pair did fit.
    fn add(&mut self, key: Bytes, pair: Pair) -> bool {
        if self.bytes >= HELD_BYTES_MAX {
            self.next = Some(key);
            return false;
        }
        self.bytes += deletion_bytes(&key, &pair);
        self.pairs.push((key, pair));
        true
    }
}

impl Writer<'_> {
    /// Deletes a range. If the pairs are asked for, they are returned until `left` is reached. All are deleted in any case.
    pub(crate) fn delete_range(
        &mut self,
        request: &DeleteRangeRequest,
        left: &mut ReadLimit,
    ) -> Result<DeleteRangeResponse, EngineError> {
        let mut rest = KeyRange::new(&request.key, &request.range_end);
        let mut response = DeleteRangeResponse::default();
        loop {
            let mut chunk = Chunk::default();
            visit_latest(self.store, &rest, |key, pair| Ok(chunk.add(key, pair.decode()?)))?;
            response.deleted += chunk.pairs.len() as i64;
            for (key, pair) in chunk.pairs.iter().filter(|_| request.prev_kv) {
                left.bytes = left.bytes.saturating_sub(size_bytes(key, pair));
                if left.is_reached() {
                    response.prev_kvs = Vec::new();
                    break;
                }
                response.prev_kvs.push(values::key_value(self.store, key.clone(), pair)?);
            }
            self.delete_all(chunk.pairs)?;
            let Some(next) = chunk.next else { return Ok(response) };
            rest = rest.since(next);
        }
    }

    /// Deletes the keys that are attached to a lease, in the order of their bytes.
    pub(crate) fn delete_attached(&mut self, id: LeaseId) -> Result<(), EngineError> {
        let mut rest = lease_key_bounds(id);
        loop {
            let mut chunk = Chunk::default();
            for row in self.store.scan(LEASE_KEYS, rest.clone()) {
                let key = parse_lease_key_key(&row?.0)?;
                let pair = latest(self.store, &key)?.ok_or_else(|| undecodable("lease attachment"))?;
                if !chunk.add(key, pair) {
                    break;
                }
            }
            self.delete_all(chunk.pairs)?;
            let Some(next) = chunk.next else { return Ok(()) };
            rest.0 = Bound::Included(lease_key_key(id, &next));
        }
    }

    /// Deletes one key, which holds `pair`.
    pub(crate) fn delete(&mut self, key: &[u8], pair: Option<Pair>) -> Result<(), EngineError> {
        let key = Bytes::copy_from_slice(key);
        self.move_lease(&key, pair.as_ref().map_or(0, |pair| pair.lease), 0);
        let sub = self.note_change(&key, pair.as_ref(), None)?;
        self.put_history(EventKind::Delete, sub, &key, pair);
        self.store.remove(LATEST, key);
        Ok(())
    }

    fn delete_all(&mut self, pairs: Vec<(Bytes, Pair)>) -> Result<(), EngineError> {
        let mut early = WriteBatch::default();
        for (key, pair) in pairs {
            match self.store.holds_deletion(&key, deletion_bytes(&key, &pair)) {
                true => self.delete(&key, Some(pair))?,
                false => self.delete_into(&mut early, &key, pair)?,
            }
        }
        self.store.write_through(early)
    }

    /// As [`delete`](Writer::delete), but the rows go to `batch`.
    fn delete_into(&mut self, batch: &mut WriteBatch, key: &[u8], pair: Pair) -> Result<(), EngineError> {
        let (key, revision, previous) =
            (Bytes::copy_from_slice(key), self.next_revision(), pair.mod_revision);
        let sub = self.note_change(&key, Some(&pair), None)?;
        let attachment = (pair.lease != 0).then(|| (LEASE_KEYS, lease_key_key(pair.lease, &key)));
        let (mut change, mut old) = (Vec::new(), Vec::new());
        Change::encode_to(EventKind::Delete, previous, &key, &mut change);
        OldPair { superseded: revision, pair }.encode_to(&mut old);
        batch.put(REVISIONS, revision_key(revision, sub), change.into());
        batch.put(VERSIONS, version_key(&key, previous), old.into());
        for (space, row) in attachment.into_iter().chain([(LATEST, key)]) {
            match self.store.removes_early() {
                true => batch.remove(space, row),
                false => self.store.remove(space, row),
            }
        }
        Ok(())
    }
}
