//! A combining lock: holds a worker's state between batches, so that any thread can run the next one.
//!
//! ```text
//!   send ──▶ [ inbox ] ──▶ worker idle? ──yes──▶ the sender runs the batch, or queues it for a pool
//!                                └──no──▶ the running thread checks the inbox before it stops
//! ```
//!
//! Waking a thread takes longer than most batches, and often as long as an fsync (`docs/decisions/0012-combining-lock.md`).

use std::sync::{Arc, Mutex};
use std::time::Instant;

use types::sync::IgnorePoison;

use crate::fail_stop::contain;
use crate::mailbox::{Next, RunBatch, Runner};
use crate::shared::Shared;

/// Processes the inputs of one inbox, on a pool's thread or on a sender's.
pub(crate) trait Worker: Send + 'static {
    /// For log lines and errors.
    const NAME: &'static str;

    /// Processes everything in the inbox, or leaves all of it to its owner. Returns `false` once it has finished for good.
    fn work(&mut self, runner: Runner) -> bool;

    /// When it must run again even if no input arrives.
    fn wakes_at(&self) -> Option<Instant>;

    /// Cleans up after the last batch, and may block. That batch may have panicked, so this must not rely on the state of a core or a
    /// machine once the node has failed.
    fn end(self);
}

/// Returns what runs the batches of `worker`. A panic stops the replica, and never reaches the caller (`FailStop`).
pub(crate) fn batches_of<W: Worker>(worker: W, shared: &Arc<Shared>) -> RunBatch {
    // Empty once the worker has ended, which frees the inboxes that it holds. The flag says that its last batch has run.
    let slot = Mutex::new(Some((worker, shared.clone(), false)));
    Box::new(move |runner| {
        // The inbox lets one thread in at a time, so this never waits.
        let mut slot = slot.lock().ignore_poison();
        let Some((worker, shared, is_done)) = slot.as_mut() else { return Next::Finished };
        let batch = || (!*is_done && !shared.is_halted() && worker.work(runner)).then(|| worker.wakes_at());
        if let Some(deadline) = contain(shared, W::NAME, batch).flatten() {
            return Next::Wait(deadline);
        }
        *is_done = true;
        let Some((worker, shared, _)) = slot.take_if(|_| runner == Runner::Pool) else {
            return Next::Owner;
        };
        contain(&shared, W::NAME, || worker.end());
        Next::Finished
    })
}
