//! What a store keeps for the whole cluster, outside its keys and revisions.
//!
//! Group 0 keeps the cluster version, the catalog of keyspaces and the cluster records, whose bytes mean nothing here. Every other store
//! keeps a copy of group 0's users and roles, so that it checks rights in the state that executes a command.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use storage::EngineError;
use types::{Reader, Wire, WireError};

use crate::auth::{self, is_auth_row};
use crate::layout::{AUTH, GRANTS, META, TOKEN_SECRET_KEY, USER, named_key, undecodable};
use crate::meta::{Meta, VERSION_MAX};
use crate::store::Store;
use crate::users::{AuthStatus, BACKUP_ROLE, Grant, OWN_KEYSPACE, ROOT, Scope, User};

/// The row of `META` with the catalog, or with its head if it has rows.
pub(crate) const CATALOG_KEY: &[u8] = b"meta.catalog";

/// What the keys of the catalog's rows begin with in `META`, and the first key after them.
pub(crate) const CATALOG_ROW_PREFIX: &[u8] = b"meta.catalog.";
const CATALOG_ROWS_END: &[u8] = b"meta.catalog/";

/// What the keys of the cluster records begin with in `META`.
pub(crate) const RECORD_PREFIX: &[u8] = b"meta.record.";

/// The longest key of a row of the catalog, or name of a cluster record, in bytes.
const CATALOG_KEY_LEN_MAX: usize = 255;

/// A change that only the server proposes. Programs of cluster version 0 would skip it, so none of them may be a member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ClusterChange {
    /// Replaces the catalog if the stored one is the generation before, and raises the cluster version.
    SetCatalog {
        /// The least cluster version from now on.
        version: u8,
        /// The new catalog.
        catalog: StoredCatalog,
    },
    /// Replaces users and roles, unless those here are at least as new.
    CopyAuth(AuthTable),
    /// As `SetCatalog`, and writes or removes some of the catalog's rows in the same step. It needs `Feature::CatalogRows`.
    SetCatalogRows {
        /// The new head.
        head: StoredCatalog,
        /// The rows that change.
        rows: Vec<CatalogRow>,
    },
    /// Replaces a cluster record if the stored one is the generation before. It needs `Feature::Ancestry`.
    SetRecord {
        /// Which record.
        name: String,
        /// Its new contents.
        record: ClusterRecord,
    },
}

/// A small value that belongs to this cluster alone: no backup holds it, and no mirror copies it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ClusterRecord {
    /// How often it was set; 0 while there is none.
    pub generation: u64,
    /// Empty while there is none.
    pub bytes: Bytes,
}

/// A change of one row of the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CatalogRow {
    /// Its key.
    pub key: Bytes,
    /// `None` removes it.
    pub value: Option<Bytes>,
}

/// The encoded catalog or its head, and how often it was replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct StoredCatalog {
    /// 0 while there is none.
    pub generation: u64,
    /// Empty while there is none.
    pub bytes: Bytes,
}

/// All users and roles of a store, as they are stored.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct AuthTable {
    status: AuthStatus,
    rows: Vec<AuthRow>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct AuthRow {
    key: Bytes,
    value: Bytes,
}

impl AuthTable {
    /// While a role of this name exists, a backup is being restored into the cluster. Nobody has the role: its permissions record the
    /// restore's progress.
    pub const RESTORE_ROLE: &str = "althing-restore";

    /// The revision and the rows, without the secret that signs login tokens. `None` if there are no such rows.
    pub(crate) fn into_backup(mut self) -> Option<Bytes> {
        self.rows.retain(|row| row.key != TOKEN_SECRET_KEY);
        let saved = SavedAuth { revision: self.status.revision, rows: self.rows };
        (!saved.rows.is_empty()).then(|| saved.to_bytes())
    }

    /// A newer table that also has the rows of [`Backup::auth_rows`](crate::Backup::auth_rows), which replace those of the same name.
    ///
    /// # Errors
    /// They are damaged, or from a newer version.
    pub fn with_backup(self, backup: Bytes) -> Result<AuthTable, WireError> {
        let saved = SavedAuth::from_bytes(backup)?;
        let is_valid = |row: &AuthRow| row.is_valid() && row.key != TOKEN_SECRET_KEY;
        if !saved.rows.iter().all(is_valid) || i64::try_from(saved.revision).is_err() {
            return Err(WireError::Range { what: "row of users and roles" });
        }
        let rows: BTreeMap<_, _> =
            self.rows.into_iter().chain(saved.rows).map(|row| (row.key.clone(), row)).collect();
        let status = AuthStatus { revision: self.status.revision.max(saved.revision) + 1, ..self.status };
        Ok(AuthTable { status, rows: rows.into_values().collect() })
    }

    /// Whether etcd's users and roles can hold all that those rows have: no token, second password, ACL or scoped permission.
    pub fn backup_fits_etcd(backup: Bytes) -> bool {
        let is_plain =
            |user: User| user.tokens.is_empty() && user.old_password.is_none() && user.acl.is_none();
        let fits = |AuthRow { key, value }| match key.first() {
            Some(&USER) => User::from_bytes(value).is_ok_and(is_plain),
            Some(&GRANTS) => Vec::<Grant>::from_bytes(value).is_ok_and(|grants| grants.is_empty()),
            _ => true,
        };
        SavedAuth::from_bytes(backup).is_ok_and(|saved| saved.rows.into_iter().all(fits))
    }
}

/// Users and roles in a backup.
struct SavedAuth {
    revision: u64,
    rows: Vec<AuthRow>,
}

impl AuthRow {
    fn is_valid(&self) -> bool {
        self.key.len() <= storage::KEY_LEN_MAX && is_auth_row(&self.key, self.value.clone())
    }
}

impl AuthTable {
    /// Whether it has rows that only members with `Feature::AclUsers` can read.
    pub fn has_acl_rows(&self) -> bool {
        self.rows.iter().any(|AuthRow { key, value }| match key.first() {
            Some(&USER) => User::from_bytes(value.clone()).is_ok_and(|user| user.acl.is_some()),
            Some(&GRANTS) => Vec::<Grant>::from_bytes(value.clone())
                .is_ok_and(|grants| grants.iter().any(|grant| matches!(grant.scope, Scope::Acl(_)))),
            _ => false,
        })
    }

    /// The copy for the store of `keyspace`: of the scoped permissions it has only that keyspace's, as its own.
    #[must_use]
    pub fn for_keyspace(mut self, keyspace: &str) -> AuthTable {
        let there = Scope::Keyspace(keyspace.to_owned());
        self.rows.retain_mut(|row| {
            if row.key.first() != Some(&GRANTS) {
                return true;
            }
            let mut grants = Vec::<Grant>::from_bytes(row.value.clone()).unwrap_or_default();
            grants.retain(|grant| grant.scope == there);
            grants.iter_mut().for_each(|grant| grant.scope = Scope::Keyspace(OWN_KEYSPACE.to_owned()));
            row.value = grants.to_bytes();
            !grants.is_empty()
        });
        self
    }
}

impl AuthStatus {
    /// Whether this status came after `other`. Turning authentication on is the only change that takes no revision.
    pub fn is_newer_than(self, other: AuthStatus) -> bool {
        (self.revision, self.enabled) > (other.revision, other.enabled)
    }
}

/// Returns whether the change took effect.
pub(crate) fn change(store: &mut Store, meta: &mut Meta, change: ClusterChange) -> Result<bool, EngineError> {
    match change {
        ClusterChange::SetCatalog { version, catalog } => return set_catalog(store, meta, version, &catalog),
        ClusterChange::SetCatalogRows { head, rows } => {
            if !set_catalog(store, meta, VERSION_MAX, &head)? {
                return Ok(false);
            }
            for CatalogRow { key, value } in rows {
                let key = [CATALOG_ROW_PREFIX, &key].concat().into();
                match value {
                    // A copy, so that the row does not keep its whole log entry in memory.
                    Some(value) => store.put(META, key, Bytes::copy_from_slice(&value)),
                    None => store.remove(META, key),
                }
            }
        }
        ClusterChange::SetRecord { name, record: next } => {
            if record(store, &name)?.generation.checked_add(1) != Some(next.generation) {
                return Ok(false);
            }
            store.put(META, record_key(&name), next.to_bytes());
        }
        ClusterChange::CopyAuth(AuthTable { status, rows }) => {
            if !status.is_newer_than(meta.auth) {
                return Ok(false);
            }
            for row in auth_rows(store)? {
                store.remove(AUTH, row.key);
            }
            for AuthRow { key, value } in rows {
                store.put(AUTH, key, value);
            }
            meta.auth = status;
        }
    }
    Ok(true)
}

fn set_catalog(
    store: &mut Store,
    meta: &mut Meta,
    version: u8,
    next: &StoredCatalog,
) -> Result<bool, EngineError> {
    if catalog(store)?.generation.checked_add(1) != Some(next.generation) {
        return Ok(false);
    }
    store.put(META, Bytes::from_static(CATALOG_KEY), next.to_bytes());
    meta.version = meta.version.max(version);
    Ok(true)
}

pub(crate) fn catalog_rows(store: &Store) -> Result<BTreeMap<Bytes, Bytes>, EngineError> {
    let [low, high] = [CATALOG_ROW_PREFIX, CATALOG_ROWS_END].map(Bytes::from_static);
    let rows = store.scan(META, (Bound::Included(low), Bound::Excluded(high)));
    rows.map(|row| row.map(|(key, value)| (key.slice(CATALOG_ROW_PREFIX.len()..), value))).collect()
}

pub(crate) fn catalog(store: &Store) -> Result<StoredCatalog, EngineError> {
    let stored = store.get(META, CATALOG_KEY)?.map(StoredCatalog::from_bytes).transpose();
    Ok(stored.map_err(|_| undecodable("catalog"))?.unwrap_or_default())
}

pub(crate) fn record(store: &Store, name: &str) -> Result<ClusterRecord, EngineError> {
    let stored = store.get(META, &record_key(name))?.map(ClusterRecord::from_bytes).transpose();
    Ok(stored.map_err(|_| undecodable("cluster record"))?.unwrap_or_default())
}

fn record_key(name: &str) -> Bytes {
    [RECORD_PREFIX, name.as_bytes()].concat().into()
}

/// With `administrators_only`, users without role `root` are left out, or keep only the built-in role for backups.
pub(crate) fn auth_table(
    store: &Store,
    status: AuthStatus,
    administrators_only: bool,
) -> Result<AuthTable, EngineError> {
    let mut rows = auth_rows(store)?;
    if administrators_only {
        rows.retain(|row| !matches!(row.key.first(), Some(&(USER | GRANTS))));
        let is_built_in = auth::role(store, BACKUP_ROLE)?.is_none();
        for (name, user) in auth::users(store)? {
            let has = |role| user.roles.iter().any(|own| own == role);
            let kept = match (has(ROOT), is_built_in && has(BACKUP_ROLE)) {
                (true, _) => user,
                (false, true) => User { roles: vec![BACKUP_ROLE.to_owned()], ..user },
                (false, false) => continue,
            };
            rows.push(AuthRow { key: named_key(USER, &name), value: kept.to_bytes() });
        }
    }
    Ok(AuthTable { status, rows })
}

fn auth_rows(store: &Store) -> Result<Vec<AuthRow>, EngineError> {
    store.scan_all(AUTH).map(|row| row.map(|(key, value)| AuthRow { key, value })).collect()
}

types::wire_fields! {
    StoredCatalog { generation, bytes }
    ClusterRecord { generation, bytes }
    CatalogRow { key, value }
    AuthRow { key, value }
    SavedAuth { revision, rows }
}

impl Wire for ClusterChange {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            ClusterChange::SetCatalog { version, catalog } => {
                out.push(1);
                version.encode(out);
                catalog.encode(out);
            }
            ClusterChange::CopyAuth(AuthTable { status, rows }) => {
                out.push(2);
                status.enabled.encode(out);
                status.revision.encode(out);
                rows.encode(out);
            }
            ClusterChange::SetCatalogRows { head, rows } => {
                out.push(3);
                head.encode(out);
                rows.encode(out);
            }
            ClusterChange::SetRecord { name, record } => {
                out.push(4);
                name.encode(out);
                record.encode(out);
            }
        }
    }

    fn decode(input: &mut Reader) -> Result<ClusterChange, WireError> {
        match u8::decode(input)? {
            1 => match u8::decode(input)? {
                version @ 1..=VERSION_MAX => {
                    Ok(ClusterChange::SetCatalog { version, catalog: StoredCatalog::decode(input)? })
                }
                tag => Err(WireError::Tag { what: "cluster version", tag }),
            },
            2 => {
                let status = AuthStatus { enabled: bool::decode(input)?, revision: u64::decode(input)? };
                let rows: Vec<AuthRow> = Vec::decode(input)?;
                match rows.iter().all(AuthRow::is_valid) {
                    true => Ok(ClusterChange::CopyAuth(AuthTable { status, rows })),
                    false => Err(WireError::Range { what: "row of users and roles" }),
                }
            }
            3 => {
                let (head, rows) = (StoredCatalog::decode(input)?, Vec::<CatalogRow>::decode(input)?);
                match rows.iter().all(|row| row.key.len() <= CATALOG_KEY_LEN_MAX) {
                    true => Ok(ClusterChange::SetCatalogRows { head, rows }),
                    false => Err(WireError::Range { what: "key of a row of the catalog" }),
                }
            }
            4 => match String::decode(input)? {
                name if name.len() > CATALOG_KEY_LEN_MAX => {
                    Err(WireError::Range { what: "name of a cluster record" })
                }
                name => Ok(ClusterChange::SetRecord { name, record: ClusterRecord::decode(input)? }),
            },
            tag => Err(WireError::Tag { what: "cluster change", tag }),
        }
    }
}

/// The rows hold password hashes, which are never printed.
impl std::fmt::Debug for AuthTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AuthTable").field("status", &self.status).finish_non_exhaustive()
    }
}
