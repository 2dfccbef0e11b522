//! A keyspace's shards as this member last saw them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use redis_machine::reshard::Layout;
use redis_machine::{DbKey, SLOTS};
use redis_store::Link;
use tokio::sync::Notify;
use types::NodeId;
use types::sync::lock;

use crate::departure::Departures;

sim_hooks::knob! {
    /// The most keys that are reported as used between two reports. Eviction is approximate, so the rest can be left out.
    const USED_KEYS_MAX: usize = 4_096, simulated: 8..=64;
}

/// About how much one report may grow by naming keys more than once.
const REPEATS_BYTES_MAX: usize = 256 << 10;

/// A shard, and what is waiting to be proposed to it.
pub(crate) struct ShardLink {
    pub(crate) link: Link,
    /// A local client was offered an element.
    pub(crate) offered: Notify,
    pub(crate) departures: Departures,
    /// With how often each was read.
    used_keys: Mutex<BTreeMap<DbKey, usize>>,
    /// The first of them was added.
    pub(crate) has_used_keys: Notify,
}

/// Never changed: a reshard replaces it, and each connection takes up the new one between two batches.
pub(crate) struct Shards {
    pub(crate) layout: Layout,
    /// One for each shard that the layout uses.
    pub(crate) links: Vec<Arc<ShardLink>>,
    /// The shard of each slot; empty if there is only one.
    by_slot: Vec<u16>,
    is_cluster: bool,
}

impl ShardLink {
    pub(crate) fn new(link: Link) -> Arc<ShardLink> {
        Arc::new(ShardLink {
            link,
            offered: Notify::new(),
            departures: Departures::default(),
            used_keys: Mutex::default(),
            has_used_keys: Notify::new(),
        })
    }

    pub(crate) fn note_used(&self, keys: Vec<DbKey>) {
        if !keys.is_empty() {
            let mut used = lock(&self.used_keys);
            if used.is_empty() {
                self.has_used_keys.notify_one();
            }
            for key in keys.into_iter().filter(|used| used.key.len() <= 1024) {
                if used.len() < USED_KEYS_MAX.get() || used.contains_key(&key) {
                    *used.entry(key).or_default() += 1;
                }
            }
        }
    }

    /// The keys that were read since the last call. With `repeats`, once for each read, or in proportion to that if there were too many.
    pub(crate) fn take_used(&self, repeats: bool) -> Vec<DbKey> {
        let used = std::mem::take(&mut *lock(&self.used_keys));
        let bytes: usize = used.iter().map(|(used, reads)| reads * (used.key.len() + size_of::<u64>())).sum();
        let reads_per_mention = if repeats { bytes.div_ceil(REPEATS_BYTES_MAX) } else { usize::MAX };
        used.into_iter()
            .flat_map(|(key, reads)| std::iter::repeat_n(key, reads.div_ceil(reads_per_mention)))
            .collect()
    }
}

impl Shards {
    /// With `is_cluster_enabled`, one shard is a Redis Cluster to clients too. Its machine, backups and reshards take it for a plain one.
    pub(crate) fn new(layout: Layout, links: Vec<Arc<ShardLink>>, is_cluster_enabled: bool) -> Shards {
        let mut by_slot = Vec::new();
        for shard in 1..layout.map.shard_count() {
            by_slot.resize(SLOTS, 0);
            for range in layout.map.slots_of(shard).ranges() {
                by_slot[range.start.into()..range.end.into()].fill(shard as u16);
            }
        }
        Shards { is_cluster: is_cluster_enabled || layout.is_cluster(), layout, links, by_slot }
    }

    pub(crate) fn count(&self) -> usize {
        self.links.len()
    }

    pub(crate) fn link(&self, shard: usize) -> &Link {
        &self.links[shard].link
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.is_cluster
    }

    pub(crate) fn of_slot(&self, slot: usize) -> usize {
        self.by_slot.get(slot).map_or(0, |shard| usize::from(*shard))
    }

    pub(crate) fn is_led_by(&self, shard: usize, member: NodeId) -> bool {
        self.link(shard).leader() == Some(member)
    }

    /// Whether `shard` is the same group here and in `other`.
    pub(crate) fn shares(&self, shard: usize, other: &Shards) -> bool {
        self.links
            .get(shard)
            .zip(other.links.get(shard))
            .is_some_and(|(ours, theirs)| Arc::ptr_eq(ours, theirs))
    }
}
