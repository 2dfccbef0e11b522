//! Lets one thread serve many groups with one write for each connection, and one wake-up for each pool.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// Something that has collected work, and passes it on when told.
pub trait Flush: Send + Sync {
    /// Passes on what has been collected, by whichever thread. It must not block.
    fn flush(self: Arc<Self>);
}

thread_local! {
    static IS_OPEN: Cell<bool> = const { Cell::new(false) };
    static DEFERRED: RefCell<Vec<Arc<dyn Flush>>> = const { RefCell::new(Vec::new()) };
}

/// Runs `work`, and then the flushes that it has asked for, each once. `work` must not block, because it holds them all up.
/// A round within a round is part of the outer one.
pub fn round<T>(work: impl FnOnce() -> T) -> T {
    if IS_OPEN.replace(true) {
        return work();
    }
    let _end = End; // also after a panic
    work()
}

/// Flushes when this thread's round ends, or at once outside a round.
pub fn flush_after_round<F: Flush + 'static>(target: &Arc<F>) {
    if !IS_OPEN.get() {
        return target.clone().flush();
    }
    DEFERRED.with_borrow_mut(|deferred| {
        if !deferred.iter().any(|known| std::ptr::addr_eq(Arc::as_ptr(known), Arc::as_ptr(target))) {
            deferred.push(target.clone());
        }
    });
}

/// Runs `work` with immediate flushes. What this thread's round has deferred so far still waits for its end.
pub fn outside_round(work: impl FnOnce()) {
    let was_open = IS_OPEN.replace(false);
    work(); // after a panic, the rest of the round merely defers nothing
    IS_OPEN.set(was_open);
}

struct End;

impl Drop for End {
    fn drop(&mut self) {
        IS_OPEN.set(false);
        crate::crowding::end_round();
        if DEFERRED.with_borrow(Vec::is_empty) {
            return;
        }
        let mut deferred = DEFERRED.take();
        deferred.drain(..).for_each(Flush::flush);
        DEFERRED.set(deferred); // reuses the allocation
    }
}
