//! Leases as replicated state: which exist, and which keys are attached. Their clock is the leader's
//! ([`crate::Lessor`]).

use bytes::Bytes;
use storage::EngineError;
use types::{Reader, Slot, WallTime, Wire, WireError};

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

/// The end of a lease whose time does not start again with a new leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptEnd {
    /// The leader writes a checkpoint once the lease has not been renewed for so long.
    pub after_seconds: u32,
    /// When it ends by the cluster's clock; `None` while it has no checkpoint.
    pub at: Option<WallTime>,
}

types::wire_fields! {
    KeptEnd { after_seconds, at }
}

/// The value in `LEASES`. Trailing fields at their defaults are not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseRow {
    pub ttl_seconds: i64,
    /// The slot of the grant, or of the last renewal that cleared a checkpoint; 0 before `Feature::LeaseCheckpoints`.
    pub renewed: Slot,
    /// The time that the last checkpoint found left; 0 if there is none.
    pub remaining_seconds: i64,
    /// From `Feature::LeasedTransactions`.
    pub end: Option<KeptEnd>,
}

impl LeaseRow {
    pub(crate) fn decode_row(bytes: Bytes) -> Result<LeaseRow, EngineError> {
        LeaseRow::from_bytes(bytes).map_err(|_| undecodable("lease"))
    }
}

impl Wire for LeaseRow {
    fn encode(&self, out: &mut Vec<u8>) {
        self.ttl_seconds.encode(out);
        if (self.renewed, self.remaining_seconds, self.end) != (Slot::ZERO, 0, None) {
            self.renewed.encode(out);
            self.remaining_seconds.encode(out);
        }
        if let Some(end) = self.end {
            end.encode(out);
        }
    }

    fn decode(input: &mut Reader) -> Result<LeaseRow, WireError> {
        let ttl_seconds = i64::decode(input)?;
        let (renewed, remaining_seconds) = if input.remaining() == 0 {
            (Slot::ZERO, 0)
        } else {
            (Slot::decode(input)?, i64::decode(input)?)
        };
        let end = if input.remaining() == 0 { None } else { Some(KeptEnd::decode(input)?) };
        Ok(LeaseRow { ttl_seconds, renewed, remaining_seconds, end })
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

/// Reads every lease that keeps its end, ascending.
pub(crate) fn kept_ends(store: &Store) -> Result<Vec<(LeaseId, KeptEnd)>, EngineError> {
    select(store, |row| row.end)
}

fn select<T>(store: &Store, field: fn(LeaseRow) -> Option<T>) -> Result<Vec<(LeaseId, T)>, EngineError> {
    let mut selected = Vec::new();
    for row in store.scan_all(LEASES) {
        let (key, row) = row?;
        if let Some(value) = field(LeaseRow::decode_row(row)?) {
            selected.push((parse_lease_key(&key)?, value));
        }
    }
    Ok(selected)
}
