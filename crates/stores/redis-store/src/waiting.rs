//! Counts the requests that wait for another member, whose queue this one cannot see.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// Up to this many are no overload, and run even if their clients leave.
const FEW: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct WaitingRequests(AtomicUsize);

/// Counts one request, until it is dropped.
pub(crate) struct Waiting<'a>(&'a AtomicUsize);

impl WaitingRequests {
    pub(crate) fn add(&self) -> Waiting<'_> {
        self.0.fetch_add(1, Relaxed);
        Waiting(&self.0)
    }

    pub(crate) fn are_many(&self) -> bool {
        self.0.load(Relaxed) > FEW
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
