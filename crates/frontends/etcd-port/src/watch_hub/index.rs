//! Finds the watchers of a key.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;

use super::ranges::{End, KeyRange, RangeMap, prefix_end};

/// What a watcher watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Key(Box<[u8]>),
    Range(Box<KeyRange>),
}

impl Target {
    /// Every key that begins with `prefix`.
    pub(crate) fn below(prefix: Bytes) -> Target {
        let end = prefix_end(&prefix).map_or(End::Never, End::Before);
        Target::Range(Box::new(KeyRange { start: prefix, end }))
    }
}

/// Something that watches.
pub(crate) trait Member {
    /// What it watches. It never changes.
    fn target(&self) -> &Target;
    /// Whether both are the same one.
    fn is(&self, other: &Self) -> bool;
}

/// Members by what they watch.
#[derive(Debug)]
pub(crate) struct Index<M> {
    /// One for each key that is watched. The key itself is kept by the member alone.
    keys: HashTable<M>,
    /// The others that watch the same key: nearly always none.
    others: HashMap<Box<[u8]>, Vec<M>>,
    hashes: RandomState,
    ranges: RangeMap<M>,
}

impl<M> Default for Index<M> {
    fn default() -> Index<M> {
        Index {
            keys: HashTable::new(),
            others: HashMap::new(),
            hashes: RandomState::new(),
            ranges: RangeMap::default(),
        }
    }
}

impl<M: Member> Index<M> {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.ranges.is_empty()
    }

    pub(crate) fn insert(&mut self, member: M) {
        let Index { keys, others, hashes, ranges } = self;
        let place = match member.target() {
            Target::Range(range) => {
                let range = (**range).clone();
                return ranges.insert(range, member);
            }
            Target::Key(key) => keys.entry(
                hashes.hash_one(&**key),
                |one| key_of(one) == &**key,
                |one| hashes.hash_one(key_of(one)),
            ),
        };
        match place {
            Entry::Occupied(one) => others.entry(key_of(one.get()).into()).or_default().push(member),
            Entry::Vacant(place) => drop(place.insert(member)),
        }
    }

    pub(crate) fn remove(&mut self, member: &M) {
        let Index { keys, others, hashes, ranges } = self;
        let key = match member.target() {
            Target::Range(range) => return ranges.remove(range, |other| member.is(other)),
            Target::Key(key) => &**key,
        };
        let Ok(mut one) = keys.find_entry(hashes.hash_one(key), |one| key_of(one) == key) else { return };
        let Some(rest) = others.get_mut(key) else {
            if member.is(one.get()) {
                one.remove();
            }
            return;
        };
        if member.is(one.get()) {
            *one.get_mut() = rest.swap_remove(0);
        } else {
            rest.retain(|other| !member.is(other));
        }
        if rest.is_empty() {
            others.remove(key);
        }
    }

    /// Calls `found` with every member that wants `key`.
    pub(crate) fn wanting<'a>(&'a self, key: &[u8], mut found: impl FnMut(&'a M)) {
        if let Some(one) = self.keys.find(self.hashes.hash_one(key), |one| key_of(one) == key) {
            found(one);
            self.others.get(key).into_iter().flatten().for_each(&mut found);
        }
        self.ranges.holding(key, &mut found);
    }

    /// Gives every member back.
    pub(crate) fn dissolve(self, mut each: impl FnMut(M)) {
        self.keys.into_iter().for_each(&mut each);
        self.others.into_values().flatten().for_each(&mut each);
        self.ranges.dissolve(&mut each);
    }
}

/// The key that a member of `keys` watches.
fn key_of(member: &impl Member) -> &[u8] {
    match member.target() {
        Target::Key(key) => key,
        Target::Range(_) => &[],
    }
}
