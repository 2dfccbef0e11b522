//! Rows that were read recently: a put looks up what it replaces, and a lookup in layers and tree costs several times what the rest of
//! the put does.
//!
//! Every row here is the latest, and knows since which version it is so; an older view passes it by. A write brings the rows that are
//! here up to date, so that what is in use stays.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use quick_cache::unsync::Cache;
use quick_cache::{Equivalent, Weighter};
use storage::{Space, WriteBatch};
use types::sync::lock;

use super::layer::{Change, Version};
use super::prefetch::{ROWS_AT_ONCE, prefetch};
use super::row_key::RowKey;
use super::row_memory::COPIED_MAX;

/// Memory for rows, if the member has enough.
pub(super) const CACHE_BYTES: u64 = 40 << 20;

/// What a row takes besides its key and value, about.
const ROW_BYTES: u64 = 128;

/// Rows of missing keys are dropped once they are this many, and half of all. Ever new names would otherwise fill the cache with them.
const MISSING_ROWS_MAX: usize = 2048;

#[derive(Debug)]
pub(super) struct RowCache {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The latest write that the rows here reflect.
    version: Version,
    rows: Cache<Place, Row, RowWeight>,
    /// Spaces that a row was ever here of: most of what is written is history, which nobody looks up.
    spaces: BTreeSet<Space>,
    /// Lookups and writes so far.
    uses: u64,
    /// At most so many rows have no value.
    missing: usize,
}

#[derive(Clone, Debug)]
struct Row {
    /// `None`: the key is not there.
    value: Option<Value>,
    /// The first version that is known to have this.
    since: Version,
}

/// A small value has memory of its own, where the next one takes its place: nothing is allocated for a write, and nothing freed.
#[derive(Clone, Debug)]
enum Value {
    Small(Vec<u8>),
    Large(Bytes),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Place(Space, RowKey);

/// The same, to look for.
struct Wanted<'a>(Space, &'a [u8]);

impl Hash for Place {
    fn hash<H: Hasher>(&self, state: &mut H) {
        Wanted(self.0, self.1.borrow()).hash(state);
    }
}

impl Hash for Wanted<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.0, self.1).hash(state);
    }
}

impl Equivalent<Place> for Wanted<'_> {
    fn equivalent(&self, place: &Place) -> bool {
        self.0 == place.0 && self.1 == Borrow::<[u8]>::borrow(&place.1)
    }
}

#[derive(Clone, Debug)]
struct RowWeight;

impl Weighter<Place, Row> for RowWeight {
    fn weight(&self, Place(_, key): &Place, row: &Row) -> u64 {
        (Borrow::<[u8]>::borrow(key).len() + row.value.as_ref().map_or(0, Value::size_bytes)) as u64
            + ROW_BYTES
    }
}

impl Value {
    fn of(bytes: &Bytes) -> Value {
        if bytes.len() > COPIED_MAX { Value::Large(bytes.clone()) } else { Value::Small(bytes.to_vec()) }
    }

    fn replace(&mut self, bytes: &Bytes) {
        match self {
            Value::Small(old) if bytes.len() <= COPIED_MAX => {
                old.clear();
                old.reserve_exact(bytes.len()); // or one more byte would double it
                old.extend_from_slice(bytes);
            }
            old => *old = Value::of(bytes),
        }
    }

    fn to_bytes(&self) -> Bytes {
        match self {
            Value::Small(value) => Bytes::copy_from_slice(value),
            Value::Large(value) => value.clone(),
        }
    }

    fn size_bytes(&self) -> usize {
        match self {
            Value::Small(value) => value.capacity(),
            Value::Large(value) => value.len(),
        }
    }
}

impl State {
    fn bound_missing(&mut self) {
        if self.missing > MISSING_ROWS_MAX && self.missing > self.rows.len() / 2 {
            self.rows.retain(|_, row| row.value.is_some());
            self.missing = 0;
        }
    }
}

impl Default for RowCache {
    fn default() -> RowCache {
        let rows = Cache::with_weighter(CACHE_BYTES, RowWeight);
        RowCache {
            state: Mutex::new(State { version: 0, rows, spaces: BTreeSet::new(), uses: 0, missing: 0 }),
        }
    }
}

impl RowCache {
    /// What a view of `version` finds at `key`, if that is known.
    pub(super) fn get(&self, version: Version, space: Space, key: &[u8]) -> Option<Change> {
        let mut state = self.lock();
        state.uses += 1;
        let row = state.rows.get(&Wanted(space, key)).filter(|row| row.since <= version)?;
        Some(row.value.as_ref().map(Value::to_bytes))
    }

    /// These are about to be asked for.
    pub(super) fn prefetch(&self, space: Space, keys: &[&[u8]]) {
        for keys in keys.chunks(ROWS_AT_ONCE) {
            let state = self.lock();
            let mut values: [&[u8]; ROWS_AT_ONCE] = Default::default();
            for (key, value) in keys.iter().zip(&mut values) {
                if let Some(Row { value: Some(Value::Small(small)), .. }) =
                    state.rows.peek(&Wanted(space, key))
                {
                    *value = small;
                }
            }
            prefetch(values.into_iter());
        }
    }

    /// A view of `version` has found `value` at `key`. It is kept if it is still the latest: nothing was written since, or, as
    /// `is_unchanged` says while no write can finish, nothing to this key.
    pub(super) fn insert(
        &self,
        version: Version,
        space: Space,
        key: &[u8],
        value: &Change,
        is_unchanged: impl FnOnce() -> bool,
    ) {
        let mut state = self.lock();
        if state.version == version || is_unchanged() {
            state.bound_missing();
            state.missing += usize::from(value.is_none());
            state.spaces.insert(space);
            state.rows.insert(
                Place(space, RowKey::from(key)),
                Row { value: value.as_ref().map(Value::of), since: version },
            );
        }
    }

    /// This is going to be written as `version`, of which there is no view yet.
    pub(super) fn write(&self, version: Version, batch: &WriteBatch) {
        let mut state = self.lock();
        let State { rows, spaces, missing, .. } = &mut *state;
        for (space, key, value) in &batch.changes {
            if spaces.contains(space)
                && let Some(mut row) = rows.peek_mut(&Wanted(*space, key))
            {
                row.since = version;
                match (&mut row.value, value) {
                    (Some(old), Some(new)) => old.replace(new),
                    (old, new) => {
                        *missing = *missing + usize::from(new.is_none()) - usize::from(old.is_none());
                        *old = new.as_ref().map(Value::of);
                    }
                }
            }
        }
        state.version = version;
        state.uses += 1;
    }

    pub(super) fn uses(&self) -> u64 {
        self.lock().uses
    }

    /// Keeps to so many bytes. With 0 it also frees its table.
    pub(super) fn resize(&self, bytes: u64) {
        let mut state = self.lock();
        if bytes == 0 && state.rows.capacity() > 0 {
            let rows = std::mem::replace(&mut state.rows, Cache::with_weighter(0, RowWeight));
            drop((state, rows)); // the lock first
        } else if bytes != state.rows.capacity() {
            state.rows.set_capacity(bytes);
        }
    }

    /// Nothing is as it was from `version` on, of which there is no view yet.
    pub(super) fn clear(&self, version: Version) {
        let mut state = self.lock();
        state.version = version;
        state.rows.clear();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    /// Every pair does so now and then: its revisions are written with as few bytes as they take.
    #[test]
    fn a_value_that_grows_by_a_byte_does_not_take_twice_the_room() {
        let mut value = Value::of(&vec![0; 300].into());
        value.replace(&vec![0; 301].into());
        assert_eq!(value.size_bytes(), 301);
    }

    #[test]
    fn keys_that_come_and_go_do_not_fill_it() {
        let cache = RowCache::default();
        let space = Space(1);
        let value = Some(Bytes::from_static(b"value"));
        cache.insert(0, space, b"lasting", &value, || true);
        for version in 1..10_000 {
            let key = Bytes::from(version.to_string());
            cache.insert(version, space, &key, &None, || true);
            let changes = [(space, key.clone(), value.clone()), (space, key, None)];
            cache.write(version, &WriteBatch { changes: changes.into() });
            assert!(cache.lock().rows.len() < 2 * MISSING_ROWS_MAX);
        }
        assert_eq!(cache.get(0, space, b"lasting"), Some(value));
    }

    #[test]
    fn rows_know_since_when_they_are_and_writes_bring_them_up_to_date() {
        let cache = RowCache::default();
        let value = |text: &'static str| Some(Bytes::from_static(text.as_bytes()));
        let (one, other) = (Space(1), Space(2));
        let get = |version, key| cache.get(version, one, key);
        let found = |version, key, value| cache.insert(version, one, key, &value, || false);
        assert_eq!(get(0, b"a"), None);

        found(0, b"a", value("1"));
        found(0, b"gone", None);
        found(0, b"same", value("0"));
        assert_eq!((get(0, b"a"), get(0, b"gone")), (Some(value("1")), Some(None)));

        let changes = [(one, "a", "2"), (one, "never read", "3"), (other, "a", "of another space")];
        let changes =
            changes.map(|(space, key, text)| (space, Bytes::from_static(key.as_bytes()), value(text)));
        cache.write(1, &WriteBatch { changes: changes.into() });
        assert_eq!((get(0, b"a"), get(1, b"a")), (None, Some(value("2"))));
        assert_eq!((get(1, b"gone"), get(1, b"never read")), (Some(None), None));
        assert_eq!((get(0, b"same"), get(1, b"same")), (Some(value("0")), Some(value("0"))));
        assert_eq!(cache.get(1, other, b"a"), None);

        found(0, b"b", value("old"));
        assert_eq!(get(1, b"b"), None, "it may have been changed since");
        cache.insert(0, one, b"b", &value("old"), || true);
        assert_eq!(get(1, b"b"), Some(value("old")), "somebody knows that it was not");

        cache.clear(2);
        assert_eq!(get(2, b"a"), None);
    }
}
