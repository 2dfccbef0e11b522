//! An engine's view with the changes of a group of entries laid over it: later entries of the group read what
//! earlier ones wrote, and all of it becomes one engine write.

use std::collections::{BTreeMap, btree_map};
use std::iter::Peekable;
use std::ops::Bound;

use bytes::Bytes;
use storage::{AnyView, EngineError, RowsAndTombstones, Scan, Space, Tally, View, WriteBatch};
use types::{Buggify, buggify};

use crate::arena::Arena;
use crate::layout::{LATEST, REVISIONS, VALUES, VERSIONS};
use crate::planted::Bugs;
use crate::write_through::{HELD_BYTES_MAX, WriteThrough};

/// See the module's description. Without changes it is just the view.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    view: AnyView,
    /// By space: new values, or `None` where a key was removed.
    changes: [BTreeMap<Bytes, Option<Bytes>>; VALUES.0 as usize + 1],
    /// Rows of history that nobody has looked for yet.
    history: WriteBatch,
    arena: Arena,
    /// `None`: all changes stay here.
    write_through: Option<WriteThrough>,
    /// The memory that deletions take here.
    deleted_bytes: usize,
    /// Whether new large values are stored apart from their pairs.
    pub(crate) separates_values: bool,
    pub(crate) bugs: Bugs,
    pub(crate) buggify: Buggify,
}

/// Keys and values in ascending order of keys.
pub(crate) type Rows<'a> = Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + Send + 'a>;

impl Store {
    /// No changes yet.
    pub(crate) fn new(view: AnyView) -> Store {
        Store::with_bugs(view, Bugs::default())
    }

    /// The same, for a store that suffers from a bug.
    pub(crate) fn with_bugs(view: AnyView, bugs: Bugs) -> Store {
        let (history, arena) = Default::default();
        Store {
            view,
            changes: Default::default(),
            history,
            arena,
            write_through: None,
            deleted_bytes: 0,
            separates_values: false,
            bugs,
            buggify: Buggify::default(),
        }
    }

    /// The same, able to write large deletions before its other changes.
    pub(crate) fn with_write_through(self, write_through: &WriteThrough) -> Store {
        Store { write_through: Some(write_through.clone()), ..self }
    }

    /// Whether the deletion of `key`, which takes `bytes`, is to be held here. If not, pass its rows to
    /// [`write_through`](Store::write_through) before anything more is read.
    pub(crate) fn holds_deletion(&mut self, key: &[u8], bytes: usize) -> bool {
        self.deleted_bytes = self.deleted_bytes.saturating_add(bytes);
        self.deleted_bytes <= HELD_BYTES_MAX
            || self.write_through.is_none()
            || self.changes[usize::from(LATEST.0)].contains_key(key)
    }

    /// Whether early writes may remove keys. If not, they add only history, which an older release can leave in place.
    pub(crate) fn removes_early(&self) -> bool {
        self.separates_values
    }

    /// Writes the rows of deletions to the engine now.
    pub(crate) fn write_through(&mut self, deletions: WriteBatch) -> Result<(), EngineError> {
        if let Some(engine) = self.write_through.as_ref().filter(|_| !deletions.changes.is_empty()) {
            self.view = engine.write(deletions, self.removes_early())?;
        }
        Ok(())
    }

    /// The same, writing history on where another store has stopped.
    pub(crate) fn with_arena(self, mut arena: Arena) -> Store {
        arena.start_over();
        Store { arena, ..self }
    }

    /// The same, with some things done more often than usual.
    pub(crate) fn with_buggify(self, buggify: &Buggify) -> Store {
        Store { buggify: buggify.clone(), ..self }
    }

    /// Goes on over `view`, with only the changes to the spaces that are kept.
    pub(crate) fn start_over(&mut self, view: AnyView, is_kept: impl Fn(Space) -> bool) {
        self.view = view;
        self.history.changes.clear();
        for (space, changes) in (0..).map(Space).zip(&mut self.changes) {
            changes.retain(|_, _| is_kept(space));
        }
    }

    /// What the changes lie over.
    pub(crate) fn view(&self) -> &AnyView {
        &self.view
    }

    pub(crate) fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.assert_shown(space);
        match self.changes[usize::from(space.0)].get(key) {
            Some(change) => Ok(change.clone()),
            None if buggify!(self.buggify, "kv.store.scans_for_a_key") => self.scan_for(space, key),
            None => self.view.get(space, key),
        }
    }

    /// See [`View::get_uncached`].
    pub(crate) fn get_uncached(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.assert_shown(space);
        match self.changes[usize::from(space.0)].get(key) {
            Some(change) => Ok(change.clone()),
            None => self.view.get_uncached(space, key),
        }
    }

    /// See [`View::count`].
    pub(crate) fn count(
        &self,
        space: Space,
        (low, high): (Bound<Bytes>, Bound<Bytes>),
        rows_max: usize,
    ) -> Result<Tally, EngineError> {
        self.assert_shown(space);
        match self.changes[usize::from(space.0)].is_empty() {
            true => self.view.count(Scan { space, low, high, descending: false }, rows_max),
            false => Tally::of(self.scan(space, (low, high)), rows_max),
        }
    }

    fn scan_for(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let bound = Bound::Included(Bytes::copy_from_slice(key));
        let mut rows = self.view.scan(Scan { space, low: bound.clone(), high: bound, descending: false });
        Ok(rows.next().transpose()?.map(|(_, value)| value))
    }

    pub(crate) fn put(&mut self, space: Space, key: Bytes, value: Bytes) {
        self.changes[usize::from(space.0)].insert(key, Some(value));
    }

    /// Sets a key to what will be removed with its neighbours, if ever. It is found once [`show_history`](Store::show_history) was
    /// called: few commands look there, and to put rows in order costs a good part of a put.
    pub(crate) fn put_history(
        &mut self,
        space: Space,
        key: impl FnOnce(&mut Vec<u8>),
        value: impl FnOnce(&mut Vec<u8>),
    ) {
        let (key, value) = (self.arena.make(key), self.arena.make(value));
        self.history.put(space, key, value);
    }

    /// Makes room for the history of so many changes, two rows each, and for their pairs, which join it in the batch.
    pub(crate) fn expect_changes(&mut self, changes: usize) {
        self.history.changes.reserve(3 * changes);
    }

    /// From now on the history is found that was written so far.
    pub(crate) fn show_history(&mut self) {
        for (space, key, value) in self.history.changes.drain(..) {
            self.changes[usize::from(space.0)].insert(key, value);
        }
    }

    /// Whoever reads history has it shown first.
    fn assert_shown(&self, space: Space) {
        assert!(!matches!(space, VERSIONS | REVISIONS) || self.history.changes.is_empty());
    }

    pub(crate) fn remove(&mut self, space: Space, key: Bytes) {
        self.changes[usize::from(space.0)].insert(key, None);
    }

    /// Visits the keys between two bounds, ascending. The bounds must not cross.
    pub(crate) fn scan(&self, space: Space, (low, high): (Bound<Bytes>, Bound<Bytes>)) -> Rows<'_> {
        self.assert_shown(space);
        let over = self.changes[usize::from(space.0)].range((low.clone(), high.clone()));
        let base = self.view.scan(Scan { space, low, high, descending: false });
        if over.clone().next().is_none() && !buggify!(self.buggify, "kv.store.merges_with_nothing") {
            return base;
        }
        Box::new(Merged { base: base.peekable(), over: over.peekable() })
    }

    /// As [`scan`](Store::scan), with the tombstones of [`View::scan_with_tombstones`] unless changes lie over them.
    pub(crate) fn scan_with_tombstones(
        &self,
        space: Space,
        (low, high): (Bound<Bytes>, Bound<Bytes>),
    ) -> RowsAndTombstones<'_> {
        self.assert_shown(space);
        if self.changes[usize::from(space.0)].range((low.clone(), high.clone())).next().is_none() {
            return self.view.scan_with_tombstones(Scan { space, low, high, descending: false });
        }
        Box::new(self.scan(space, (low, high)).map(|row| row.map(|(key, value)| (key, Some(value)))))
    }

    /// Visits a whole space, ascending.
    pub(crate) fn scan_all(&self, space: Space) -> Rows<'_> {
        self.scan(space, (Bound::Unbounded, Bound::Unbounded))
    }

    /// All changes as one atomic write, where to go on with history, and what the changes lie over.
    pub(crate) fn into_parts(mut self) -> (WriteBatch, Arena, AnyView) {
        let mut batch = self.history;
        let spaces = (0..=VALUES.0).map(Space).zip(&mut self.changes);
        for (space, changes) in spaces.filter(|(_, changes)| !changes.is_empty()) {
            batch.changes.extend(std::mem::take(changes).into_iter().map(|(key, value)| (space, key, value)));
        }
        (batch, self.arena, self.view)
    }
}

/// Merges two ascending streams; a change hides the view's row of the same key.
struct Merged<'a> {
    base: Peekable<Rows<'a>>,
    over: Peekable<btree_map::Range<'a, Bytes, Option<Bytes>>>,
}

impl Iterator for Merged<'_> {
    type Item = Result<(Bytes, Bytes), EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let Some((key, change)) = self.over.peek().copied() else { return self.base.next() };
            match self.base.peek() {
                Some(Err(_)) => return self.base.next(),
                Some(Ok((base_key, _))) if base_key < key => return self.base.next(),
                Some(Ok((base_key, _))) if base_key == key => drop(self.base.next()),
                _ => {}
            }
            self.over.next();
            if let Some(value) = change {
                return Some(Ok((key.clone(), value.clone())));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::{Engine, MemEngine};

    fn bytes(text: &str) -> Bytes {
        Bytes::copy_from_slice(text.as_bytes())
    }

    fn rows(store: &Store, low: &str, high: &str) -> String {
        let bounds = (Bound::Included(bytes(low)), Bound::Excluded(bytes(high)));
        let rows = store.scan(LATEST, bounds).map(Result::unwrap);
        rows.map(|(key, value)| String::from_utf8([&key[..], &value[..]].concat()).unwrap() + " ").collect()
    }

    #[test]
    fn changes_hide_add_to_and_remove_from_the_view() {
        let engine = MemEngine::default();
        let mut batch = WriteBatch::default();
        for key in ["b", "d", "f"] {
            batch.put(LATEST, bytes(key), bytes("0"));
        }
        engine.write(batch).unwrap();
        let mut store = Store::new(engine.any_view());
        assert_eq!(rows(&store, "a", "z"), "b0 d0 f0 ");
        for (key, value) in [("a", "1"), ("d", "1"), ("e", "1"), ("g", "1")] {
            store.put(LATEST, bytes(key), bytes(value));
        }
        store.remove(LATEST, bytes("f"));
        store.remove(LATEST, bytes("g"));
        assert_eq!(rows(&store, "a", "z"), "a1 b0 d1 e1 ");
        assert_eq!(rows(&store, "b", "e"), "b0 d1 ");
        assert_eq!(store.get(LATEST, b"f").unwrap(), None);

        engine.write(store.into_parts().0).unwrap();
        assert_eq!(rows(&Store::new(engine.any_view()), "a", "z"), "a1 b0 d1 e1 ");
    }
}
