//! Reads a response as fast as its backend sends it, so that a slow client holds no backend. No byte is held back from the client.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use tokio::task::AbortHandle;
use types::sync::lock;

use super::content::Content;
use crate::routing::RouteSlot;
use crate::spool::{Spool, SpoolSpace};
use crate::upstream::BackendBody;

/// The buffers on the way to the client take this much anyway.
const UNBUFFERED_BYTES_MAX: u64 = 64 << 10;

struct Queue {
    spool: Spool,
    has_ended: bool,
    /// The trailers or the error that the body ended with.
    last: Option<io::Result<Frame<Bytes>>>,
    /// The side that waits: the client's for bytes, or the backend's for room.
    waiting: Option<Waker>,
}

struct Buffered {
    queue: Arc<Mutex<Queue>>,
    bytes_left: Option<u64>,
    pump: AbortHandle,
}

/// Whether enough is left at the backend for a slow client to hold it.
pub(super) fn is_long(content: &Content) -> bool {
    content.backend.as_deref().is_some_and(|(body, _)| {
        !body.is_end_stream() && body.size_hint().exact().is_none_or(|bytes| bytes > UNBUFFERED_BYTES_MAX)
    })
}

pub(super) fn buffer(content: &mut Content, space: &Arc<SpoolSpace>) {
    let Some(backend) = content.backend.take() else { return };
    let queue = Queue { spool: Spool::new(space.clone()), has_ended: false, last: None, waiting: None };
    let (queue, bytes_left) = (Arc::new(Mutex::new(queue)), backend.0.size_hint().exact());
    let pump = tokio::spawn(pump(backend, queue.clone())).abort_handle();
    content.other = Some(Box::pin(Buffered { queue, bytes_left, pump }));
}

async fn pump(mut backend: Box<(BackendBody, RouteSlot)>, queue: Arc<Mutex<Queue>>) {
    let has_room = |cx: &mut Context<'_>| {
        let mut queue = lock(&queue);
        if queue.spool.has_room() {
            return Poll::Ready(());
        }
        queue.waiting = Some(cx.waker().clone());
        Poll::Pending
    };
    loop {
        poll_fn(has_room).await;
        let frame = backend.0.frame().await;
        let mut queue = lock(&queue);
        match frame.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) => queue.spool.push(data),
            Some(Ok(Err(trailers))) => queue.last = Some(Ok(trailers)),
            Some(Err(error)) => queue.last = Some(Err(error)),
            None => {}
        }
        queue.has_ended = queue.last.is_some() || backend.0.is_end_stream();
        queue.wake();
        if queue.has_ended {
            return;
        }
    }
}

impl Queue {
    fn wake(&mut self) {
        if let Some(waiting) = self.waiting.take() {
            waiting.wake();
        }
    }
}

impl Body for Buffered {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Buffered { queue, bytes_left, .. } = self.get_mut();
        let mut queue = lock(queue);
        if let Some(data) = queue.spool.pop() {
            queue.wake();
            *bytes_left =
                bytes_left.map(|left| left.saturating_sub(data.as_ref().map_or(0, Bytes::len) as u64));
            return Poll::Ready(Some(data.map(Frame::data)));
        }
        if queue.has_ended {
            return Poll::Ready(queue.last.take());
        }
        queue.waiting = Some(cx.waker().clone());
        Poll::Pending
    }

    fn size_hint(&self) -> SizeHint {
        self.bytes_left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl Drop for Buffered {
    fn drop(&mut self) {
        self.pump.abort();
    }
}
