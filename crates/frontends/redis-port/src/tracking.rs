//! Client-side caching: which of this member's clients may have cached which keys.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use redis_machine::ScriptReads;

/// Whatever `tracking-table-max-keys` says, keys are invalidated while their names take more than this.
const KEY_BYTES_MAX: usize = 256 << 20;

/// How much is remembered of the changes during one client's scripts. Beyond that, every key counts as changed.
const RECENT_BYTES_MAX: usize = 1 << 20;

/// The options of `CLIENT TRACKING`.
#[derive(Clone, Debug, Default)]
pub(crate) struct TrackingOptions {
    pub(crate) redirect: Option<u64>,
    /// Empty unless in broadcast mode, where the empty prefix is the default.
    pub(crate) prefixes: Vec<Bytes>,
    pub(crate) is_opt_in: bool,
    pub(crate) is_opt_out: bool,
    pub(crate) ignores_own_writes: bool,
    pub(crate) has_broken_redirect: bool,
}

/// A client, and the keys to invalidate for it; `None` is all.
pub(crate) type Invalidation = (u64, Option<Vec<Bytes>>);

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    pub(crate) clients: BTreeMap<u64, TrackingOptions>,
    /// Who has read each key since it last changed. Clients that have left are skipped when it changes.
    readers: HashMap<Bytes, Vec<u64>>,
    /// The length of those keys together.
    key_bytes: usize,
    /// The readers of all keys together.
    items: usize,
    /// The prefixes of all clients together.
    prefixes: usize,
    /// For each client whose scripts are under way.
    during_scripts: BTreeMap<u64, RecentChanges>,
}

/// How much is tracked.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TrackedSize {
    pub(crate) keys: usize,
    /// Pairs of a key and a client.
    pub(crate) items: usize,
    pub(crate) prefixes: usize,
}

#[derive(Debug, Default)]
struct RecentChanges {
    keys: HashSet<Bytes>,
    bytes: usize,
}

impl RecentChanges {
    fn add(&mut self, key: &Bytes) {
        if self.bytes <= RECENT_BYTES_MAX && self.keys.insert(key.clone()) {
            self.bytes += size_of::<Bytes>() + key.len();
        }
    }

    fn may_include(&self, key: &[u8]) -> bool {
        self.bytes > RECENT_BYTES_MAX || self.keys.contains(key)
    }
}

impl Tracker {
    /// Begins to track for a client, or changes its options.
    pub(crate) fn set_options(&mut self, client: u64, options: TrackingOptions) {
        self.prefixes += options.prefixes.len();
        self.prefixes -= self.clients.insert(client, options).map_or(0, |old| old.prefixes.len());
    }

    pub(crate) fn note_read(&mut self, client: u64, key: &[u8]) {
        let readers = self.readers.entry(Bytes::copy_from_slice(key)).or_insert_with(|| {
            self.key_bytes += key.len();
            Vec::new()
        });
        if !readers.contains(&client) {
            self.items -= readers.len();
            readers.retain(|other| self.clients.contains_key(other));
            readers.push(client);
            self.items += readers.len();
        }
    }

    /// Whether `client` has read `key` since it last changed.
    pub(crate) fn has_read(&self, client: u64, key: &[u8]) -> bool {
        self.readers.get(key).is_some_and(|readers| readers.contains(&client))
    }

    /// Remembers which keys change from now on, until [`end_scripts`](Self::end_scripts).
    pub(crate) fn begin_scripts(&mut self, client: u64) {
        self.during_scripts.entry(client).or_default();
    }

    /// Tracks the keys that a client's scripts have read. One that has changed meanwhile is invalidated at once, since the change may
    /// have followed the read.
    pub(crate) fn end_scripts(&mut self, client: u64, reads: &ScriptReads) -> Vec<Invalidation> {
        let Some(changes) = self.during_scripts.remove(&client) else { return Vec::new() };
        let Some(keys) = reads.keys() else { return vec![(client, None)] };
        let mut invalidations = Vec::new();
        for key in BTreeSet::from_iter(keys) {
            if changes.may_include(key) {
                invalidations.push((client, Some(vec![Bytes::copy_from_slice(key)])));
            } else {
                self.note_read(client, key);
            }
        }
        invalidations
    }

    pub(crate) fn forget(&mut self, client: u64) {
        self.prefixes -= self.clients.remove(&client).map_or(0, |old| old.prefixes.len());
        self.during_scripts.remove(&client);
        if self.clients.is_empty() {
            (self.readers, self.key_bytes, self.items) = (HashMap::new(), 0, 0);
        }
    }

    pub(crate) fn size(&self) -> TrackedSize {
        TrackedSize { keys: self.readers.len(), items: self.items, prefixes: self.prefixes }
    }

    /// What follows from changes to keys, each with the local client that made it.
    pub(crate) fn changed(&mut self, changes: &[(&Bytes, Option<u64>)]) -> Vec<Invalidation> {
        let wants = |id: u64, options: &TrackingOptions, by: Option<u64>| {
            !(options.ignores_own_writes && by == Some(id))
        };
        let mut invalidations = Vec::new();
        for (key, by) in changes {
            let readers = self.take_readers(key);
            let is_told = |id: &u64| {
                self.clients
                    .get(id)
                    .is_some_and(|options| options.prefixes.is_empty() && wants(*id, options, *by))
            };
            invalidations
                .extend(readers.into_iter().filter(is_told).map(|id| (id, Some(vec![(*key).clone()]))));
        }
        for (id, recent) in &mut self.during_scripts {
            let Some(options) = self.clients.get(id) else { continue };
            changes.iter().filter(|(_, by)| wants(*id, options, *by)).for_each(|(key, _)| recent.add(key));
        }
        for (id, options) in &self.clients {
            for prefix in &options.prefixes {
                let matching =
                    changes.iter().filter(|(key, by)| key.starts_with(prefix) && wants(*id, options, *by));
                let mut keys: Vec<_> = matching.map(|(key, _)| (*key).clone()).collect();
                keys.sort_unstable();
                keys.dedup();
                invalidations.extend((!keys.is_empty()).then_some((*id, Some(keys))));
            }
        }
        invalidations
    }

    pub(crate) fn flushed(&mut self) -> Vec<Invalidation> {
        (self.readers, self.key_bytes, self.items) = (HashMap::new(), 0, 0);
        self.clients.keys().map(|id| (*id, None)).collect()
    }

    /// Invalidates keys until at most `keys_max` are tracked; 0 is no limit.
    pub(crate) fn shrink(&mut self, keys_max: usize) -> Vec<Invalidation> {
        let (mut count, mut bytes, mut keys) = (self.readers.len(), self.key_bytes, Vec::new());
        for key in self.readers.keys() {
            if bytes <= KEY_BYTES_MAX && (keys_max == 0 || count <= keys_max) {
                break;
            }
            (count, bytes) = (count - 1, bytes - key.len());
            keys.push(key.clone());
        }
        let mut invalidations = Vec::new();
        for key in keys {
            invalidations.extend(self.take_readers(&key).into_iter().map(|id| (id, Some(vec![key.clone()]))));
        }
        invalidations
    }

    fn take_readers(&mut self, key: &[u8]) -> Vec<u64> {
        let readers = self.readers.remove(key).inspect(|_| self.key_bytes -= key.len()).unwrap_or_default();
        self.items -= readers.len();
        readers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: u64 = 1;

    #[test]
    fn the_size_follows_reads_changes_and_clients_that_leave() {
        let mut tracker = Tracker::default();
        tracker.set_options(1, TrackingOptions::default());
        tracker.set_options(2, TrackingOptions::default());
        tracker.set_options(3, TrackingOptions { prefixes: vec!["p".into()], ..TrackingOptions::default() });
        [(1, b"a"), (2, b"a"), (2, b"a"), (2, b"b")]
            .into_iter()
            .for_each(|(id, key)| tracker.note_read(id, key));
        assert_eq!(tracker.size(), TrackedSize { keys: 2, items: 3, prefixes: 1 });

        tracker.changed(&[(&"a".into(), None)]);
        tracker.forget(3);
        assert_eq!(tracker.size(), TrackedSize { keys: 1, items: 1, prefixes: 0 });
    }

    #[test]
    fn a_key_that_a_script_read_is_invalidated_whether_it_changes_before_or_after_the_reply() {
        let mut tracker = during_script();
        assert_eq!(tracker.changed(&[(&"early".into(), None), (&"unread".into(), None)]), []);
        assert_eq!(tracker.end_scripts(CLIENT, &reads(&["early", "late", "early"])), [of("early")]);
        assert_eq!(tracker.changed(&[(&"late".into(), None), (&"unread".into(), None)]), [of("late")]);
    }

    #[test]
    fn after_too_many_changes_every_key_that_was_read_is_invalidated() {
        let mut tracker = during_script();
        tracker.changed(&[(&vec![0; RECENT_BYTES_MAX].into(), None), (&"a".into(), None)]);
        assert_eq!(tracker.end_scripts(CLIENT, &reads(&["a", "b"])), [of("a"), of("b")]);
    }

    #[test]
    fn unknown_reads_invalidate_the_whole_cache() {
        assert_eq!(during_script().end_scripts(CLIENT, &ScriptReads::UNKNOWN), [(CLIENT, None)]);
    }

    fn during_script() -> Tracker {
        let mut tracker = Tracker::default();
        tracker.set_options(CLIENT, TrackingOptions::default());
        tracker.begin_scripts(CLIENT);
        tracker
    }

    fn reads(keys: &[&str]) -> ScriptReads {
        let mut reads = ScriptReads::default();
        reads.extend(keys.iter().map(|key| key.as_bytes()));
        reads
    }

    fn of(key: &'static str) -> Invalidation {
        (CLIENT, Some(vec![key.into()]))
    }
}
