//! The thread that frees large values, so that no shard stops for that.

use std::sync::LazyLock;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use disk::OnDemandThread;
use redis_machine::Garbage;
use sim_hooks::planted;

sim_hooks::process_local! {
    static THREAD: LazyLock<OnDemandThread<Garbage>> = LazyLock::new(|| OnDemandThread::new("redis-free", |garbage, _| free(garbage)));
    static PENDING: AtomicUsize = AtomicUsize::new(0);
    static FREED: AtomicUsize = AtomicUsize::new(0);
}

/// The values that this process frees in the background, of all its Redis keyspaces.
#[derive(Clone, Copy, Debug)]
pub struct FreeingCounts {
    /// How many wait.
    pub pending: usize,
    /// How many it has freed since it started.
    pub freed: usize,
}

/// The counts as they are now.
pub fn freeing_counts() -> FreeingCounts {
    FreeingCounts { pending: PENDING.load(SeqCst), freed: FREED.load(SeqCst) }
}

pub(crate) fn free_in_background(garbage: Garbage) {
    planted!(ShardFreesLargeValues => return);
    if !garbage.is_empty() {
        PENDING.fetch_add(garbage.len(), SeqCst);
        THREAD.post(garbage);
    }
}

fn free(garbage: Garbage) {
    let count = garbage.len();
    drop(garbage);
    FREED.fetch_add(count, SeqCst);
    PENDING.fetch_sub(count, SeqCst);
}
