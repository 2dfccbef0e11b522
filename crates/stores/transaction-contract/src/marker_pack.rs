//! Packs the markers of finished transactions into shared rows, so that a sweep does not write each marker a second time.
//!
//! ```text
//!   pack-ORIGIN-EPOCH-BUCKET:SECONDS:ENTRIES
//! ```
//!
//! The bucket is the high part of the attempts' sequence numbers. Each entry has the low part, and then the branch's number. So an
//! attempt leads to its few rows. A pack has no room for transaction ids: a client's own id is found by the rows of its key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::marker_table::Kept;
use crate::xid::{Attempt, TransactionId, Xid};

/// Starts every pack.
pub const PACK_PREFIX: &str = "pack-";

/// The width of the column in MySQL and MariaDB.
const ROW_BYTES_MAX: usize = 130;
/// Sequence numbers are microseconds, so a bucket spans about a second.
const OFFSET_DIGITS: usize = 5;
const OFFSET_BITS: usize = 4 * OFFSET_DIGITS;
const ENTRY_DIGITS: usize = OFFSET_DIGITS + 2;

/// The rows that stand for these markers.
pub fn pack(markers: &[Xid], swept_at: Duration) -> Vec<String> {
    let mut buckets: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for Xid { attempt, branch, .. } in markers {
        let offset = attempt.sequence % (1 << OFFSET_BITS);
        let entry = format!("{offset:0OFFSET_DIGITS$x}{branch:02x}");
        buckets.entry(prefix_of(*attempt)).or_default().insert(entry);
    }
    let mut rows = Vec::new();
    for (prefix, entries) in buckets {
        let head = format!("{prefix}{:x}:", swept_at.as_secs());
        let entries = Vec::from_iter(entries);
        for chunk in entries.chunks((ROW_BYTES_MAX - head.len()) / ENTRY_DIGITS) {
            rows.push(format!("{head}{}", chunk.concat()));
        }
    }
    rows
}

/// Reads a row that [`pack`] wrote. Each marker gets the id that the coordinator would assign to its attempt.
pub fn unpack(row: &str) -> Option<Vec<Kept>> {
    let hex = |text: &str| u64::from_str_radix(text, 16).ok();
    let (head, entries) = row.strip_prefix(PACK_PREFIX)?.rsplit_once(':')?;
    let numbers: Vec<u64> = head.split(['-', ':']).map(hex).collect::<Option<_>>()?;
    let [origin, epoch, bucket, seconds] = numbers[..] else { return None };
    let mut markers = Vec::new();
    for start in (0..entries.len()).step_by(ENTRY_DIGITS) {
        let [.., branch] = hex(entries.get(start..start + ENTRY_DIGITS)?)?.to_be_bytes();
        let offset = hex(entries.get(start..start + OFFSET_DIGITS)?)?;
        let attempt = Attempt { origin, epoch, sequence: (bucket << OFFSET_BITS) | offset };
        markers.push(Xid { transaction: TransactionId::assigned(attempt), attempt, branch });
    }
    let swept_at = Duration::from_secs(seconds);
    // Applications can insert any text, and the row goes into a statement that deletes it.
    if pack(&markers, swept_at) != [row] {
        return None;
    }
    Some(markers.into_iter().map(|xid| Kept { xid, swept_at }).collect())
}

/// Starts the rows that may have this attempt's markers.
pub fn prefix_of(Attempt { origin, epoch, sequence }: Attempt) -> String {
    format!("{PACK_PREFIX}{origin:016x}-{epoch:x}-{:x}:", sequence >> OFFSET_BITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SWEPT_AT: Duration = Duration::from_secs(1_800_000_000);

    #[test]
    fn a_hundred_markers_a_second_take_a_tenth_of_the_rows_and_each_is_found_by_its_attempt() {
        let markers = Vec::from_iter((0..1000).map(|n| marker(2, 1_800_000_000_000_000 + n * 10_000, 1)));
        let rows = pack(&markers, SWEPT_AT);
        assert!(rows.len() <= 100, "{} rows", rows.len());
        for marker in &markers {
            let near = rows.iter().filter(|row| row.starts_with(&prefix_of(marker.attempt)));
            assert_eq!(near.flat_map(|row| unpack(row).unwrap()).filter(|it| it.xid == *marker).count(), 1);
        }
    }

    #[test]
    fn the_longest_numbers_fit_mysqls_column() {
        let markers = Vec::from_iter((200..=u8::MAX).map(|branch| marker(u64::MAX, u64::MAX, branch)));
        let rows = pack(&markers, Duration::MAX);
        assert!(rows.iter().all(|row| row.len() <= ROW_BYTES_MAX));
        assert_eq!(
            Vec::from_iter(rows.iter().flat_map(|row| unpack(row).unwrap()).map(|it| it.xid)),
            markers
        );
    }

    #[test]
    fn the_format_is_stable_and_strict() {
        let row = "pack-0000000000000001-2-3:6b49d200:00004000000a01";
        let markers = [marker(2, 0x30_0004, 0), marker(2, 0x30_000a, 1)];
        assert_eq!(pack(&markers, SWEPT_AT), [row]);
        assert_eq!(unpack(row).unwrap(), markers.map(|xid| Kept { xid, swept_at: SWEPT_AT }));
        for entries in ["", "000040", "0000400'", "+000400", "000040é", "0000a010000400"] {
            assert_eq!(unpack(&format!("pack-0000000000000001-2-3:6b49d200:{entries}")), None, "{entries}");
        }
    }

    fn marker(epoch: u64, sequence: u64, branch: u8) -> Xid {
        let attempt = Attempt { origin: 1, epoch, sequence };
        Xid { transaction: TransactionId::assigned(attempt), attempt, branch }
    }
}
