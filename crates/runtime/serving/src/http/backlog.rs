//! Tells a connection whether its handlers keep up with the request bodies that it passes to `h2`.

use std::pin::Pin;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use types::sync::lock;

sim_hooks::knob! {
    /// So many small frames may arrive before all handlers have caught up once. More are a backlog.
    const FRAMES_MAX: usize = 256, simulated: 2..=16;
}

/// Shared by a connection and its request bodies.
#[derive(Clone, Debug, Default)]
pub(super) struct Backlog(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    /// The bodies whose handlers are not waiting for a frame.
    behind: AtomicUsize,
    /// The small frames since none was.
    frames: AtomicUsize,
    connection: Mutex<Option<Waker>>,
}

/// The body of a client's request.
#[derive(Debug)]
pub struct RequestBody {
    incoming: Incoming,
    backlog: Backlog,
    is_behind: bool,
}

impl Backlog {
    pub(super) fn track(&self, incoming: Incoming) -> RequestBody {
        let mut body = RequestBody { incoming, backlog: self.clone(), is_behind: false };
        body.set_behind(!body.is_end_stream());
        body
    }

    /// So many more small frames were passed on.
    pub(super) fn add(&self, frames: usize) {
        if frames > 0 {
            self.0.frames.fetch_add(frames, SeqCst);
        }
    }

    pub(super) fn exists(&self) -> bool {
        self.0.frames.load(SeqCst) > FRAMES_MAX.get()
    }

    /// Ready once there is none.
    pub(super) fn poll_cleared(&self, cx: &Context<'_>) -> Poll<()> {
        *self.connection() = Some(cx.waker().clone());
        if self.exists() { Poll::Pending } else { Poll::Ready(()) }
    }

    fn catch_up(&self) {
        if self.0.behind.fetch_sub(1, SeqCst) == 1 && self.0.frames.swap(0, SeqCst) > FRAMES_MAX.get() {
            let waker = self.connection().take();
            waker.into_iter().for_each(Waker::wake);
        }
    }

    fn connection(&self) -> MutexGuard<'_, Option<Waker>> {
        lock(&self.0.connection)
    }
}

impl RequestBody {
    fn set_behind(&mut self, is_behind: bool) {
        match (std::mem::replace(&mut self.is_behind, is_behind), is_behind) {
            (false, true) => drop(self.backlog.0.behind.fetch_add(1, SeqCst)),
            (true, false) => self.backlog.catch_up(),
            _ => {}
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = Pin::new(&mut self.incoming).poll_frame(cx);
        let may_have_more = matches!(frame, Poll::Ready(Some(Ok(_)))) && !self.incoming.is_end_stream();
        self.set_behind(may_have_more);
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        self.set_behind(false);
    }
}
