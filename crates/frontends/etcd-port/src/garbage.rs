//! Decides when the store's files are rewritten without being asked.
//!
//! A deleted or compacted row leaves a tombstone, and both stay until a merge reaches the last level. A merge of all tables costs as much
//! as the store is large. So one is due when about as much is wasted: space after a compaction, or the time of scans that pass tombstones.

use etcd_machine::Revision;

/// Less freed space is not worth a merge.
const FREED_BYTES_MIN: u64 = 2 << 20;

/// Nor are fewer tombstones in scans. To pass one costs about as much as to merge [`BYTES_PER_DEAD_ROW`].
const DEAD_ROWS_MIN: u64 = 200_000;
const BYTES_PER_DEAD_ROW: u64 = 32;

/// How a store stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Garbage {
    pub(crate) disk_bytes: u64,
    pub(crate) used_bytes: u64,
    /// The last compacted revision whose rows are removed.
    pub(crate) swept: Revision,
    /// The tombstones that scans have passed so far.
    pub(crate) dead_rows_read: u64,
}

impl Garbage {
    /// Whether a merge of all tables is due. `last` is how the store stood after the one before.
    pub(crate) fn is_merge_due(&self, last: &Garbage) -> bool {
        let dead_rows = self.dead_rows_read.saturating_sub(last.dead_rows_read);
        let wastes_time = dead_rows > DEAD_ROWS_MIN.max(self.disk_bytes / BYTES_PER_DEAD_ROW);
        let wastes_space = self.disk_bytes > self.used_bytes / 2 * 3 + FREED_BYTES_MIN;
        // Long keys take more space than they are charged, which no merge changes.
        let has_changed =
            self.disk_bytes > last.disk_bytes / 2 * 3 || self.used_bytes < last.used_bytes / 4 * 3;
        wastes_time || (wastes_space && has_changed && self.swept > last.swept)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(disk_mib: u64, used_mib: u64, swept: Revision) -> Garbage {
        Garbage { disk_bytes: disk_mib << 20, used_bytes: used_mib << 20, swept, dead_rows_read: 0 }
    }

    #[test]
    fn a_merge_follows_a_compaction_that_has_freed_a_third() {
        let last = store(100, 100, 5);
        let are_due = [(100, 50, 6), (200, 100, 6), (100, 80, 6), (200, 100, 5), (300, 290, 6)];
        assert_eq!(
            are_due.map(|(disk, used, swept)| store(disk, used, swept).is_merge_due(&last)),
            [true, true, false, false, false]
        );
        assert!(!store(210, 100, 6).is_merge_due(&store(200, 100, 5)), "the last one freed nothing");
    }

    #[test]
    fn a_merge_follows_scans_that_have_wasted_as_much_as_it_costs() {
        let last = store(64, 64, 0);
        assert!(!Garbage { dead_rows_read: 1_000_000, ..last }.is_merge_due(&last));
        assert!(Garbage { dead_rows_read: 3_000_000, ..last }.is_merge_due(&last));
    }
}
