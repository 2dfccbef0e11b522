//! What a request's body can be.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::Frame;
use hyper::body::Incoming;
use tokio::sync::mpsc;
use tonic::Status;

/// A request's body.
pub(crate) enum Inbound {
    /// As a client sends it.
    Wire(Incoming),
    /// As the gateway has made it: gRPC messages with their prefixes.
    Made(Bytes),
    /// The same, one at a time.
    Coming(mpsc::Receiver<Bytes>),
}

/// What is left of a request whose body was taken.
impl Default for Inbound {
    fn default() -> Inbound {
        Inbound::Made(Bytes::new())
    }
}

impl http_body::Body for Inbound {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match &mut *self {
            Inbound::Wire(body) => {
                let frame = Pin::new(body).poll_frame(cx);
                frame.map_err(|error| Status::cancelled(error.to_string()))
            }
            Inbound::Coming(messages) => messages.poll_recv(cx).map(|bytes| Some(Ok(Frame::data(bytes?)))),
            Inbound::Made(bytes) if bytes.is_empty() => Poll::Ready(None),
            Inbound::Made(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Inbound::Wire(body) => body.is_end_stream(),
            Inbound::Made(bytes) => bytes.is_empty(),
            Inbound::Coming(_) => false,
        }
    }
}
