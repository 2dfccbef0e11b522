//! Replaces the state by a checkpoint. A crash in the middle leaves a store that knows that it is incomplete.

use bytes::Bytes;
use state_machine::{Feature, InstallError, Record, Records};
use storage::{AnyEngine, Engine, EngineError, WriteBatch};
use types::{Buggify, Wire, buggify, planted};

use crate::layout::{META, META_KEY, VALUES};
use crate::meta::Meta;
use crate::migration::Migration;
use crate::planted::Bugs;
use crate::store::Store;
use crate::values;

/// Durably replaces all that the engine holds.
pub(crate) fn replace(
    engine: &AnyEngine,
    bugs: Bugs,
    buggify: &Buggify,
    records: &mut Records<'_>,
) -> Result<(), InstallError> {
    start_over(engine)?;
    if buggify!(buggify, "kv.install.starts_over_twice") {
        start_over(engine)?;
    }
    let (mut meta, mut separates_values) = (None, false);
    while let Some(chunk) = records.next_chunk()? {
        let mut batch = WriteBatch::default();
        for mut record in chunk {
            if separates_values && let Some((key, value)) = values::separate_row(&mut record)? {
                batch.put(VALUES, key, value);
            }
            let Record { space, key, value } = record;
            if space == META && key == META_KEY {
                // Kept until everything else is durable: it says that the state is complete.
                planted!(HalfInstallIsServed in bugs => batch.put(space, own(&key), own(&value)));
                separates_values = Meta::decode_record(value.clone())?.active.has(Feature::SeparateValues);
                meta = Some(value);
            } else {
                batch.put(space, own(&key), own(&value));
                if buggify!(buggify, "kv.install.row_by_row") {
                    engine.write(std::mem::take(&mut batch))?;
                }
            }
        }
        engine.write(batch)?;
        if buggify!(buggify, "kv.install.persists_each_chunk") {
            engine.persist()?;
        }
    }
    engine.persist()?;
    let meta = meta.expect("a verified checkpoint begins with its meta record");
    let mut batch = WriteBatch::default();
    batch.put(META, Bytes::from_static(META_KEY), own(&meta));
    if separates_values {
        Migration::DONE.store(&mut batch);
    }
    engine.write(batch)?;
    Ok(engine.persist()?)
}

/// Marks the engine, durably, as waiting for a checkpoint, and empties it of all but that mark.
pub(crate) fn start_over(engine: &AnyEngine) -> Result<(), EngineError> {
    let mut batch = WriteBatch::default();
    // `clear` spares this space.
    for row in Store::new(engine.view()).scan_all(META) {
        let (key, _) = row?;
        if key != META_KEY {
            batch.remove(META, key);
        }
    }
    batch.put(META, Bytes::from_static(META_KEY), Meta::incomplete().to_bytes());
    engine.write(batch)?;
    engine.persist()?;
    engine.clear()
}

/// A copy that does not keep the whole chunk in memory.
fn own(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}
