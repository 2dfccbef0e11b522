//! Copies the store of a mirror's source into this one, chunk by chunk through the log.
//!
//! Keys, history, leases, branches, users and alarms are the source's. Sessions, members, the catalog and the term stay this cluster's.
//! The source's meta record and users wait in `META` until the last chunk, so that this cluster's users can log in until then.
//!
//! **Invariant** `ClearingSurvivesCrashes`: the engine is emptied outside any batch. The rows that stay are first stored in one row of
//! `META`, and a start that finds that row finishes the work. The log is then replayed up to the same step, which empties it again.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use state_machine::mirror::{Bump, MirrorChange, Mirroring};
use state_machine::{Header, Record};
use storage::{AnyEngine, AnyView, Engine, EngineError, Space, View, WriteBatch};
use types::{WallTime, Wire};

use super::Machine;
use crate::auth::is_auth_row;
use crate::group::Group;
use crate::layout::{AUTH, MEMBERS, META, META_KEY, SESSIONS, VALUES, parse_session_key, undecodable};
use crate::meta::Meta;
use crate::store::Store;
use crate::{alarm, branch, values};

/// The key in `META` of the header's [`Mirroring`].
const MIRROR_KEY: &[u8] = b"meta.mirror";
/// Present during a copy. It holds the source's meta record, once that has come.
const COPY_KEY: &[u8] = b"meta.source";
/// Begins the keys of the source's rows of `AUTH` during a copy.
const COPIED_AUTH: &[u8] = b"meta.source.auth.";
/// Present while the engine is being emptied. It holds the rows that stay.
const CLEARING_KEY: &[u8] = b"meta.clearing";

/// The spaces besides `META` that are not emptied.
const KEPT: [Space; 3] = [SESSIONS, MEMBERS, AUTH];

struct KeptRow {
    space: u8,
    key: Bytes,
    value: Bytes,
}

types::wire_fields! { KeptRow { space, key, value } }

/// What the machine keeps in memory for a mirror.
#[derive(Default)]
pub(super) struct MirrorState {
    /// As the engine holds it.
    stored: Option<Arc<Mirroring>>,
    /// Whether the current batch has changed rows without the bookkeeping that commands do.
    pub(super) has_loaded: bool,
    /// Whether it has changed the mode, or stored the first role.
    must_persist: bool,
}

impl Machine {
    pub(super) fn load_mirroring(&mut self, store: &Store) -> Result<Option<Arc<Mirroring>>, EngineError> {
        let stored = store.get(META, MIRROR_KEY)?.map(Mirroring::from_bytes).transpose();
        self.mirror.stored = stored.map_err(|_| undecodable("state of a mirror"))?.map(Arc::new);
        self.reader.set_copying(store.get(META, COPY_KEY)?.is_some());
        Ok(self.mirror.stored.clone())
    }

    /// Adds the header's [`Mirroring`] to the batch, if it has changed.
    pub(super) fn store_mirroring(&mut self, mirroring: &Arc<Mirroring>, store: &mut Store) {
        if self.mirror.stored.as_ref().is_some_and(|stored| Arc::ptr_eq(stored, mirroring)) {
            return;
        }
        store.put(META, Bytes::from_static(MIRROR_KEY), mirroring.to_bytes());
        let before = self.mirror.stored.replace(mirroring.clone()).unwrap_or_default();
        let has_new_mode = std::mem::discriminant(&before.mode) != std::mem::discriminant(&mirroring.mode);
        let has_first_role = before.role.generation == 0 && mirroring.role.generation > 0;
        self.mirror.must_persist = has_new_mode || has_first_role;
    }

    /// Brings what readers keep in memory up to the batch that was just written.
    pub(super) fn publish_mirroring(&mut self) -> Result<(), EngineError> {
        if std::mem::take(&mut self.mirror.has_loaded) {
            self.reader.meter().update(|ledger| ledger.reset(self.engine.size_bytes()));
            self.reader.history().clear();
            self.reader.counts().clear();
            self.reader.rights().clear();
            *self.reader.locks() = self.locks.clone();
            self.reader.set_copying(self.engine.view().get(META, COPY_KEY)?.is_some());
        }
        // Eventual keyspaces serve after a restart without a quorum of group 0, and ask its stored mode whether they may write.
        // A starting member defers writes only if it finds a role, and looks before its log is replayed.
        if std::mem::take(&mut self.mirror.must_persist) { self.engine.persist() } else { Ok(()) }
    }

    pub(super) fn take_step(&mut self, change: MirrorChange<'_>) -> Result<bool, EngineError> {
        let group = self.group.as_mut().expect("a batch has begun");
        match change {
            MirrorChange::Open { wall, bump } => {
                group.open(wall, bump);
                return Ok(true);
            }
            MirrorChange::Clear => {
                self.reader.set_copying(true);
                self.meta = emptied(&self.meta);
                self.reader.publish(|| clear_engine(&self.engine, &self.meta))?;
                group.clear(self.engine.view())?;
            }
            MirrorChange::Load { records, source } => group.load(records, source)?,
            MirrorChange::Loaded => {
                group.finish_copy()?;
                self.reader.rights().clear();
            }
        }
        group.charges = Default::default();
        self.reader.meter().update(|ledger| ledger.reset(self.engine.size_bytes()));
        self.mirror.has_loaded = true;
        Ok(true)
    }
}

impl Group {
    fn clear(&mut self, view: AnyView) -> Result<(), EngineError> {
        self.store.start_over(view, |space| space == META || KEPT.contains(&space));
        for alarm in alarm::all(&self.store)? {
            alarm::change(&mut self.store, &mut self.meta.raised, alarm, false)?;
        }
        take_copied_auth(&mut self.store)?;
        self.store.put(META, Bytes::from_static(COPY_KEY), Bytes::new());
        (self.meta, self.locks, self.lock_changes) = (emptied(&self.meta), Default::default(), Vec::new());
        self.omit_events();
        Ok(())
    }

    fn load(&mut self, records: &[Record], source: &mut Header) -> Result<(), EngineError> {
        // Copies, so that the engine does not keep whole entries in memory.
        let own = Bytes::copy_from_slice;
        for mut record in records.iter().cloned() {
            if let Some((key, value)) = values::separate_row(&mut record)? {
                self.store.put(VALUES, key, value);
            }
            let Record { space, key, value } = record;
            match space {
                META if key == META_KEY => {
                    let Meta { applied, wall, active, .. } = Meta::decode_record(value.clone())?;
                    (source.applied, source.wall, source.version) = (applied, wall, active);
                    self.store.put(META, Bytes::from_static(COPY_KEY), own(&value));
                }
                META if key == MIRROR_KEY => source.mirror = Mirroring::from_bytes(value).ok().map(Arc::new),
                META if !alarm::is_alarm_row(&key, &value) => {}
                SESSIONS => _ = source.sessions.insert_row(parse_session_key(&key)?, value),
                MEMBERS => {}
                AUTH => self.store.put(META, [COPIED_AUTH, &key].concat().into(), own(&value)),
                _ => self.store.put(space, own(&key), own(&value)),
            }
        }
        Ok(())
    }

    fn finish_copy(&mut self) -> Result<(), EngineError> {
        let source = self.store.get(META, COPY_KEY)?.filter(|record| !record.is_empty());
        let Meta { revision, compacted, auth, raised, .. } =
            source.map_or_else(|| Ok(Meta::fresh()), Meta::decode_record)?;
        self.meta = Meta { revision, compacted, auth, raised, ..emptied(&self.meta) };
        self.store.remove(META, Bytes::from_static(COPY_KEY));
        for (key, _) in self.store.scan_all(AUTH).collect::<Result<Vec<_>, _>>()? {
            self.store.remove(AUTH, key);
        }
        for (key, value) in take_copied_auth(&mut self.store)? {
            self.store.put(AUTH, key, value);
        }
        self.locks = branch::load_locks(&self.store)?;
        Ok(())
    }

    /// After a bump all history counts as compacted, so that watchers which have seen lost revisions list the keys again.
    fn open(&mut self, wall: WallTime, bump: Option<Bump>) {
        self.store_term(wall);
        if let Some(bump) = bump {
            self.meta.revision = bump.raise(self.meta.revision);
            self.compact(self.meta.revision).ok(); // or it is compacted already
        }
    }
}

/// Whether a record of `META` is one of this module's, and can be read.
pub(crate) fn is_mirror_row(key: &[u8], value: Bytes) -> bool {
    match key.strip_prefix(COPIED_AUTH) {
        Some(key) => is_auth_row(&Bytes::copy_from_slice(key), value),
        None if key == COPY_KEY => value.is_empty() || Meta::decode_record(value).is_ok(),
        None => key == MIRROR_KEY && Mirroring::from_bytes(value).is_ok(),
    }
}

/// See [`state_machine::Snapshot::mirrored_part`].
pub(crate) fn mirrored_part(record: Record) -> Option<Record> {
    match record.space {
        META if record.key == META_KEY => {
            let Meta { revision, compacted, auth, .. } = Meta::decode_record(record.value.clone()).ok()?;
            Some(Record { value: Meta { revision, compacted, auth, ..Meta::fresh() }.to_bytes(), ..record })
        }
        META => alarm::is_alarm_row(&record.key, &record.value).then_some(record),
        SESSIONS | MEMBERS => None,
        _ => Some(record),
    }
}

fn emptied(meta: &Meta) -> Meta {
    let Meta { revision, compacted, swept, sweep_at, .. } = Meta::fresh();
    Meta { revision, compacted, swept, sweep_at, ..meta.clone() }
}

/// Removes the source's users and roles from `META`, and returns them as rows of `AUTH`.
fn take_copied_auth(store: &mut Store) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
    let after = store.scan(META, (Bound::Included(Bytes::from_static(COPIED_AUTH)), Bound::Unbounded));
    let mut rows = after.collect::<Result<Vec<_>, _>>()?;
    rows.retain(|(key, _)| key.starts_with(COPIED_AUTH));
    for (key, _) in &mut rows {
        store.remove(META, key.clone());
        *key = key.slice(COPIED_AUTH.len()..);
    }
    Ok(rows)
}

/// `meta` is that of the last committed batch, without its revisions.
fn clear_engine(engine: &AnyEngine, meta: &Meta) -> Result<(), EngineError> {
    let (store, mut kept, mut batch) = (Store::new(engine.view()), Vec::new(), WriteBatch::default());
    for space in KEPT {
        for row in store.scan_all(space) {
            kept.push(row.map(|(key, value)| KeptRow { space: space.0, key, value })?);
        }
    }
    batch.put(META, Bytes::from_static(CLEARING_KEY), kept.to_bytes());
    batch.put(META, Bytes::from_static(META_KEY), meta.to_bytes());
    batch.put(META, Bytes::from_static(COPY_KEY), store.get(META, COPY_KEY)?.unwrap_or_default());
    drop(store);
    engine.write(batch)?;
    engine.persist()?;
    finish_clearing(engine)
}

/// Does nothing unless the engine is being emptied. It can be interrupted and repeated.
pub(super) fn finish_clearing(engine: &AnyEngine) -> Result<(), EngineError> {
    let Some(kept) = engine.view().get(META, CLEARING_KEY)? else { return Ok(()) };
    let kept = Vec::<KeptRow>::from_bytes(kept).map_err(|_| undecodable("list of kept rows"))?;
    engine.clear()?;
    let mut batch = WriteBatch::default();
    kept.into_iter().for_each(|KeptRow { space, key, value }| batch.put(Space(space), key, value));
    batch.remove(META, Bytes::from_static(CLEARING_KEY));
    engine.write(batch)?;
    engine.persist()
}
