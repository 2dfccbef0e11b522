//! Leases as replicated state: which exist, and which keys are attached. Their clock is the leader's
//! ([`crate::Lessor`]).

use bytes::Bytes;
use storage::EngineError;
use types::{Reader, Slot, Wire, WireError};

use crate::LeaseId;
use crate::layout::{
    LEASE_KEYS, LEASES, lease_key, lease_key_bounds, parse_lease_key, parse_lease_key_key, undecodable,
};
use crate::store::Store;

/// A lease and its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseInfo {
    /// Its time to live in seconds, as granted.
    pub ttl_seconds: i64,
    /// The keys attached to it, sorted.
    pub keys: Vec<Bytes>,
}

/// The value in `LEASES`. The last two fields are stored only if one of them is not 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseRow {
    pub ttl_seconds: i64,
    /// The slot of the grant, or of the last renewal that cleared a checkpoint; 0 before `Feature::LeaseCheckpoints`.
    pub renewed: Slot,
    /// The time that the last checkpoint found left; 0 if there is none.
    pub remaining_seconds: i64,
}

impl LeaseRow {
    pub(crate) fn decode_row(bytes: Bytes) -> Result<LeaseRow, EngineError> {
        LeaseRow::from_bytes(bytes).map_err(|_| undecodable("lease"))
    }
}

impl Wire for LeaseRow {
    fn encode(&self, out: &mut Vec<u8>) {
        self.ttl_seconds.encode(out);
        if (self.renewed, self.remaining_seconds) != (Slot::ZERO, 0) {
            self.renewed.encode(out);
            self.remaining_seconds.encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<LeaseRow, WireError> {
        let ttl_seconds = i64::decode(input)?;
        let (renewed, remaining_seconds) = if input.remaining() == 0 {
            (Slot::ZERO, 0)
        } else {
            (Slot::decode(input)?, i64::decode(input)?)
        };
        Ok(LeaseRow { ttl_seconds, renewed, remaining_seconds })
    }
}

pub(crate) fn row(store: &Store, id: LeaseId) -> Result<Option<LeaseRow>, EngineError> {
    store.get(LEASES, &lease_key(id))?.map(LeaseRow::decode_row).transpose()
}

pub(crate) fn exists(store: &Store, id: LeaseId) -> Result<bool, EngineError> {
    Ok(row(store, id)?.is_some())
}

pub(crate) fn put(store: &mut Store, id: LeaseId, row: LeaseRow) {
    store.put(LEASES, lease_key(id), row.to_bytes());
}

/// Removes a lease whose keys are deleted.
pub(crate) fn remove(store: &mut Store, id: LeaseId) {
    store.remove(LEASES, lease_key(id));
}

/// Reads a lease and its keys.
pub(crate) fn info(store: &Store, id: LeaseId) -> Result<Option<LeaseInfo>, EngineError> {
    let Some(LeaseRow { ttl_seconds, .. }) = row(store, id)? else { return Ok(None) };
    Ok(Some(LeaseInfo { ttl_seconds, keys: attached(store, id).collect::<Result<_, _>>()? }))
}

/// Visits the keys that are attached to a lease, sorted.
pub(crate) fn attached(store: &Store, id: LeaseId) -> impl Iterator<Item = Result<Bytes, EngineError>> {
    store.scan(LEASE_KEYS, lease_key_bounds(id)).map(|row| parse_lease_key_key(&row?.0))
}

/// Reads every lease and its granted seconds, ascending.
pub(crate) fn all(store: &Store) -> Result<Vec<(LeaseId, i64)>, EngineError> {
    select(store, |row| Some(row.ttl_seconds))
}

/// Reads every lease that has a checkpoint, and its remaining seconds, ascending.
pub(crate) fn checkpoints(store: &Store) -> Result<Vec<(LeaseId, i64)>, EngineError> {
    select(store, |row| Some(row.remaining_seconds).filter(|seconds| *seconds > 0))
}

fn select(store: &Store, seconds: fn(LeaseRow) -> Option<i64>) -> Result<Vec<(LeaseId, i64)>, EngineError> {
    let mut selected = Vec::new();
    for row in store.scan_all(LEASES) {
        let (key, row) = row?;
        if let Some(seconds) = seconds(LeaseRow::decode_row(row)?) {
            selected.push((parse_lease_key(&key)?, seconds));
        }
    }
    Ok(selected)
}
