//! A combining lock: holds a worker's state while its thread sleeps, so that a sender can run the batch itself.
//!
//! ```text
//!   send ──▶ [ inbox ] ──▶ owner asleep? ──yes──▶ the sender takes the lock and runs the batch
//!                                └──no──▶ the owner checks its inbox before it sleeps
//! ```
//!
//! Waking a thread takes longer than most batches, and often as long as an fsync (`docs/decisions/0012-combining-lock.md`).

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use crate::mailbox::{BlockingBudget, Mailbox};
use crate::shared::{PanicGuard, Shared};

/// What is to be done with what arrives in an inbox, on whichever thread.
pub(crate) trait Worker: Send + 'static {
    /// The name of its own thread.
    const NAME: &'static str;

    /// Works on everything that is in the inbox, or leaves all of it to its own thread. Returns `false` once nothing more will be done.
    fn work(&mut self, budget: BlockingBudget) -> bool;

    /// When there is something to do even if nothing comes.
    fn wakes_at(&self) -> Option<Instant>;

    /// What is left to do after the last batch.
    fn end(self);
}

/// Empty before its thread has begun, and after the last batch.
pub(crate) struct CombiningLock<W>(Mutex<Option<W>>);

impl<W: Worker> CombiningLock<W> {
    /// A lock whose worker takes its input from `inbox`. Senders with at least the budget `needs` may run it.
    pub(crate) fn new<T>(
        inbox: &Mailbox<T>,
        needs: BlockingBudget,
        shared: &Arc<Shared>,
    ) -> Arc<CombiningLock<W>> {
        let lock = Arc::new(CombiningLock(Mutex::new(None)));
        // The inbox may be held by what it would hold.
        let (slot, shared) = (Arc::downgrade(&lock), Arc::downgrade(shared));
        let combiner = move |budget| {
            let _guard = PanicGuard::new(W::NAME, shared.upgrade()?);
            // An owner that has just woken up may work for long, and looks into its inbox afterwards.
            CombiningLock::serve(slot.upgrade()?.0.try_lock().ok()?, budget)?
        };
        inbox.set_combiner(needs, Box::new(combiner));
        lock
    }

    /// Has `worker` work on its own thread, this one, whenever nobody else does.
    pub(crate) fn run<T>(&self, worker: W, inbox: &Mailbox<T>) {
        let mut deadline = worker.wakes_at();
        // A combiner that panics ends the node, and poisons the lock.
        let Ok(mut slot) = self.0.lock() else { return };
        *slot = Some(worker);
        drop(slot);
        loop {
            inbox.wait(deadline);
            let Ok(slot) = self.0.lock() else { return };
            let Some(next) = CombiningLock::serve(slot, BlockingBudget::Short) else { return };
            deadline = next;
        }
    }

    /// One batch. Returns when the next one is due even if nothing comes; `None` if there is no worker any more.
    fn serve(mut slot: MutexGuard<'_, Option<W>>, budget: BlockingBudget) -> Option<Option<Instant>> {
        let worker = slot.as_mut()?;
        if worker.work(budget) {
            return Some(worker.wakes_at());
        }
        let ended = slot.take();
        drop(slot);
        ended.into_iter().for_each(W::end);
        None
    }
}
