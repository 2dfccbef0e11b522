//! Runs the cores that client tasks have given requests, once the other ready tasks have added theirs.
//!
//! ```text
//!   task, task, task ──offer──▶ inboxes of groups A and B ──▶ one task runs both cores as one round ──▶ one write for each peer
//! ```
//!
//! It is a task of its own, so that no request depends on whether another client's future is polled again.

use std::cell::RefCell;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;

use types::sync::lock;

use crate::inputs::ClientPort;

/// The inboxes of one round; `None` once it has begun.
struct Round(Mutex<Option<Vec<Arc<dyn ClientPort>>>>);

/// Also runs the round if the runtime drops its task.
struct RunOnDrop(Arc<Round>);

thread_local! {
    static LATEST: RefCell<Option<Arc<Round>>> = const { RefCell::new(None) };
}

/// Has [`ClientPort::dispatch`] called soon.
pub(crate) fn dispatch_soon(port: &Arc<dyn ClientPort>) {
    let add = |round: &Arc<Round>| round.ports().as_mut().map(|ports| ports.push(port.clone()));
    if LATEST.with_borrow(|latest| latest.as_ref().and_then(add)).is_some() {
        return;
    }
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
