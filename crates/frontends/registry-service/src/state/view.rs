//! All of the registry's rows at one revision.

use std::ops::Bound;
use std::time::Duration;

use etcd_machine::{Event, EventKind, KeyValue, Revision};
use imbl::{OrdMap, OrdSet};
use registry_catalog::{Catalog, Schedule, Stored};
use serde::de::DeserializeOwned;
use sim_hooks::planted;

use super::rows::{ENTRIES, Entry, KV_VERSION, LOCK_DELAYS, LockDelay, SESSIONS, Session};
use super::tombstones::Tombstones;
use crate::renderings::Renderings;

/// A copy of the rows. Cloning it is cheap. An agent's copy has only the catalog.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    pub catalog: Catalog,
    pub entries: OrdMap<String, Stored<Entry>>,
    /// About the memory of `entries`.
    pub entries_bytes: usize,
    pub sessions: OrdMap<String, Stored<Session>>,
    pub lock_delays: OrdMap<String, Stored<LockDelay>>,
    /// A revision at or after the last creation or end of a session.
    pub sessions_index: Revision,
    /// The revision of [`KV_VERSION`].
    pub(super) kv_version: Revision,
    /// By check id, in an agent's local state only. They are not rows, so nothing that is stored in the cluster can run a command.
    pub scripts: OrdMap<String, Script>,
    /// In an agent's local state only: the instances whose definitions were written here and may not be in the catalog yet, with
    /// the revision of the write. The empty id stands for the node's own checks.
    pub uncopied: OrdMap<String, Revision>,
    /// By check id, in an agent's local state only: when the result of each TTL check expires, by [`os::since_boot`].
    pub ttl_expiries: OrdMap<String, Duration>,
    /// Shared by all states that follow from one snapshot.
    pub renderings: Renderings,
    tombstones: Tombstones,
    /// Pairs of a session and a key that it has locked.
    locks: OrdSet<(String, String)>,
}

/// The command that sets the status of a manual check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Script {
    pub program: String,
    pub arguments: Vec<String>,
    pub schedule: Schedule,
}

/// What brings a [`State`] to a revision.
#[derive(Debug)]
pub(crate) enum Update {
    /// All rows.
    Snapshot(Revision, Vec<KeyValue>),
    /// The changes since the previous update.
    Events(Revision, Vec<Event>),
}

impl State {
    pub fn apply(&mut self, update: &Update) {
        match update {
            Update::Snapshot(revision, pairs) => {
                *self = State { catalog: Catalog::load(*revision, pairs), ..State::default() };
                for pair in pairs {
                    self.set_row(pair, EventKind::Put);
                }
                self.sessions_index = *revision;
                self.tombstones = Tombstones::unknown_until(*revision);
            }
            Update::Events(revision, events) => {
                self.catalog.apply(*revision, events);
                for event in events {
                    self.set_row(&event.kv, event.kind);
                }
            }
        }
    }

    pub fn revision(&self) -> Revision {
        self.catalog.revision()
    }

    pub fn entries_with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Stored<Entry>)> {
        let from_prefix = self.entries.range::<_, str>((Bound::Included(prefix), Bound::Unbounded));
        from_prefix.take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// A revision at or after the last change of a key, even of a missing one.
    pub fn entry_index(&self, key: &str) -> Revision {
        self.entries.get(key).map_or_else(|| self.tombstones.of_key(key), |entry| entry.mod_revision)
    }

    /// A revision at or after the last change of any key with a prefix.
    pub fn prefix_index(&self, prefix: &str) -> Revision {
        let last_deletion = self.tombstones.of_prefix(prefix);
        planted!(DeleteMovesEveryIndex => let last_deletion = self.tombstones.of_prefix(""));
        self.entries_with_prefix(prefix).map(|(_, entry)| entry.mod_revision).fold(last_deletion, Ord::max)
    }

    /// About the size of a listing of the entries with a prefix.
    pub fn prefix_bytes(&self, prefix: &str, with_values: bool) -> usize {
        let size = |(key, entry): (&String, &Stored<Entry>)| {
            if with_values { entry_bytes(key, &entry.value.value) } else { key.len() }
        };
        self.entries_with_prefix(prefix).map(size).sum()
    }

    pub fn keys_locked_by<'a>(&'a self, session: &'a str) -> impl Iterator<Item = &'a String> {
        let from_session = self.locks.range((session.to_owned(), String::new())..);
        from_session.take_while(move |(holder, _)| holder == session).map(|(_, key)| key)
    }

    fn set_row(&mut self, pair: &KeyValue, kind: EventKind) {
        let Ok(key) = str::from_utf8(&pair.key) else { return };
        if let Some(key) = key.strip_prefix(ENTRIES) {
            self.set_entry(key, decode(pair, kind));
        } else if let Some(id) = key.strip_prefix(SESSIONS) {
            let session = decode(pair, kind);
            if session.is_some() != self.sessions.contains_key(id) {
                self.sessions_index = self.revision();
            }
            set(&mut self.sessions, id, session);
        } else if let Some(key) = key.strip_prefix(LOCK_DELAYS) {
            set(&mut self.lock_delays, key, decode(pair, kind));
        } else if key == KV_VERSION {
            self.kv_version = if kind == EventKind::Put { pair.mod_revision } else { 0 };
        }
    }

    fn set_entry(&mut self, key: &str, entry: Option<Stored<Entry>>) {
        let lock_of = |entry: &Stored<Entry>| Some((entry.session.clone()?, key.to_owned()));
        if let Some(lock) = self.entries.get(key).and_then(lock_of) {
            self.locks.remove(&lock);
        }
        self.locks.extend(entry.as_ref().and_then(lock_of));
        if entry.is_none() {
            self.tombstones.insert(key, self.catalog.revision());
        }
        let size =
            |entry: Option<&Stored<Entry>>| entry.map_or(0, |entry| entry_bytes(key, &entry.value.value));
        self.entries_bytes = self.entries_bytes + size(entry.as_ref()) - size(self.entries.get(key));
        set(&mut self.entries, key, entry);
    }
}

/// The memory that a key of Consul's KV store takes, with its value in base64.
pub fn entry_bytes(key: &str, value: &str) -> usize {
    const OVERHEAD_BYTES: usize = 200;
    OVERHEAD_BYTES + key.len() + value.len()
}

fn set<V: Clone>(table: &mut OrdMap<String, V>, key: &str, row: Option<V>) {
    match row {
        Some(row) => table.insert(key.to_owned(), row),
        None => table.remove(key),
    };
}

/// The row after a change; `None` if it was deleted or is invalid.
fn decode<T: DeserializeOwned>(pair: &KeyValue, kind: EventKind) -> Option<Stored<T>> {
    if kind == EventKind::Delete {
        return None;
    }
    let row = serde_json::from_slice(&pair.value).inspect_err(
        |error| tracing::warn!(key = ?pair.key, %error, "ignoring an invalid row of the registry"),
    );
    Some(Stored::new(row.ok()?, pair))
}
