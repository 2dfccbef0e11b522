//! Bounds the bases that an index names, since each upload carries the whole index.
//!
//! Old bases are kept further apart than recent ones. Their moments stay, and take a longer replay from the base before.
//!
//! **Invariant** (`ThinningKeepsMoments`): a base is given up only if an earlier one is not known to lack anything on the way to it.

use super::{Base, Index};

/// Of one group, besides those that damage, a new lineage or a new key make necessary.
const BASES_MAX: usize = 24;
/// Thinning leaves no two bases further apart than this fraction of the retention. That bounds a replay, and what one damaged file costs.
const SPANS_MIN: i64 = 8;

impl Index {
    /// `is_whole` says whether a base and all segments after it are stored. Returns whether any base was given up.
    pub(in crate::archive) fn thin_bases(
        &mut self,
        retention_ms: i64,
        is_whole: &dyn Fn(&Base) -> bool,
    ) -> bool {
        let mut has_changed = false;
        for stream in self.streams.values_mut() {
            while stream.bases.len() > BASES_MAX
                && let Some(position) = least_useful(&stream.bases, retention_ms / SPANS_MIN, is_whole)
            {
                stream.bases.remove(position);
                has_changed = true;
            }
        }
        has_changed
    }
}

/// The base whose neighbours are closest together for their age.
fn least_useful(bases: &[Base], span_max_ms: i64, is_whole: &dyn Fn(&Base) -> bool) -> Option<usize> {
    let newest_ms = bases.last()?.taken_ms;
    let candidates = bases.windows(3).zip(1..).filter_map(|(three, position)| {
        let [before, base, after] = three else { return None };
        let span_ms = after.taken_ms - before.taken_ms;
        let is_covered =
            before.lineage == after.lineage && key_of(before) == key_of(base) && !base.follows_damage;
        let is_spare = is_covered && after.ready_ms.is_some() && span_ms <= span_max_ms && is_whole(before);
        is_spare.then(|| (span_ms.saturating_mul(1000) / (newest_ms - before.taken_ms).max(1), position))
    });
    candidates.min().map(|(_, position)| position)
}

fn key_of(base: &Base) -> Option<&str> {
    base.file.as_ref()?.key.as_deref()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::testing::Recording;

    /// As many bases as a week has hours.
    const RETENTION_MS: i64 = 168_000;

    #[test]
    fn a_busy_group_keeps_few_bases_and_one_near_each_moment() {
        let mut recording = Recording::with_retention(RETENTION_MS);
        for second in 1..=400 {
            recording.write_at(second * 1000);
            recording.store_base();
            let index = &mut recording.recorder.index;
            index.thin_bases(RETENTION_MS, &|_| true);
            let bases = &index.streams[&0].bases;
            assert!(bases.len() <= BASES_MAX && bases[0].ready_ms <= index.start_ms, "{second}");
            assert!(
                bases.windows(2).all(|two| two[1].taken_ms - two[0].taken_ms <= RETENTION_MS / SPANS_MIN)
            );
        }
    }

    #[test]
    fn the_base_after_damage_or_a_missing_file_stays() {
        let mut recording = Recording::with_retention(RETENTION_MS);
        for second in 1..=160 {
            recording.write_at(second * 1000);
            recording.recorder.index.verification.has_failed = (20..=22).contains(&second);
            recording.store_base();
        }
        let mut index = recording.index();
        assert!(index.thin_bases(RETENTION_MS, &|base| base.slot >= 3));
        let slots = Vec::from_iter(index.streams[&0].bases.iter().map(|base| base.slot));
        assert!([1, 2, 3, 20, 21, 22].iter().all(|slot| slots.contains(slot)), "{slots:?}");
    }
}
