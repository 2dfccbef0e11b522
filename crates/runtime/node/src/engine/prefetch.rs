//! Brings rows into the processor's cache before they are worked on.
//!
//! Who works on one row after the other waits for memory once for each. In a loop that does nothing but read a byte here and there,
//! the processor waits for many at a time.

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
