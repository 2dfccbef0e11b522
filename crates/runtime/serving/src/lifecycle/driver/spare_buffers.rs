//! Decides when a connection gives back the buffers that a large request or reply has grown.
//!
//! A connection that did so at once would grow them again for each large value. So it may keep them for a moment, while the member has
//! memory to spare. A connection with small buffers never asks, and has no timer.

use std::pin::Pin;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use budget::memory::buffer_bytes_max;
use tokio::time::{Sleep, sleep};

const KEPT_FOR: Duration = Duration::from_secs(1);

sim_hooks::process_local! {
    /// How many [`Reprieve`]s exist.
    static REPRIEVES: AtomicUsize = AtomicUsize::new(0);
}

/// The timer of one connection's large buffers.
#[derive(Debug, Default)]
pub(super) struct SpareBuffers(Option<Reprieve>);

/// The time for which one connection keeps its large buffers.
#[derive(Debug)]
struct Reprieve(Pin<Box<Sleep>>);

impl SpareBuffers {
    /// The capacity that a connection may keep for ever.
    pub(super) const IDLE_BYTES_MAX: usize = 32 << 10;

    /// The capacity that it may keep for a moment.
    pub(super) const KEPT_BYTES_MAX: usize = 512 << 10;

    /// Ready when buffers with a capacity of `bytes`, which exceeds [`IDLE_BYTES_MAX`](Self::IDLE_BYTES_MAX), must shrink.
    pub(super) fn poll_due(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<()> {
        self.poll_due_within(cx, bytes, buffer_bytes_max())
    }

    /// All connections together keep at most `budget_bytes`, so spare buffers leave room for the requests of others.
    fn poll_due_within(&mut self, cx: &mut Context<'_>, bytes: usize, budget_bytes: usize) -> Poll<()> {
        if bytes <= Self::KEPT_BYTES_MAX && REPRIEVES.load(Relaxed) < budget_bytes / Self::KEPT_BYTES_MAX {
            ready!(self.0.get_or_insert_with(Reprieve::begin).0.as_mut().poll(cx));
        }
        self.0 = None;
        Poll::Ready(())
    }
}

impl Reprieve {
    fn begin() -> Reprieve {
        REPRIEVES.fetch_add(1, Relaxed);
        Reprieve(Box::pin(sleep(KEPT_FOR)))
    }
}

impl Drop for Reprieve {
    fn drop(&mut self) {
        REPRIEVES.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Waker;

    use super::*;

    #[sim_test::test]
    async fn buffers_are_kept_for_a_moment_and_within_the_budget() {
        const BYTES: usize = SpareBuffers::KEPT_BYTES_MAX;
        let is_kept = |spare: &mut SpareBuffers, bytes| {
            spare.poll_due_within(&mut Context::from_waker(Waker::noop()), bytes, 2 * BYTES).is_pending()
        };
        let mut connections: [SpareBuffers; 3] = Default::default();
        assert!(!is_kept(&mut connections[0], BYTES + 1));
        assert_eq!(connections.each_mut().map(|spare| is_kept(spare, BYTES)), [true, true, false]);

        poll_fn(|cx| connections[0].poll_due_within(cx, BYTES, usize::MAX)).await;
        assert!(is_kept(&mut connections[2], BYTES));
    }
}
