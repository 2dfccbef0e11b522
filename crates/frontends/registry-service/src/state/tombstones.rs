//! When keys were deleted, so that a deletion moves only the indexes of its own key and prefixes.
//!
//! Memory is bounded: when there are too many tombstones, those with the longest common prefixes are merged. An index may then be
//! higher than necessary below such a prefix, but is never too low.

use std::ops::Bound;

use etcd_machine::Revision;
use imbl::OrdMap;

const TOMBSTONES_MAX: usize = if cfg!(test) { 16 } else { 8192 };

#[derive(Clone, Debug, Default)]
pub(super) struct Tombstones(OrdMap<Vec<u8>, Tombstone>);

#[derive(Clone, Copy, Debug, Default)]
struct Tombstone {
    /// The last deletion of this key. Never below `subtree`.
    key: Revision,
    /// Any key that starts with this one may have been deleted up to this revision.
    subtree: Revision,
}

impl Tombstones {
    /// For a snapshot, which does not show what was deleted.
    pub fn unknown_until(revision: Revision) -> Tombstones {
        Tombstones(OrdMap::unit(Vec::new(), Tombstone { key: revision, subtree: revision }))
    }

    pub fn insert(&mut self, key: &str, revision: Revision) {
        self.0.entry(key.into()).or_default().key = revision;
        if self.0.len() > TOMBSTONES_MAX {
            self.merge();
        }
    }

    pub fn of_key(&self, key: &str) -> Revision {
        let key = key.as_bytes();
        let merged = (0..key.len()).filter_map(|end| self.0.get(&key[..end])).map(|above| above.subtree);
        merged.fold(self.0.get(key).map_or(0, |own| own.key), Ord::max)
    }

    pub fn of_prefix(&self, prefix: &str) -> Revision {
        let from_prefix = self.0.range::<_, [u8]>((Bound::Included(prefix.as_bytes()), Bound::Unbounded));
        let below = from_prefix.take_while(|(key, _)| key.starts_with(prefix.as_bytes()));
        below.map(|(_, tombstone)| tombstone.key).fold(self.of_key(prefix), Ord::max)
    }

    /// At least halves their number.
    fn merge(&mut self) {
        let shared = |a: &[u8], b: &[u8]| a.iter().zip(b).take_while(|(a, b)| a == b).count();
        let all: Vec<(Vec<u8>, Tombstone)> = std::mem::take(&mut self.0).into_iter().collect();
        let mut lengths: Vec<usize> = all.windows(2).map(|pair| shared(&pair[0].0, &pair[1].0)).collect();
        lengths.sort_unstable();
        let median = lengths[lengths.len() / 2];
        for run in all.chunk_by(|a, b| shared(&a.0, &b.0) >= median) {
            if let [(first, _), .., (last, _)] = run {
                let latest = run.iter().map(|(_, tombstone)| tombstone.key).fold(0, Ord::max);
                self.0.insert(
                    first[..shared(first, last)].to_vec(),
                    Tombstone { key: latest, subtree: latest },
                );
            } else {
                self.0.extend(run.iter().cloned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_hides_no_deletion_and_spares_other_folders() {
        let (mut tombstones, mut rng) = (Tombstones::unknown_until(1), types::Rng::new(7));
        tombstones.insert("config/old", 2);
        let mut deleted = Vec::new();
        for revision in 3..200 {
            let key = format!("locks/{}", rng.below(500));
            tombstones.insert(&key, revision);
            deleted.push((key, revision));
            for (key, revision) in &deleted {
                let prefix = &key[..=rng.below(key.len() as u64) as usize];
                assert!(tombstones.of_key(key).min(tombstones.of_prefix(prefix)) >= *revision, "{key}");
            }
            assert!(tombstones.0.len() <= TOMBSTONES_MAX);
            assert_eq!((tombstones.of_prefix("config/"), tombstones.of_key("config/older")), (2, 1));
        }
    }
}
