//! Counts the rows and tree items that are read, for the tests of what commands cost. Other builds count nothing.

#[cfg(test)]
thread_local! {
    static VISITS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

#[inline(always)]
pub(crate) fn count() {
    #[cfg(test)]
    VISITS.set(VISITS.get() + 1);
}

/// How many this thread has read.
#[cfg(test)]
pub(crate) fn total() -> u64 {
    VISITS.get()
}
