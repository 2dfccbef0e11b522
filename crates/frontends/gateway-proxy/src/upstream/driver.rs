//! Runs hyper's HTTP/1 connection in the task of the request that uses it.
//!
//! In a task of its own, each request would switch tasks three times. That task is still needed where the connection has work while
//! nobody waits for its response: an upload, a tunnel, noticing that an idle backend has closed, and the orderly close.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use serving::routes::Pending;
use tokio::runtime::Handle;
use types::sync::lock;

pub(super) struct Driver {
    /// `None` once it has ended, or has a task of its own.
    connection: Option<Pending<'static, hyper::Result<()>>>,
    relay: Arc<Relay>,
    /// Wakes `relay`. hyper keeps its wakers between requests, so it must not get that of a request's task.
    waker: Waker,
    /// That of the worker which opened the connection (OwnThread).
    runtime: Handle,
}

/// Passes a wake-up on only while a request waits.
struct Relay(Mutex<Waiter>);

enum Waiter {
    Nobody,
    /// Something has happened since the state was `Nobody`.
    Missed,
    Task(Waker),
}

impl Driver {
    pub(super) fn new(connection: Pending<'static, hyper::Result<()>>) -> Driver {
        let relay = Arc::new(Relay(Mutex::new(Waiter::Nobody)));
        Driver {
            connection: Some(connection),
            waker: relay.clone().into(),
            relay,
            runtime: Handle::current(),
        }
    }

    /// Gives the connection a task of its own, for good.
    pub(super) fn detach(&mut self) {
        if let Some(connection) = self.connection.take() {
            // Its errors reach the request that it carries.
            self.runtime.spawn(connection);
        }
    }

    /// Runs the connection until `delivery` is ready. With `is_expected`, that may be so already.
    pub(super) fn poll_for<T>(
        &mut self,
        cx: &mut Context<'_>,
        is_expected: bool,
        mut delivery: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let Some(connection) = &mut self.connection else { return delivery(cx) };
        let mut relayed = Context::from_waker(&self.waker);
        if is_expected && let Poll::Ready(delivered) = delivery(&mut relayed) {
            return Poll::Ready(delivered);
        }
        *lock(&self.relay.0) = Waiter::Nobody;
        // Its errors reach the request that it carries.
        if connection.as_mut().poll(&mut relayed).is_ready() {
            self.connection = None;
            return delivery(cx);
        }
        let polled = delivery(&mut relayed);
        if polled.is_pending() {
            match &mut *lock(&self.relay.0) {
                Waiter::Missed => cx.waker().wake_by_ref(),
                waiter => *waiter = Waiter::Task(cx.waker().clone()),
            }
        }
        polled
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.detach();
    }
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let waiter = std::mem::replace(&mut *lock(&self.0), Waiter::Missed);
        if let Waiter::Task(task) = waiter {
            task.wake();
        }
    }
}
