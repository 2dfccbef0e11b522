//! A replica's answers. It keeps no state but its rows, and every answer waits until what it shows is durable.

use bytes::Bytes;
use types::{NodeId, planted};

use crate::joining;
use crate::journal::StoreError;
use crate::local::Local;
use crate::message::{Body, Row, Sender, Version};
use crate::record::Record;
use crate::ring::partition_of;
use crate::store::Stored;
use crate::update::{Editor, Update};
use crate::version::{Dot, ReplicaId};

pub(crate) fn on_fetch(local: &mut Local, from: Sender, key: Bytes) -> Result<(), StoreError> {
    // The coordinator asks again, so a request outlasts a short join.
    if !joining::counts_for(local, partition_of(&key)) {
        return Ok(());
    }
    let record = local.store.get(&key)?.map(|stored| stored.record).unwrap_or_default();
    // Waits for this row only, so that reads do not queue behind the syncs of other keys.
    let after = local.store.last_write_of(&key);
    local.outbox.send(after, from.node, from.exchange, Body::Fetched { key, record });
    Ok(())
}

pub(crate) fn on_apply(
    local: &mut Local,
    from: Sender,
    key: Bytes,
    seen: &Record,
    update: &Update,
    hint_for: Option<NodeId>,
) -> Result<(), StoreError> {
    let (old, own, mut record) = match local.store.get(&key)? {
        Some(stored) => (stored.summary(), stored.own, stored.record),
        None => Default::default(),
    };
    record.merge(seen, local.bugs);
    let context = local.signer.verify(&key, update);
    let edited = context.and_then(|context| {
        // A counter above the last that we issued means that our disk was rolled back.
        let known = |replica| {
            record.clock.counter(replica).max(context.as_ref().map_or(0, |seen| seen.counter(replica)))
        };
        let replica = replica_id(local, own.filter(|own| known(own.replica) == own.counter));
        let (record, changed) =
            Editor::new(record, replica, local.now.wall, local.bugs).apply(update, context.as_ref())?;
        let own = Dot { replica, counter: record.clock.counter(replica) };
        Ok((Stored::new(&key, record, Some(own)), changed))
    });
    let (new, changed) = match edited {
        Ok(edited) => edited,
        Err(error) => {
            local.answer(from, Body::Refused { error });
            return Ok(());
        }
    };
    if new.summary() != old && new.record != Record::default() {
        local.store.replace(&key, old, Some(&new))?;
    }
    if let Some(home) = hint_for {
        local.hint(home, &key)?;
    }
    local.answer(from, Body::Applied { key, record: new.record, changed });
    Ok(())
}

pub(crate) fn on_store(
    local: &mut Local,
    from: Sender,
    key: &Bytes,
    record: &Record,
    hint_for: Option<NodeId>,
) -> Result<(), StoreError> {
    local.merge(key, record)?;
    if let Some(home) = hint_for {
        local.hint(home, key)?;
    }
    let counts = joining::counts_for(local, partition_of(key));
    local.answer(from, if counts { Body::Stored {} } else { Body::StoredUncounted {} });
    Ok(())
}

pub(crate) fn on_hints(local: &mut Local, from: Sender, rows: &[Row]) -> Result<(), StoreError> {
    merge_all(local, rows)?;
    local.answer(from, Body::HintsStored {});
    Ok(())
}

/// With different rings, two nodes could each hand a row to the other, and both drop it.
pub(crate) fn on_transfer(
    local: &mut Local,
    from: Sender,
    ring: u64,
    rows: &[Row],
) -> Result<(), StoreError> {
    if ring == local.ring.digest() {
        merge_all(local, rows)?;
        local.answer(from, Body::Transferred {});
    }
    Ok(())
}

pub(crate) fn on_reap(local: &mut Local, tombstones: &[Version]) -> Result<(), StoreError> {
    for tombstone in tombstones {
        local.counters.tombstones_removed += u64::from(local.store.remove(tombstone)?);
    }
    Ok(())
}

fn merge_all(local: &mut Local, rows: &[Row]) -> Result<(), StoreError> {
    rows.iter().try_for_each(|row| local.merge(&row.key, &row.record).map(drop))
}

fn replica_id(local: &mut Local, own: Option<Dot>) -> ReplicaId {
    planted!(ReusesDotsAfterWipe in local.bugs => return local.id.0);
    own.map_or_else(|| local.rng.next_u64(), |own| own.replica)
}
