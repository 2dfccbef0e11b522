//! Runs the [`Scheduler`] for the tasks that wait to make a call.

use std::collections::BTreeMap;
use std::sync::Mutex;

use saga_core::{Answer, Call, Limits, Scheduler, Ticket};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use types::Time;
use types::sync::lock;

pub(crate) struct CallQueue {
    origin: Instant,
    state: Mutex<State>,
    call_waits: Notify,
}

struct State {
    scheduler: Scheduler,
    /// Wakes the task of each waiting call.
    wakers: BTreeMap<Ticket, oneshot::Sender<()>>,
}

/// A call's place in the queue, and then among the running calls. Dropping it gives that up.
pub(crate) struct Place<'q> {
    queue: &'q CallQueue,
    ticket: Ticket,
    turn: oneshot::Receiver<()>,
    answer: Option<Answer>,
}

impl CallQueue {
    pub(crate) fn new(limits: Limits) -> CallQueue {
        let state = State { scheduler: Scheduler::new(limits), wakers: BTreeMap::new() };
        CallQueue { origin: Instant::now(), state: Mutex::new(state), call_waits: Notify::new() }
    }

    pub(crate) fn enter(&self, call: Call) -> Place<'_> {
        let (waker, turn) = oneshot::channel();
        let mut state = lock(&self.state);
        let now = self.now();
        let ticket = state.scheduler.enqueue(now, call);
        state.wakers.insert(ticket, waker);
        state.give_turns(now);
        if state.scheduler.has_backlog() {
            self.call_waits.notify_one();
        }
        Place { queue: self, ticket, turn, answer: None }
    }

    /// Looks at the scheduler, with the present time on its clock.
    pub(crate) fn read<T>(&self, view: impl FnOnce(&Scheduler, Time) -> T) -> T {
        view(&lock(&self.state).scheduler, self.now())
    }

    pub(crate) fn has_backlog(&self) -> bool {
        lock(&self.state).scheduler.has_backlog()
    }

    /// For one task at a time.
    pub(crate) async fn wait_for_backlog(&self) {
        while !self.has_backlog() {
            self.call_waits.notified().await;
        }
    }

    fn now(&self) -> Time {
        Time::default() + self.origin.elapsed()
    }
}

impl State {
    fn give_turns(&mut self, now: Time) {
        while let Some(ticket) = self.scheduler.poll(now) {
            let waker = self.wakers.remove(&ticket).expect("a waiting call has a waker");
            waker.send(()).expect("a place leaves the queue before its receiver is dropped");
        }
    }
}

impl Place<'_> {
    /// Waits until the call may be made. It can be cancelled and awaited again, but not after it has returned.
    pub(crate) async fn turn(&mut self) {
        (&mut self.turn).await.expect("a waker is kept until its place is dropped");
    }

    /// The call was made.
    pub(crate) fn finish(mut self, answer: &Answer) {
        self.answer = Some(answer.clone());
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.queue.state);
        let now = self.queue.now();
        state.wakers.remove(&self.ticket);
        state.scheduler.finish(now, self.ticket, self.answer.as_ref());
        state.give_turns(now);
    }
}
