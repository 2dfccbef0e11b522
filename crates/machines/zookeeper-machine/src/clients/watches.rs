//! The watches of a member's connections.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::data::ancestors;
use crate::protocol::EventKind;
use crate::renewal::ConnectionId;

/// What a watch counts against its connection's limit besides its path.
const OVERHEAD_BYTES: usize = 200;

/// A set of the kinds of watch. A connection may have several on one path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Kinds(u8);

impl Kinds {
    /// Set by `exists` and `getData`; fires once.
    pub(crate) const DATA: Kinds = Kinds(1);
    /// Set by `getChildren`; fires once.
    pub(crate) const CHILDREN: Kinds = Kinds(2);
    pub(crate) const PERSISTENT: Kinds = Kinds(4);
    pub(crate) const RECURSIVE: Kinds = Kinds(8);
    pub(crate) const ANY: Kinds = Kinds(15);

    fn with(self, other: Kinds) -> Kinds {
        Kinds(self.0 | other.0)
    }

    fn without(self, other: Kinds) -> Kinds {
        Kinds(self.0 & !other.0)
    }

    fn overlaps(self, other: Kinds) -> bool {
        self.0 & other.0 != 0
    }
}

#[derive(Debug, Default)]
pub(crate) struct Watches {
    by_path: BTreeMap<Arc<str>, BTreeMap<ConnectionId, Kinds>>,
    by_connection: BTreeMap<ConnectionId, Watched>,
    /// The recursive watches again, so that a change does not visit every other watch of its ancestors.
    recursive: BTreeMap<Arc<str>, BTreeSet<ConnectionId>>,
    count: usize,
}

#[derive(Debug, Default)]
struct Watched {
    paths: BTreeSet<Arc<str>>,
    size_bytes: usize,
}

impl Watches {
    /// Pairs of connection and path.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ConnectionId, Arc<str>)> {
        self.by_path
            .iter()
            .flat_map(|(path, watchers)| watchers.keys().map(move |connection| (*connection, path.clone())))
    }

    pub(crate) fn count_paths(&self) -> usize {
        self.by_path.len()
    }

    pub(crate) fn count_connections(&self) -> usize {
        self.by_connection.len()
    }

    pub(crate) fn size_bytes_of(&self, connection: ConnectionId) -> usize {
        self.by_connection.get(&connection).map_or(0, |watched| watched.size_bytes)
    }

    pub(crate) fn add(&mut self, connection: ConnectionId, path: &str, kinds: Kinds) {
        let path = self.by_path.get_key_value(path).map_or_else(|| path.into(), |(shared, _)| shared.clone());
        let present = self.by_path.entry(path.clone()).or_default().entry(connection).or_default();
        *present = present.with(kinds);
        if kinds.overlaps(Kinds::RECURSIVE) {
            self.recursive.entry(path.clone()).or_default().insert(connection);
        }
        let (watched, size_bytes) =
            (self.by_connection.entry(connection).or_default(), OVERHEAD_BYTES + path.len());
        if watched.paths.insert(path) {
            watched.size_bytes += size_bytes;
            self.count += 1;
        }
    }

    pub(crate) fn contains(&self, connection: ConnectionId, path: &str, kinds: Kinds) -> bool {
        let present = self.by_path.get(path).and_then(|watchers| watchers.get(&connection));
        present.is_some_and(|present| present.overlaps(kinds))
    }

    pub(crate) fn remove(&mut self, connection: ConnectionId, path: &str, kinds: Kinds) {
        if kinds.overlaps(Kinds::RECURSIVE)
            && let Some(watchers) = self.recursive.get_mut(path)
            && watchers.remove(&connection)
            && watchers.is_empty()
        {
            self.recursive.remove(path);
        }
        let Some(watchers) = self.by_path.get_mut(path) else { return };
        let Some(present) = watchers.get_mut(&connection) else { return };
        *present = present.without(kinds);
        if present.overlaps(Kinds::ANY) {
            return;
        }
        watchers.remove(&connection);
        if watchers.is_empty() {
            self.by_path.remove(path);
        }
        self.count -= 1;
        if let Some(watched) = self.by_connection.get_mut(&connection) {
            watched.paths.remove(path);
            watched.size_bytes -= OVERHEAD_BYTES + path.len();
            if watched.paths.is_empty() {
                self.by_connection.remove(&connection);
            }
        }
    }

    pub(crate) fn remove_all(&mut self, connection: ConnectionId) {
        for path in self.by_connection.remove(&connection).unwrap_or_default().paths {
            self.remove(connection, &path, Kinds::ANY);
        }
    }

    /// The connections that get an event, each once. Their one-shot watches for it are used up.
    pub(crate) fn trigger(&mut self, kind: EventKind, path: &str) -> Vec<ConnectionId> {
        let one_shot = match kind {
            EventKind::Created | EventKind::DataChanged => Kinds::DATA,
            EventKind::Deleted => Kinds::DATA.with(Kinds::CHILDREN),
            EventKind::ChildrenChanged => Kinds::CHILDREN,
        };
        let watchers = self.by_path.get(path).into_iter().flatten();
        let matching = watchers.filter(|(_, kinds)| kinds.overlaps(one_shot.with(Kinds::PERSISTENT)));
        let mut notified: Vec<_> = matching.map(|(connection, _)| *connection).collect();
        for connection in &notified {
            self.remove(*connection, path, one_shot);
        }
        if kind != EventKind::ChildrenChanged && !self.recursive.is_empty() {
            let covering = [path].into_iter().chain(ancestors(path));
            notified.extend(covering.filter_map(|path| self.recursive.get(path)).flatten());
            notified.sort_unstable();
            notified.dedup();
        }
        notified
    }
}
