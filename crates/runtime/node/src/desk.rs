//! Where a thread's state lies while the thread sleeps, so that whoever brings work can do it.
//!
//! ```text
//!   bring ──▶ [ inbox ] ──▶ owner asleep? ──yes──▶ state from the desk, work, state back
//!                                └──no──▶ it looks into its inbox before it sleeps
//! ```
//!
//! To wake a thread takes longer than most of them then work, and often as long as a disk takes to sync
//! (`docs/decisions/0012-combining-lock.md`).

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use crate::mailbox::{Mailbox, Patience};
use crate::shared::{PanicGuard, Shared};

/// What is to be done with what arrives in an inbox, on whichever thread.
pub(crate) trait Worker: Send + 'static {
    /// The name of its own thread.
    const NAME: &'static str;

    /// Works on everything that is in the inbox, or leaves all of it to its own thread. Returns `false` once nothing more will be done.
    fn work(&mut self, patience: Patience) -> bool;

    /// When there is something to do even if nothing comes.
    fn wakes_at(&self) -> Option<Instant>;

    /// What is left to do after the last batch.
    fn end(self);
}

/// Empty before its thread has begun, and after the last batch.
pub(crate) struct Desk<W>(Mutex<Option<W>>);

impl<W: Worker> Desk<W> {
    /// A desk whose worker is served through `inbox`, also by others if they have as much patience as its work `needs`.
    pub(crate) fn new<T>(inbox: &Mailbox<T>, needs: Patience, shared: &Arc<Shared>) -> Arc<Desk<W>> {
        let desk = Arc::new(Desk(Mutex::new(None)));
        // The inbox may be held by what it would hold.
        let (seat, shared) = (Arc::downgrade(&desk), Arc::downgrade(shared));
        let stand_in = move |patience| {
            let _guard = PanicGuard::new(W::NAME, shared.upgrade()?);
            // An owner that has just woken up may work for long, and looks into its inbox afterwards.
            Desk::serve(seat.upgrade()?.0.try_lock().ok()?, patience)?
        };
        inbox.stand_in(needs, Box::new(stand_in));
        desk
    }

    /// Has `worker` work on its own thread, this one, whenever nobody else does.
    pub(crate) fn run<T>(&self, worker: W, inbox: &Mailbox<T>) {
        let mut deadline = worker.wakes_at();
        // A stand-in that panics ends the node, and leaves a desk that nobody can use.
        let Ok(mut seat) = self.0.lock() else { return };
        *seat = Some(worker);
        drop(seat);
        loop {
            inbox.wait(deadline);
            let Ok(seat) = self.0.lock() else { return };
            let Some(next) = Desk::serve(seat, Patience::Short) else { return };
            deadline = next;
        }
    }

    /// One batch. Returns when the next one is due even if nothing comes; `None` if there is no worker any more.
    fn serve(mut seat: MutexGuard<'_, Option<W>>, patience: Patience) -> Option<Option<Instant>> {
        let worker = seat.as_mut()?;
        if worker.work(patience) {
            return Some(worker.wakes_at());
        }
        let ended = seat.take();
        drop(seat);
        ended.into_iter().for_each(W::end);
        None
    }
}
