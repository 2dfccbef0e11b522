//! Lets the tasks that are ready add their requests, before a request that could leave at once is passed on.
//!
//! ```text
//!   task, task, task ──▶ the inbox of group A, the open round of keyspace B ──▶ one task runs both cores ──▶ one write for each peer
//! ```
//!
//! It serves reads, and a write that finds no round in flight. A round that has waited is closed by whoever ends that wait. Each thread has
//! one lasting task for this, so that no request depends on whether another client's future is polled again.
//!
//! That task costs a lone client a turn through the runtime, and may wake another of its threads. So a thread whose requests have found no
//! company dispatches them at once. It still gathers now and then, to learn whether other clients have come.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use tokio::runtime;
use tokio::sync::mpsc;
use types::sync::lock;

/// Something that holds requests.
pub(crate) trait Dispatch: Send + Sync {
    /// Passes them on, on this thread or by waking another.
    fn dispatch(&self);
}

/// What a thread's task will dispatch next; `None` once the runtime has dropped the task.
type Gathered = Mutex<Option<Vec<Arc<dyn Dispatch>>>>;

/// A thread's end of its task. The task ends when this is dropped.
struct Gatherer {
    runtime: runtime::Id,
    gathered: Arc<Gathered>,
    wake: mpsc::Sender<()>,
}

/// The task's end. It also dispatches if the runtime drops the task.
struct DispatchOnDrop(Arc<Gathered>);

/// After this many requests without company, requests are dispatched at once.
const LONE_REQUESTS_MIN: u64 = 16;

/// One in this many still gathers. It is prime, so that it does not keep meeting the last request of equal bursts.
const GATHER_EVERY: u64 = 13;

thread_local! {
    static GATHERER: RefCell<Option<Gatherer>> = const { RefCell::new(None) };
    /// How many requests this thread has dispatched since one found company.
    static LONE_REQUESTS: Cell<u64> = const { Cell::new(0) };
}

/// Has `target` dispatched now or soon. It has just got its first request.
pub(crate) fn soon(target: Arc<dyn Dispatch>) {
    if join(Some(&target)) {
        return LONE_REQUESTS.set(0);
    }
    let lone_requests = LONE_REQUESTS.replace(LONE_REQUESTS.get() + 1);
    let should_gather = lone_requests < LONE_REQUESTS_MIN || lone_requests.is_multiple_of(GATHER_EVERY);
    if !(should_gather && begin_gathering(&target)) {
        scheduler::round(|| target.dispatch());
    }
}

/// A request has joined others that are about to be dispatched.
pub(crate) fn note_company() {
    if LONE_REQUESTS.get() > 0 && join(None) {
        LONE_REQUESTS.set(0);
    }
}

/// Adds `target` to what this thread gathers. Returns `false` if it gathers nothing.
fn join(target: Option<&Arc<dyn Dispatch>>) -> bool {
    GATHERER.with_borrow(|gatherer| {
        let Some(gatherer) = gatherer else { return false };
        match &mut *lock(&gatherer.gathered) {
            Some(gathered) if !gathered.is_empty() => gathered.extend(target.cloned()),
            _ => return false,
        }
        true
    })
}

/// Hands `target` to this thread's task. Returns `false` if no runtime would run that.
fn begin_gathering(target: &Arc<dyn Dispatch>) -> bool {
    let Ok(runtime) = runtime::Handle::try_current() else { return false };
    GATHERER.with_borrow_mut(|gatherer| {
        gatherer.take_if(|gatherer| gatherer.runtime != runtime.id() || gatherer.wake.is_closed());
        let gatherer = gatherer.get_or_insert_with(|| Gatherer::start(&runtime));
        match &mut *lock(&gatherer.gathered) {
            Some(gathered) => gathered.push(target.clone()),
            None => return false,
        }
        gatherer.wake.try_send(()).ok(); // if the channel is full, the task is woken already
        true
    })
}

impl Gatherer {
    fn start(runtime: &runtime::Handle) -> Gatherer {
        let gathered = Arc::new(Mutex::new(Some(Vec::new())));
        let (wake, mut woken) = mpsc::channel(1);
        let own = DispatchOnDrop(gathered.clone());
        runtime.spawn(async move {
            let mut targets = Vec::new();
            while woken.recv().await.is_some() {
                go_through_run_queue().await;
                if let Some(gathered) = &mut *lock(&own.0) {
                    std::mem::swap(gathered, &mut targets);
                }
                scheduler::round(|| targets.drain(..).for_each(|target| target.dispatch()));
            }
        });
        Gatherer { runtime: runtime.id(), gathered, wake }
    }
}

/// Tokio's `yield_now` waits until no other task is ready, which takes long under load.
fn go_through_run_queue() -> impl Future<Output = ()> {
    let mut has_yielded = false;
    std::future::poll_fn(move |cx| {
        if has_yielded {
            return Poll::Ready(());
        }
        has_yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

impl Drop for DispatchOnDrop {
    fn drop(&mut self) {
        let targets = lock(&self.0).take();
        scheduler::round(|| targets.iter().flatten().for_each(|target| target.dispatch()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the requests that wait for their dispatch.
    #[derive(Default)]
    struct Inbox(Mutex<u64>);

    impl Dispatch for Inbox {
        fn dispatch(&self) {
            *lock(&self.0) = 0;
        }
    }

    #[sim_test::test]
    async fn lone_requests_are_dispatched_at_once_until_a_gathering_finds_others() {
        assert_eq!(waiting_in_bursts(LONE_REQUESTS_MIN, 1).await, LONE_REQUESTS_MIN);
        assert_eq!(waiting_in_bursts(3 * GATHER_EVERY, 1).await, 3);
        waiting_in_bursts(GATHER_EVERY, 2).await;
        assert_eq!(waiting_in_bursts(50, 2).await, 100);
    }

    #[sim_test::test]
    async fn all_gatherings_of_a_thread_share_one_task() {
        let spawned = || runtime::Handle::current().metrics().num_alive_tasks();
        waiting_in_bursts(1, 2).await;
        let before = spawned();
        let inbox = Arc::new(Inbox(Mutex::new(1)));
        soon(inbox.clone());
        assert_eq!((*lock(&inbox.0), spawned()), (1, before));
    }

    #[sim_test::test]
    fn a_runtime_that_ends_dispatches_what_was_gathered_and_the_next_one_gathers_again() {
        for _ in 0..2 {
            let inbox = Arc::new(Inbox(Mutex::new(1)));
            let runtime = runtime::Builder::new_current_thread().build().unwrap();
            runtime.block_on(async { soon(inbox.clone()) });
            assert_eq!(*lock(&inbox.0), 1);
            drop(runtime);
            assert_eq!(*lock(&inbox.0), 0);
        }
    }

    /// Offers `count` bursts of `size` requests. Returns how many requests have waited for others.
    async fn waiting_in_bursts(count: u64, size: u64) -> u64 {
        let inbox = Arc::new(Inbox::default());
        let waiting = || *lock(&inbox.0);
        let mut waited = 0;
        for _ in 0..count {
            for _ in 0..size {
                *lock(&inbox.0) += 1;
                if waiting() == 1 { soon(inbox.clone()) } else { note_company() }
            }
            waited += waiting();
            while waiting() > 0 {
                tokio::task::yield_now().await;
            }
        }
        waited
    }
}
