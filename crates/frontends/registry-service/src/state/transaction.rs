//! Optimistic transactions: read from a [`State`], and commit only if what was read is unchanged (Validated).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use etcd_machine::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, Event, EventKind, KeyValue, RequestOp,
    Revision, TxnRequest,
};
use registry_catalog::{Check, Instance, Key, Node, Row, RowKey, Stored};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use service_kit::ops;
use sim_hooks::planted;

use super::rows::{
    AFTER_LOCK, CATALOG_ROWS, CATALOG_VERSION, ENTRIES, Entry, KV_VERSION, LOCK_DELAYS, LockDelay, SESSIONS,
    Session,
};
use super::view::State;

/// Claimed names share this many rows. All members must agree on it, and on the hash.
const CLAIM_ROWS: u32 = 1021;

/// A transaction being planned. Reads of KV entries see its own writes; other reads do not.
pub(crate) struct Transaction<'s> {
    state: &'s State,
    writes: WriteSet,
    /// The entries written so far. Their `mod_revision` is 0 until the commit.
    written_entries: BTreeMap<String, Option<Stored<Entry>>>,
}

/// A planned transaction. Agents send it to a member as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct WriteSet {
    /// The `mod_revision` that each key must have; 0 if it must not exist.
    guards: BTreeMap<String, Revision>,
    /// The highest `mod_revision` that each key may have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    claims: BTreeMap<String, Revision>,
    /// Keys that must exist, at any revision. Only a member plans with them.
    #[serde(skip)]
    existing: BTreeSet<String>,
    /// The row of a KV entry whose new value depends only on its lock.
    #[serde(skip)]
    overwritten: Option<String>,
    /// What takes the place of that row's guard.
    #[serde(skip)]
    loose_guard: Vec<Compare>,
    deleted_prefixes: BTreeSet<String>,
    /// New values; `None` deletes. They take precedence over `deleted_prefixes`.
    rows: BTreeMap<String, Option<String>>,
}

impl<'s> Transaction<'s> {
    pub fn new(state: &'s State) -> Transaction<'s> {
        Transaction { state, writes: WriteSet::default(), written_entries: BTreeMap::new() }
    }

    /// The rows, for reads that need no validation.
    pub fn state(&self) -> &'s State {
        self.state
    }

    /// `None` if nothing was written.
    pub fn finish(mut self) -> Option<WriteSet> {
        let writes_catalog = self.writes.written().any(|key| key.starts_with(CATALOG_ROWS));
        let writes_kv = self.writes.written().any(|key| !key.starts_with(CATALOG_ROWS));
        for (is_written, version) in [(writes_catalog, CATALOG_VERSION), (writes_kv, KV_VERSION)] {
            if is_written {
                self.writes.rows.insert(version.to_owned(), Some(String::new()));
            }
        }
        (writes_catalog || writes_kv).then_some(self.writes)
    }

    fn guard<T>(&mut self, key: String, row: Option<&'s Stored<T>>) -> Option<&'s Stored<T>> {
        self.writes.guards.insert(key, row.map_or(0, |row| row.mod_revision));
        row
    }

    fn write<T: Serialize>(&mut self, key: String, row: Option<&T>) {
        let value = row.map(|row| serde_json::to_string(row).expect("rows have only string keys"));
        self.writes.rows.insert(key, value);
    }

    fn delete_prefix(&mut self, prefix: String) {
        self.writes.rows.retain(|key, _| !key.starts_with(&prefix));
        self.writes.deleted_prefixes.insert(prefix);
    }
}

/// The catalog.
impl<'s> Transaction<'s> {
    pub fn node(&mut self, name: &str) -> Option<&'s Stored<Node>> {
        self.guard(text(&RowKey::Node(name.to_owned())), self.state.catalog.node(name))
    }

    pub fn instance(&mut self, key: &Key) -> Option<&'s Stored<Instance>> {
        self.guard(text(&RowKey::Instance(key.clone())), self.state.catalog.instance(key))
    }

    pub fn check(&mut self, key: &Key) -> Option<&'s Stored<Check>> {
        self.guard(text(&RowKey::Check(key.clone())), self.state.catalog.check(key))
    }

    pub fn put(&mut self, row: &Row) {
        self.write(text(&row.key()), Some(row));
    }

    pub fn delete(&mut self, key: &RowKey) {
        self.write::<Row>(text(key), None);
    }

    /// Conflicts with every claim of `name` that this state has not seen. A guard on a row would miss its other spellings.
    pub fn claim(&mut self, name: &[u8]) {
        planted!(NameIsNotClaimed => return);
        let hash = name.iter().fold(0, |hash, byte| (hash * 257 + u32::from(*byte)) % CLAIM_ROWS);
        let key = format!("{CATALOG_VERSION}/{hash}");
        self.writes.claims.insert(key.clone(), self.state.revision());
        self.writes.rows.insert(key, Some(String::new()));
    }

    /// Deletes a node with its instances and checks.
    pub fn delete_node(&mut self, name: &str) {
        self.delete(&RowKey::Node(name.to_owned()));
        self.delete_prefix(text(&RowKey::Instance(Key::new(name, ""))));
        self.delete_prefix(text(&RowKey::Check(Key::new(name, ""))));
    }
}

/// The KV store and sessions.
impl<'s> Transaction<'s> {
    pub fn entry(&mut self, key: &str) -> Option<Stored<Entry>> {
        if let Some(written) = self.written_entries.get(key) {
            return written.clone();
        }
        let row_key = format!("{ENTRIES}{key}");
        if self.writes.deleted_prefixes.iter().any(|prefix| row_key.starts_with(prefix)) {
            return None;
        }
        self.guard(row_key, self.state.entries.get(key)).cloned()
    }

    /// The entries with a prefix. Any concurrent change of the KV store makes the transaction start again.
    pub fn entries_with_prefix(&mut self, prefix: &str) -> Vec<(String, Stored<Entry>)> {
        let stored = self.state.entries_with_prefix(prefix).map(|(key, _)| key);
        let written = self.written_entries.keys().filter(|key| key.starts_with(prefix));
        let keys: BTreeSet<String> = stored.chain(written).cloned().collect();
        // One guard covers the whole range, in place of one for each key.
        let guards = std::mem::take(&mut self.writes.guards);
        let found = keys.into_iter().filter_map(|key| self.entry(&key).map(|entry| (key, entry))).collect();
        self.writes.guards = guards;
        self.writes.guards.insert(KV_VERSION.to_owned(), self.state.kv_version);
        found
    }

    pub fn set_entry(&mut self, key: &str, entry: Option<Entry>) {
        let create_revision = self.entry(key).map_or(0, |old| old.create_revision);
        self.write(format!("{ENTRIES}{key}"), entry.as_ref());
        let stored = entry.map(|entry| Stored { mod_revision: 0, create_revision, value: Arc::new(entry) });
        self.written_entries.insert(key.to_owned(), stored);
    }

    /// Says that the plan has used nothing of an existing entry but its lock. See [`WriteSet::loosen`].
    pub fn depend_on_lock_only(&mut self, key: &str) {
        self.writes.overwritten = Some(format!("{ENTRIES}{key}"));
    }

    /// Deletes an entry, as a transaction's only operation.
    pub fn delete_entry_at_any_index(&mut self, key: &str) {
        if self.state.entries.contains_key(key) {
            self.writes.existing.insert(format!("{ENTRIES}{key}"));
            self.write::<Entry>(format!("{ENTRIES}{key}"), None);
        }
    }

    pub fn delete_entries_with_prefix(&mut self, prefix: &str) {
        self.written_entries.retain(|key, _| !key.starts_with(prefix));
        self.delete_prefix(format!("{ENTRIES}{prefix}"));
    }

    pub fn session(&mut self, id: &str) -> Option<&'s Stored<Session>> {
        self.guard(format!("{SESSIONS}{id}"), self.state.sessions.get(id))
    }

    pub fn set_session(&mut self, id: &str, session: Option<&Session>) {
        self.write(format!("{SESSIONS}{id}"), session);
    }

    /// A session that must still exist at the commit. Its row never changes, so renewals and other locks cause no conflict.
    pub fn living_session(&mut self, id: &str) -> Option<&'s Stored<Session>> {
        let session = self.state.sessions.get(id)?;
        self.writes.existing.insert(format!("{SESSIONS}{id}"));
        Some(session)
    }

    /// Writes a session's row again.
    pub fn renew_session(&mut self, id: &str) -> Option<&'s Stored<Session>> {
        let session = self.living_session(id)?;
        self.set_session(id, Some(session));
        Some(session)
    }

    pub fn lock_delay(&mut self, key: &str) -> Option<&'s Stored<LockDelay>> {
        self.guard(format!("{LOCK_DELAYS}{key}"), self.state.lock_delays.get(key))
    }

    pub fn set_lock_delay(&mut self, key: &str, delay_ms: Option<u64>) {
        self.write(format!("{LOCK_DELAYS}{key}"), delay_ms.map(|delay_ms| LockDelay { delay_ms }).as_ref());
    }
}

impl WriteSet {
    /// Whether it reads and writes nothing but the catalog.
    pub fn is_within_catalog(&self) -> bool {
        self.written()
            .chain(self.guards.keys())
            .chain(self.claims.keys())
            .all(|key| key.starts_with(CATALOG_ROWS))
    }

    /// The row by which conflicting writers take turns.
    pub fn first_row(&self) -> Bytes {
        let row = self.written().find(|key| ![CATALOG_VERSION, KV_VERSION].contains(&key.as_str()));
        row.cloned().unwrap_or_default().into()
    }

    /// Lets the log order the plain writes of one key. In place of the row's revision, the commit checks that the row begins with the
    /// same lock, and that the write changes it. Returns whether there was such a write of at most `bytes_max`.
    pub fn loosen(&mut self, bytes_max: usize) -> bool {
        let Some(key) = self.overwritten.take() else { return false };
        let Some(Some(row)) = self.rows.get(&key) else { return false };
        let Some((lock, _)) = row.split_once(AFTER_LOCK).filter(|_| row.len() <= bytes_max) else {
            return false;
        };
        let start = Bytes::from(format!("{lock}{AFTER_LOCK}"));
        let value = |result, operand| ops::compare(key.clone(), result, CompareTarget::Value(operand));
        self.loose_guard = vec![
            value(CompareResult::Less, ops::prefix_end(&start)),
            value(CompareResult::Greater, start),
            value(CompareResult::NotEqual, row.clone().into()),
        ];
        planted!(PutIgnoresLock => self.loose_guard.clear());
        self.guards.remove(&key);
        true
    }

    pub fn into_request(self) -> TxnRequest {
        let mut success: Vec<RequestOp> =
            self.deleted_prefixes.iter().flat_map(|prefix| self.delete_around_rows(prefix)).collect();
        success.extend(self.rows.into_iter().map(|(key, value)| match value {
            Some(value) => ops::put(key, value),
            None => ops::delete(key),
        }));
        let unchanged = self.guards.into_iter().map(|(key, revision)| ops::unchanged(key, revision));
        let exists = |key: String| ops::compare(key, CompareResult::Greater, CompareTarget::Version(0));
        let unclaimed = self.claims.into_iter().map(|(key, seen)| {
            ops::compare(key, CompareResult::Less, CompareTarget::Mod(seen.saturating_add(1)))
        });
        let compare = unchanged
            .chain(unclaimed)
            .chain(self.existing.into_iter().map(exists))
            .chain(self.loose_guard)
            .collect();
        TxnRequest { compare, success, failure: Vec::new() }
    }

    /// The events of a commit after `state`, for an agent's local rows. Those have one writer, and no prefix is ever deleted there.
    pub fn into_events(self, state: &State) -> Vec<Event> {
        assert!(self.deleted_prefixes.is_empty());
        let (catalog, mod_revision) = (&state.catalog, state.revision() + 1);
        let created = |key: &str| match RowKey::decode(key.as_bytes())? {
            RowKey::Node(name) => Some(catalog.node(&name)?.create_revision),
            RowKey::Instance(key) => Some(catalog.instance(&key)?.create_revision),
            RowKey::Check(key) => Some(catalog.check(&key)?.create_revision),
        };
        let event = |(key, value): (String, Option<String>)| Event {
            kind: if value.is_some() { EventKind::Put } else { EventKind::Delete },
            kv: KeyValue {
                create_revision: created(&key).unwrap_or(mod_revision),
                mod_revision,
                key: key.into(),
                value: value.unwrap_or_default().into(),
                ..KeyValue::default()
            },
            prev_kv: None,
        };
        self.rows.into_iter().map(event).collect()
    }

    fn written(&self) -> impl Iterator<Item = &String> {
        self.rows.keys().chain(&self.deleted_prefixes)
    }

    /// Deletes a prefix except for the keys in `rows`: the store refuses a transaction that writes a key twice.
    fn delete_around_rows(&self, prefix: &str) -> Vec<RequestOp> {
        let mut ranges = Vec::new();
        let mut start = Bytes::from(prefix.to_owned());
        for kept in self.rows.keys().filter(|key| key.starts_with(prefix)) {
            ranges.push((start, Bytes::from(kept.clone())));
            start = format!("{kept}\0").into();
        }
        ranges.push((start, ops::prefix_end(prefix.as_bytes())));
        ranges
            .into_iter()
            .filter(|(key, range_end)| key < range_end)
            .map(|(key, range_end)| {
                RequestOp::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
            })
            .collect()
    }
}

fn text(key: &RowKey) -> String {
    String::from_utf8_lossy(&key.encode()).into_owned()
}
