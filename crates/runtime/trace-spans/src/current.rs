//! The span in whose scope this thread runs. Without one, these functions do nothing.

use std::cell::RefCell;
use std::fmt::Display;
use std::time::Duration;

use crate::clock::{Tick, nanos};
use crate::context::Context;
use crate::state::State;
use crate::store_call::{StoreCall, WriteTiming};

thread_local! {
    /// A span's state is moved here while its future is polled, so that nothing has to be shared.
    static CURRENT: RefCell<Option<State>> = const { RefCell::new(None) };
}

/// Makes a span current until it is dropped. Meanwhile the span's own place holds the one that was current before.
pub(crate) struct Entered<'a>(&'a mut Option<State>);

impl<'a> Entered<'a> {
    pub(crate) fn new(state: &'a mut Option<State>) -> Entered<'a> {
        swap(state);
        Entered(state)
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        swap(self.0);
    }
}

fn swap(state: &mut Option<State>) {
    // It fails only while the thread ends.
    CURRENT.try_with(|current| std::mem::swap(&mut *current.borrow_mut(), state)).ok();
}

fn with<T>(act: impl FnOnce(&mut State) -> T) -> Option<T> {
    CURRENT.try_with(|current| current.borrow_mut().as_mut().map(act)).ok().flatten()
}

/// The current span's context, for a log line, an outgoing request or work in another task.
pub fn current() -> Option<Context> {
    with(|state| state.context().clone())
}

/// Adds an attribute to the current span.
pub fn annotate(key: &'static str, value: impl Display) {
    let value = value.to_string();
    with(|state| state.annotate(key, value));
}

/// As [`Span::quiet`](crate::Span::quiet), for the current span.
pub fn quiet() {
    with(|state| state.is_quiet = true);
}

/// Counts a wait for admission as queue time of the next store call.
pub fn note_queued(waited: Duration) {
    if !waited.is_zero() {
        with(|state| state.queued_ns = nanos(waited));
    }
}

/// A write to a consensus group begins.
pub fn begin_write(group: u64) -> PendingCall {
    begin(group, true)
}

/// A read barrier of a consensus group begins.
pub fn begin_read(group: u64) -> PendingCall {
    begin(group, false)
}

fn begin(group: u64, is_write: bool) -> PendingCall {
    PendingCall(with(|state| {
        let start = Tick(Tick::now().0.saturating_sub(std::mem::take(&mut state.queued_ns)));
        state.add_call(StoreCall { group, is_write, start, end: None, timing: None });
        start
    }))
}

/// A store call that has begun. Unless it is ended, it lasts as long as its span.
#[derive(Debug)]
#[must_use]
pub struct PendingCall(Option<Tick>);

impl PendingCall {
    /// Ends the call. A write without `timing` has failed.
    pub fn end(self, timing: Option<WriteTiming>) {
        let Some(start) = self.0 else { return };
        with(|state| {
            if let Some(call) = state.running_call(start) {
                (call.end, call.timing) = (Some(Tick::now()), timing);
            }
        });
    }
}
