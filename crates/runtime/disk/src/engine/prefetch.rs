//! Prefetches rows into the processor's cache.
//!
//! Processing rows one by one stalls on a cache miss for each. A loop that only touches them lets the misses overlap.

/// Rows that are fetched together: they must still be there when their turn comes.
pub(super) const ROWS_AT_ONCE: usize = 32;

/// What the processor fetches at a time.
const LINE_BYTES: usize = 64;

/// Beyond so many lines in a row it reads ahead by itself.
const LINES_MAX: usize = 8;

/// Fetches the beginning of each.
pub(super) fn prefetch<'a>(rows: impl Iterator<Item = &'a [u8]>) {
    let mut seen = 0;
    for row in rows {
        for byte in row.iter().step_by(LINE_BYTES).take(LINES_MAX).chain(row.last()) {
            seen ^= byte;
        }
    }
    std::hint::black_box(seen);
}
