//! A combining lock: holds a worker's state while its thread sleeps, so that a sender can run the batch itself.
//!
//! ```text
//!   send ──▶ [ inbox ] ──▶ owner asleep? ──yes──▶ the sender takes the lock and runs the batch
//!                                └──no──▶ the owner checks its inbox before it sleeps
//! ```
//!
//! Waking a thread takes longer than most batches, and often as long as an fsync (`docs/decisions/0012-combining-lock.md`).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Instant;

use crate::fail_stop::contain;
use crate::mailbox::{BlockingBudget, Mailbox};
use crate::shared::Shared;

/// Processes the inputs of one inbox, on its own thread or on a sender's.
pub(crate) trait Worker: Send + 'static {
    /// The name of its own thread.
    const NAME: &'static str;

    /// Processes everything in the inbox, or leaves all of it to its own thread. Returns `false` once it has finished for good.
    fn work(&mut self, budget: BlockingBudget) -> bool;

    /// When it must run again even if no input arrives.
    fn wakes_at(&self) -> Option<Instant>;

    /// Cleans up after the last batch. That batch may have panicked, so this must not rely on the state of a core or a machine
    /// once the node has failed.
    fn end(self);
}

/// Lets one thread at a time run a worker.
pub(crate) struct CombiningLock<W> {
    /// `None` before the worker's thread has started, and after the last batch.
    worker: Mutex<Option<W>>,
    /// Weak, because `Shared` holds the core's inbox, whose combiner runs this lock.
    shared: Weak<Shared>,
}

impl<W: Worker> CombiningLock<W> {
    /// Creates a lock whose worker takes its input from `inbox`. Senders with at least the budget `needs` may run it.
    pub(crate) fn new<T>(
        inbox: &Mailbox<T>,
        needs: BlockingBudget,
        shared: &Arc<Shared>,
    ) -> Arc<CombiningLock<W>> {
        let lock = Arc::new(CombiningLock { worker: Mutex::new(None), shared: Arc::downgrade(shared) });
        // Weak, because the worker holds the inbox.
        let weak = Arc::downgrade(&lock);
        let combiner = move |budget| {
            let lock = weak.upgrade()?;
            // Do not wait for an owner that has just woken up. It may work for long, and checks its inbox afterwards.
            let slot = lock.worker.try_lock().ok()?;
            lock.run_batch(slot, budget)?
        };
        inbox.set_combiner(needs, Box::new(combiner));
        lock
    }

    /// Makes the calling thread the owner: it runs every batch of `worker` that no sender runs, until the worker has finished.
    pub(crate) fn run<T>(&self, worker: W, inbox: &Mailbox<T>) {
        let lock = || self.worker.lock().unwrap_or_else(PoisonError::into_inner);
        let mut deadline = worker.wakes_at();
        *lock() = Some(worker);
        loop {
            inbox.wait(deadline);
            let Some(next) = self.run_batch(lock(), BlockingBudget::Short) else { return };
            deadline = next;
        }
    }

    /// Runs one batch. Returns the deadline of the next one, or `None` if the worker has finished. A panic stops the replica, and
    /// never reaches the caller (`FailStop`).
    fn run_batch(
        &self,
        mut slot: MutexGuard<'_, Option<W>>,
        budget: BlockingBudget,
    ) -> Option<Option<Instant>> {
        let (worker, shared) = (slot.as_mut()?, self.shared.upgrade()?);
        let batch = || (!shared.is_halted() && worker.work(budget)).then(|| worker.wakes_at());
        if let Some(deadline) = contain(&shared, W::NAME, batch).flatten() {
            return Some(deadline);
        }
        let finished = slot.take()?;
        drop(slot);
        contain(&shared, W::NAME, || finished.end());
        None
    }
}
