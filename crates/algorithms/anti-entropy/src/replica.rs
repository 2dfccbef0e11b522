//! A replica's answers. It keeps no state but its rows, and every answer waits until what it shows is durable.

use std::collections::BTreeSet;

use bytes::Bytes;
use types::{NodeId, planted};

use crate::editor::{Editor, Writer};
use crate::joining;
use crate::journal::StoreError;
use crate::local::Local;
use crate::message::{Body, Row, Sender, Version};
use crate::part::{Part, Selection};
use crate::record::Record;
use crate::ring::partition_of;
use crate::row::Loaded;
use crate::update::Update;
use crate::version::{Dot, ReplicaId};

pub(crate) fn on_fetch(
    local: &mut Local,
    from: Sender,
    key: Bytes,
    selection: Option<&Selection>,
) -> Result<(), StoreError> {
    // The coordinator asks again, so a request outlasts a short join.
    if !joining::counts_for(local, partition_of(&key)) {
        return Ok(());
    }
    // Waits for this row only, so that reads do not queue behind the syncs of other keys.
    let after = local.store.last_write_of(&key);
    let body = match selection.map(|selection| select(local, &key, selection)).transpose()?.flatten() {
        Some(part) => Body::FetchedPart { key, part },
        None => Body::Fetched { record: local.store.load(&key, None)?.1, key },
    };
    local.outbox.send(after, from.node, from.exchange, body);
    Ok(())
}

/// `None` if only the whole record shows which type the key has, or what is left of it after its deadline.
fn select(local: &Local, key: &[u8], selection: &Selection) -> Result<Option<Part>, StoreError> {
    let mut names: BTreeSet<Bytes> = selection.names.iter().cloned().collect();
    let (loaded, mut record) = local.store.load(key, Some(&names))?;
    if loaded.has_other_kind(&record, selection.kind) || record.is_due(local.passed()) {
        return Ok(None);
    }
    if selection.needs_sample(&record)
        && let Some(sample) = local.store.sample(&loaded, &record)?
        && names.insert(sample)
        && !loaded.is_whole()
    {
        record = local.store.load(key, Some(&names))?.1;
    }
    Ok(Some(Part::of(&record, names)))
}

/// If `seen` is a part, it comes with its `names`, and the answer is a delta.
pub(crate) fn on_apply(
    local: &mut Local,
    from: Sender,
    key: Bytes,
    (seen, names): (&Record, Option<BTreeSet<Bytes>>),
    update: &Update,
    hint_for: Option<NodeId>,
) -> Result<(), StoreError> {
    let selection = update.selection().filter(|_| names.is_some());
    let names = names.zip(selection.as_ref()).map(|(mut names, selection)| {
        names.extend(selection.names.iter().cloned());
        names
    });
    let (mut loaded, mut record) = local.store.load(&key, names.as_ref())?;
    if selection.is_some_and(|selection| needs_whole(local, &loaded, &record, seen, &selection)) {
        (loaded, record) = local.store.load(&key, None)?;
    }
    loaded.is_swept = loaded.is_whole();
    let before = names.map(|names| (record.clone(), names));
    record.merge(seen, local.bugs);

    let edited = local.signer.verify(&key, update).and_then(|context| {
        // A counter above the last that we issued means that our disk was rolled back.
        let known = |replica| {
            record.clock.counter(replica).max(context.as_ref().map_or(0, |seen| seen.clock.counter(replica)))
        };
        let replica = replica_id(local, loaded.own.filter(|own| known(own.replica) == own.counter));
        let writer = Writer {
            replica,
            wall: local.now.wall,
            passed: local.passed(),
            latest: local.expiry.latest,
            bugs: local.bugs,
        };
        let (record, changed) =
            Editor::new(record, loaded.unloaded, writer).apply(update, context.as_ref())?;
        Ok((Dot { replica, counter: record.clock.counter(replica) }, record, changed))
    });
    let (own, record, changed) = match edited {
        Ok(edited) => edited,
        Err(error) => {
            local.answer(from, Body::Refused { error });
            return Ok(());
        }
    };
    let answer = match before {
        Some((before, names)) => Body::AppliedPart {
            key: key.clone(),
            delta: Part::delta(&before, &record, names, local.bugs),
            changed,
        },
        None => Body::Applied { key: key.clone(), record: record.clone(), changed },
    };
    local.store.save(&key, &loaded, record, Some(own))?;
    if let Some(home) = hint_for {
        local.hint(home, &key)?;
    }
    local.answer(from, answer);
    Ok(())
}

/// Whether an update of some members or fields may also remove others: expired ones, hidden ones, or finished resets.
fn needs_whole(
    local: &Local,
    loaded: &Loaded,
    record: &Record,
    seen: &Record,
    selection: &Selection,
) -> bool {
    if loaded.is_whole() {
        return false;
    }
    let mut merged = record.clone();
    merged.join(seen);
    loaded.has_other_kind(&merged, selection.kind) || merged.is_due(local.passed()) || loaded.is_sweep_due()
}

pub(crate) fn on_store(
    local: &mut Local,
    from: Sender,
    key: &Bytes,
    (record, names): (&Record, Option<&BTreeSet<Bytes>>),
    hint_for: Option<NodeId>,
) -> Result<(), StoreError> {
    local.merge(key, record, names)?;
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

/// Removes tombstones, and turns expired keys into tombstones.
pub(crate) fn on_reap(local: &mut Local, versions: &[Version]) -> Result<(), StoreError> {
    for version in versions {
        let Some(stored) = local.store.get(&version.key)?.filter(|it| it.digest == version.digest) else {
            continue;
        };
        match stored.record.sweep_time() {
            // Not by this node's clock, so that all replicas remove the same, and only what all have found expired.
            Some(due) => {
                let (loaded, mut record) = local.store.load(&version.key, None)?;
                record.expire(due);
                local.counters.keys_expired +=
                    u64::from(local.store.save(&version.key, &loaded, record, loaded.own)?);
            }
            None => local.counters.tombstones_removed += u64::from(local.store.remove(version)?),
        }
    }
    Ok(())
}

fn merge_all(local: &mut Local, rows: &[Row]) -> Result<(), StoreError> {
    rows.iter().try_for_each(|row| local.merge(&row.key, &row.record, None).map(drop))
}

fn replica_id(local: &mut Local, own: Option<Dot>) -> ReplicaId {
    planted!(ReusesDotsAfterWipe in local.bugs => return local.id.0);
    own.map_or_else(|| local.rng.next_u64(), |own| own.replica)
}
