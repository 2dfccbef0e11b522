//! Lets the tasks that are ready add their requests, before a request that could leave at once is passed on.
//!
//! ```text
//!   task, task, task ──▶ the inbox of group A, the open round of keyspace B ──▶ one task runs both cores ──▶ one write for each peer
//! ```
//!
//! It serves reads, and a write that finds no round in flight. A round that has waited is closed by whoever ends that wait. It is a task of
//! its own, so that no request depends on whether another client's future is polled again.
//!
//! That task costs a lone client a turn through the runtime, and may wake another of its threads. So a thread whose requests have found no
//! company dispatches them at once. It still gathers now and then, to learn whether other clients have come.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use types::sync::lock;

/// Something that holds requests.
pub(crate) trait Dispatch: Send + Sync {
    /// Passes them on, on this thread or by waking another.
    fn dispatch(&self);
}

/// What one task will dispatch; `None` once it has begun.
struct Gathering(Mutex<Option<Vec<Arc<dyn Dispatch>>>>);

/// Also dispatches if the runtime drops its task.
struct RunOnDrop(Arc<Gathering>);

/// After this many requests without company, requests are dispatched at once.
const LONE_REQUESTS_MIN: u64 = 16;

/// One in this many still gathers. It is prime, so that it does not keep meeting the last request of equal bursts.
const GATHER_EVERY: u64 = 13;

thread_local! {
    static LATEST: RefCell<Option<Arc<Gathering>>> = const { RefCell::new(None) };
    /// How many requests this thread has dispatched since one found company.
    static LONE_REQUESTS: Cell<u64> = const { Cell::new(0) };
}

/// Has `target` dispatched now or soon. It has just got its first request.
pub(crate) fn soon(target: Arc<dyn Dispatch>) {
    if join(Some(&target)) {
        return LONE_REQUESTS.set(0);
    }
    let lone_requests = LONE_REQUESTS.replace(LONE_REQUESTS.get() + 1);
    match tokio::runtime::Handle::try_current() {
        Ok(runtime) if lone_requests < LONE_REQUESTS_MIN || lone_requests.is_multiple_of(GATHER_EVERY) => {
            gather(&runtime, target);
        }
        _ => scheduler::round(|| target.dispatch()),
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
    let add = |gathering: &Arc<Gathering>| lock(&gathering.0).as_mut().map(|all| all.extend(target.cloned()));
    LATEST.with_borrow(|latest| latest.as_ref().and_then(add)).is_some()
}

fn gather(runtime: &tokio::runtime::Handle, target: Arc<dyn Dispatch>) {
    let gathering = Arc::new(Gathering(Mutex::new(Some(vec![target]))));
    LATEST.set(Some(gathering.clone()));
    let mut run = Some(RunOnDrop(gathering));
    // Goes through the run queue once. Tokio's `yield_now` waits until no other task is ready, which takes long under load.
    let mut has_yielded = false;
    runtime.spawn(std::future::poll_fn(move |cx| {
        if std::mem::replace(&mut has_yielded, true) {
            run.take();
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }));
}

impl Drop for RunOnDrop {
    fn drop(&mut self) {
        let targets = lock(&self.0.0).take();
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
