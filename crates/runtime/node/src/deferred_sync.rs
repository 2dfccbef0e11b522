//! Spares the core the batch that would only note a sync.
//!
//! ```text
//!   core, after a batch: allow(7) ──▶ disk, after the sync: defer(7) ──▶ core, before its next batch: take()
//! ```
//!
//! A follower's disk thread sends the acknowledgement itself, and a leader's own copy commits nothing before a peer has one. So the core
//! has nothing to do until the next message. To the core this is a slower disk, so it cannot affect safety.
//!
//! **Invariant** `AwaitedSyncIsReported`: a report is deferred only between two batches, and only if the first left nothing that waits for it.

use std::sync::atomic::{AtomicU64, Ordering};

use consensus::WriteSeq;

/// Set in the number of a write once it is durable.
const SYNCED: u64 = 1 << 63;

/// The report of one sync.
#[derive(Debug, Default)]
pub(crate) struct DeferredSync {
    /// The write whose report may wait, or 0.
    write: AtomicU64,
}

impl DeferredSync {
    /// Nothing in the core waits for `write`, which is its latest.
    pub(crate) fn allow(&self, write: WriteSeq) {
        self.write.store(write.0, Ordering::Release);
    }

    /// Everything up to `write` is durable. Returns `false` if the caller must report that to the core.
    pub(crate) fn defer(&self, write: WriteSeq) -> bool {
        self.write.compare_exchange(write.0, write.0 | SYNCED, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Returns the deferred report, if any. No other is deferred until the next [`allow`](DeferredSync::allow).
    pub(crate) fn take(&self) -> Option<WriteSeq> {
        let state = self.write.swap(0, Ordering::AcqRel);
        (state & SYNCED != 0).then_some(WriteSeq(state & !SYNCED))
    }

    /// Whether the whole log is durable, although the core does not know it yet.
    pub(crate) fn is_pending(&self) -> bool {
        self.write.load(Ordering::Acquire) & SYNCED != 0
    }
}
