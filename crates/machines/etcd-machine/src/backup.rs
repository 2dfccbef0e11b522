//! One state, held still while all of it is read: what a backup is made of.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use storage::EngineError;
use types::ColdSort;

use crate::auth;
use crate::branch::{self, BranchId};
use crate::layout::{LATEST, REVISIONS, VERSIONS, parse_revision_key, parse_version_key, revision_key};
use crate::lease;
use crate::range::WrittenPairs;
use crate::record::{Change, OldPair, Pair};
use crate::snapshot::Snapshot;
use crate::users::OWN_KEYSPACE;
use crate::write::Writer;
use crate::{AuthStatus, EventKind, ImportedChange, KeyValue, LeaseId, Permission, Revision, User, values};

/// See the module's description. What it reads is not removed from the engine's files as long as it lives.
pub struct Backup {
    snapshot: Arc<Snapshot>,
}

/// A change, and which of its revision's it is, from 0.
pub type NumberedChange = (u32, ImportedChange);

impl Backup {
    pub(crate) fn new(snapshot: Arc<Snapshot>) -> Backup {
        Backup { snapshot }
    }

    /// The same state after those of these prepared branches that it has have committed, each in a revision of its own. Other ids are
    /// ignored. The engine is not changed.
    ///
    /// # Errors
    /// [`EngineError`] if the engine fails.
    pub fn with_committed(&self, ids: &[BranchId]) -> Result<Backup, EngineError> {
        let (mut meta, mut store) = (self.snapshot.meta.clone(), self.snapshot.store.clone());
        for id in ids {
            let Some(intent) = branch::intent(&store, id)? else { continue };
            branch::end(&mut store, id, true);
            let mut writer = Writer::new(&mut store, meta.revision, None);
            intent.writes.into_iter().try_for_each(|write| writer.write_key(write))?;
            meta.revision = writer.revision();
        }
        store.show_history();
        Ok(Backup::new(Arc::new(Snapshot { meta, store })))
    }

    /// The store's revision.
    pub fn revision(&self) -> Revision {
        self.snapshot.meta.revision
    }

    /// The compacted revision; -1 before the first compaction.
    pub fn compacted(&self) -> Revision {
        self.snapshot.meta.compacted
    }

    /// Whether users are told apart, and how often they changed.
    pub fn auth(&self) -> AuthStatus {
        self.snapshot.meta.auth
    }

    /// The changes that led here, by ascending revision: the puts below the compacted revision that are still visible at
    /// it, then every change from that revision on, where a watch may start. Holds the keys of the former in memory, not
    /// their values.
    ///
    /// # Errors
    /// [`EngineError`] if the engine fails; each change may fail likewise.
    pub fn changes(
        &self,
    ) -> Result<impl Iterator<Item = Result<NumberedChange, EngineError>> + '_, EngineError> {
        let floor = self.compacted().max(0);
        let old = self.seen_at(floor)?.into_iter().flat_map(move |(revision, keys)| {
            keys.into_iter().zip(0..).map(move |(key, number)| Ok((number, self.put(key, revision)?)))
        });
        let low = std::ops::Bound::Included(revision_key(floor, 0));
        let rows = self.snapshot.store.scan(REVISIONS, (low, std::ops::Bound::Unbounded));
        let new = rows.map(|row| {
            let (row, change) = row?;
            let (mod_revision, number) = parse_revision_key(&row)?;
            let Change { kind, key, .. } = Change::decode(change)?;
            let gone = |key| KeyValue { key, mod_revision, ..KeyValue::default() };
            let change = match kind {
                EventKind::Put => self.put(key, mod_revision)?,
                EventKind::Delete => ImportedChange { kind, kv: gone(key) },
            };
            Ok((number, change))
        });
        Ok(old.chain(new))
    }

    /// Every lease with its granted time to live in seconds, ascending.
    ///
    /// # Errors
    /// [`EngineError`] if the engine fails; likewise below.
    pub fn leases(&self) -> Result<Vec<(LeaseId, i64)>, EngineError> {
        lease::all(&self.snapshot.store)
    }

    /// Every user, sorted by name.
    pub fn users(&self) -> Result<Vec<(String, User)>, EngineError> {
        auth::users(&self.snapshot.store)
    }

    /// Every role, sorted by name, with the permissions that hold in this store, as etcd would keep them.
    pub fn roles(&self) -> Result<Vec<(String, Vec<Permission>)>, EngineError> {
        let mut roles = auth::roles(&self.snapshot.store)?;
        for (name, permissions) in &mut roles {
            *permissions = auth::role_policy(&self.snapshot.store, name)?.permissions_in(OWN_KEYSPACE);
            // etcd searches them by key.
            permissions.cold_sort_by(|a, b| a.key.cmp(&b.key));
        }
        Ok(roles)
    }

    /// Users and roles as they are stored, with all that etcd's format cannot hold. `None` if there are none.
    pub fn auth_rows(&self) -> Result<Option<Bytes>, EngineError> {
        Ok(crate::cluster::auth_table(&self.snapshot.store, self.auth(), false)?.into_backup())
    }

    /// The keys that were written before a revision and are visible at it, by the revision of their pair.
    fn seen_at(&self, floor: Revision) -> Result<BTreeMap<Revision, Vec<Bytes>>, EngineError> {
        let store = &self.snapshot.store;
        let mut seen: BTreeMap<Revision, Vec<Bytes>> = BTreeMap::new();
        if floor == 0 {
            return Ok(seen);
        }
        for row in store.scan_all(LATEST) {
            let (key, pair) = row?;
            let modified = Pair::decode(pair)?.mod_revision;
            if modified < floor {
                seen.entry(modified).or_default().push(Bytes::copy_from_slice(&key));
            }
        }
        for row in store.scan_all(VERSIONS) {
            let (row, old) = row?;
            let (key, modified) = parse_version_key(&row)?;
            if modified < floor && OldPair::decode(old)?.superseded > floor {
                seen.entry(modified).or_default().push(Bytes::copy_from_slice(&key));
            }
        }
        Ok(seen)
    }

    /// The put that a key's pair of that revision comes from.
    fn put(&self, key: Bytes, modified: Revision) -> Result<ImportedChange, EngineError> {
        let store = &self.snapshot.store;
        let pair = WrittenPairs::default().find(store, &key, modified)?;
        Ok(ImportedChange { kind: EventKind::Put, kv: values::key_value(store, key, &pair)? })
    }
}
