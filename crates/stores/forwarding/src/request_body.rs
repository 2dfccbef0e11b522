//! A forwarded request's body, which ends when its response is dropped.
//!
//! hyper sends a request's body on a task of its own. A client such as a watcher never ends its body, so that task would keep the
//! client's stream, the host's stream and the tunnel open after the response has gone.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Fuse;
use http::Request;
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use serving::http::Body;
use tokio::sync::oneshot;

/// Aborts the request's body when it is dropped.
pub(crate) type AbortGuard = oneshot::Sender<()>;

struct Abortable {
    body: Body,
    aborted: Fuse<oneshot::Receiver<()>>,
}

/// The same request, with a body that fails once the guard is dropped.
pub(crate) fn abortable(request: Request<Body>) -> (Request<Body>, AbortGuard) {
    let (guard, aborted) = oneshot::channel();
    (request.map(|body| Abortable { body, aborted: aborted.fuse() }.boxed_unsync()), guard)
}

impl hyper::body::Body for Abortable {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.aborted.poll_unpin(context) {
            Poll::Ready(_) => Poll::Ready(Some(Err(io::Error::other("the response has ended")))),
            Poll::Pending => Pin::new(&mut self.body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
