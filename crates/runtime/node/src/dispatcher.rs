//! Runs the cores that client tasks have given requests, once the other ready tasks have added theirs.
//!
//! ```text
//!   task, task, task ──offer──▶ inboxes of groups A and B ──▶ one task runs both cores as one round ──▶ one write for each peer
//! ```
//!
//! It is a task of its own, so that no request depends on whether another client's future is polled again.
//!
//! That task costs a lone client a turn through the runtime, and may wake another of its threads. So a thread whose rounds have had only
//! one request each runs the core at once. It still opens a round now and then, to learn whether other clients have come.

use std::cell::{Cell, RefCell};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;

use types::sync::lock;

use crate::inputs::{ClientInput, ClientPort};
use crate::mailbox::Rejected;

/// The inboxes of one round; `None` once it has begun.
struct Round(Mutex<Option<Vec<Arc<dyn ClientPort>>>>);

/// Also runs the round if the runtime drops its task.
struct RunOnDrop(Arc<Round>);

/// After this many rounds of one request, requests are dispatched at once.
const LONE_ROUNDS_MIN: u64 = 16;

/// One in this many still opens a round. It is prime, so that it does not keep meeting the last request of equal bursts.
const ROUND_EVERY: u64 = 13;

thread_local! {
    static LATEST: RefCell<Option<Arc<Round>>> = const { RefCell::new(None) };
    /// How many requests this thread has dispatched since one joined an open round.
    static LONE_REQUESTS: Cell<u64> = const { Cell::new(0) };
}

/// Queues a request for the core, and has [`ClientPort::dispatch`] called now or soon.
///
/// # Errors
/// If there is no room or the node is stopping.
pub(crate) fn offer(port: &Arc<dyn ClientPort>, input: ClientInput) -> Result<(), Rejected> {
    let needs_dispatch = port.offer(input)?;
    let lone_requests = LONE_REQUESTS.get();
    if !needs_dispatch && lone_requests == 0 {
        return Ok(());
    }
    if join_round(needs_dispatch.then_some(port)) {
        LONE_REQUESTS.set(0);
    } else if needs_dispatch {
        LONE_REQUESTS.set(lone_requests + 1);
        if lone_requests < LONE_ROUNDS_MIN || lone_requests.is_multiple_of(ROUND_EVERY) {
            open_round(port);
        } else {
            scheduler::round(|| port.dispatch());
        }
    }
    Ok(())
}

/// Adds `port` to this thread's open round. Returns `false` if there is no such round.
fn join_round(port: Option<&Arc<dyn ClientPort>>) -> bool {
    let add = |round: &Arc<Round>| round.ports().as_mut().map(|ports| ports.extend(port.cloned()));
    LATEST.with_borrow(|latest| latest.as_ref().and_then(add)).is_some()
}

fn open_round(port: &Arc<dyn ClientPort>) {
    let Ok(runtime) = tokio::runtime::Handle::try_current() else { return port.dispatch() };
    let round = Arc::new(Round(Mutex::new(Some(vec![port.clone()]))));
    LATEST.set(Some(round.clone()));
    let mut run = Some(RunOnDrop(round));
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

impl Round {
    fn ports(&self) -> MutexGuard<'_, Option<Vec<Arc<dyn ClientPort>>>> {
        lock(&self.0)
    }
}

impl Drop for RunOnDrop {
    fn drop(&mut self) {
        let ports = self.0.ports().take();
        scheduler::round(|| ports.iter().flatten().for_each(|port| port.dispatch()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the requests that wait for their dispatch.
    #[derive(Default)]
    struct Inbox(Mutex<u64>);

    impl ClientPort for Inbox {
        fn offer(&self, _: ClientInput) -> Result<bool, Rejected> {
            let mut waiting = lock(&self.0);
            *waiting += 1;
            Ok(*waiting == 1)
        }

        fn dispatch(&self) {
            *lock(&self.0) = 0;
        }
    }

    #[sim_test::test]
    async fn lone_requests_are_dispatched_at_once_until_a_round_finds_others() {
        assert_eq!(waiting_in_bursts(LONE_ROUNDS_MIN, 1).await, LONE_ROUNDS_MIN);
        assert_eq!(waiting_in_bursts(3 * ROUND_EVERY, 1).await, 3);
        waiting_in_bursts(ROUND_EVERY, 2).await;
        assert_eq!(waiting_in_bursts(50, 2).await, 100);
    }

    /// Offers `count` bursts of `size` requests. Returns how many requests have waited for a round.
    async fn waiting_in_bursts(count: u64, size: u64) -> u64 {
        let inbox = Arc::new(Inbox::default());
        let port: Arc<dyn ClientPort> = inbox.clone();
        let waiting = || *lock(&inbox.0);
        let mut waited = 0;
        for _ in 0..count {
            (0..size).for_each(|_| offer(&port, ClientInput::ExpireAll).unwrap());
            waited += waiting();
            while waiting() > 0 {
                tokio::task::yield_now().await;
            }
        }
        waited
    }
}
