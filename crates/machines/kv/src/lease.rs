//! Leases as replicated state: which exist, and which keys are attached. Their clock is the leader's
//! ([`crate::Lessor`]).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use storage::{EngineError, Space, View};
use types::Wire;

use crate::layout::{
    LEASE_KEYS, LEASES, lease_key, lease_key_bounds, parse_lease_key, parse_lease_key_key, undecodable,
};
use crate::range::latest;
use crate::store::Store;
use crate::write::{Fallible, Writer};
use crate::{KvError, LeaseId};

/// A lease and its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseInfo {
    /// Its time to live in seconds, as granted.
    pub ttl_seconds: i64,
    /// The keys attached to it, sorted.
    pub keys: Vec<Bytes>,
}

/// Creates a lease.
pub(crate) fn grant<V: View>(store: &mut Store<V>, id: LeaseId, ttl_seconds: i64) -> Fallible<()> {
    if store.get(LEASES, &lease_key(id))?.is_some() {
        return Ok(Err(KvError::LeaseExists));
    }
    store.put(LEASES, lease_key(id), ttl_seconds.to_bytes());
    Ok(Ok(()))
}

/// Deletes a lease, and its keys in the order of their bytes, all in one revision.
pub(crate) fn revoke<V: View>(writer: &mut Writer<'_, V>, id: LeaseId) -> Fallible<()> {
    let Some(info) = info(writer.store, id)? else { return Ok(Err(KvError::LeaseNotFound)) };
    remove(writer, id, info.keys).map(Ok)
}

/// Deletes a lease that exists, and the keys that are attached to it.
pub(crate) fn remove<V: View>(
    writer: &mut Writer<'_, V>,
    id: LeaseId,
    keys: Vec<Bytes>,
) -> Result<(), EngineError> {
    for key in keys {
        let pair = latest(writer.store, &key)?.ok_or_else(|| undecodable("lease attachment"))?;
        writer.delete(key, pair, false);
    }
    writer.store.remove(LEASES, lease_key(id));
    Ok(())
}

/// Those of some leases that exist, and what is attached to each, sorted.
pub(crate) fn existing<V: View>(
    store: &Store<V>,
    ids: &[LeaseId],
) -> Result<BTreeMap<LeaseId, Vec<Bytes>>, EngineError> {
    let mut keys = rows_of(store, LEASE_KEYS, ids)?;
    let leases = rows_of(store, LEASES, ids)?;
    Ok(leases.into_keys().map(|id| (id, keys.remove(&id).unwrap_or_default())).collect())
}

/// Rows of other leases that are passed over before it is better to look for the next one.
const STRANGERS_MAX: usize = 64;

/// What follows the id in the keys of a space, for each of some leases. Those that run out together were mostly granted
/// together, and are neighbours: one scan finds many.
fn rows_of<V: View>(
    store: &Store<V>,
    space: Space,
    ids: &[LeaseId],
) -> Result<BTreeMap<LeaseId, Vec<Bytes>>, EngineError> {
    let mut wanted: BTreeSet<LeaseId> = ids.iter().copied().collect();
    let mut found: BTreeMap<LeaseId, Vec<Bytes>> = BTreeMap::new();
    while let (Some(first), Some(last)) = (wanted.first(), wanted.last()) {
        let bounds = (lease_key_bounds(*first).0, lease_key_bounds(*last).1);
        let (mut strangers, mut next) = (0, None);
        for row in store.scan(space, bounds) {
            let (mut key, _) = row?;
            let rest = key.split_off(key.len().min(8));
            let id = parse_lease_key(&key)?;
            match wanted.contains(&id) {
                true => found.entry(id).or_default().push(rest),
                false => strangers += 1,
            }
            if strangers > STRANGERS_MAX {
                next = Some(id);
                break;
            }
        }
        wanted = next.map_or_else(BTreeSet::new, |next| wanted.split_off(&next));
    }
    Ok(found)
}

/// Reads a lease and its keys.
pub(crate) fn info<V: View>(store: &Store<V>, id: LeaseId) -> Result<Option<LeaseInfo>, EngineError> {
    let Some(ttl) = store.get(LEASES, &lease_key(id))? else { return Ok(None) };
    let keys = attached(store, id).collect::<Result<_, _>>()?;
    Ok(Some(LeaseInfo { ttl_seconds: decode_ttl(ttl)?, keys }))
}

/// Visits the keys that are attached to a lease, sorted.
pub(crate) fn attached<V: View>(
    store: &Store<V>,
    id: LeaseId,
) -> impl Iterator<Item = Result<Bytes, EngineError>> {
    store.scan(LEASE_KEYS, lease_key_bounds(id)).map(|row| parse_lease_key_key(&row?.0))
}

/// Reads every lease and its granted seconds, ascending.
pub(crate) fn all<V: View>(store: &Store<V>) -> Result<Vec<(LeaseId, i64)>, EngineError> {
    let leases = store.scan_all(LEASES).map(|row| {
        let (key, ttl) = row?;
        Ok((parse_lease_key(&key)?, decode_ttl(ttl)?))
    });
    leases.collect()
}

pub(crate) fn decode_ttl(bytes: Bytes) -> Result<i64, EngineError> {
    i64::from_bytes(bytes).map_err(|_| undecodable("lease"))
}
