//! Request bodies.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::Frame;
use tokio::sync::mpsc;
use tonic::Status;

/// A request's body.
pub(crate) enum RequestBody {
    /// As a client sends it.
    Network(serving::http::RequestBody),
    /// As the gateway has made it: gRPC messages with their prefixes.
    Buffered(Bytes),
    /// The same, one at a time.
    Channel(mpsc::Receiver<Bytes>),
}

/// What is left of a request whose body was taken.
impl Default for RequestBody {
    fn default() -> RequestBody {
        RequestBody::Buffered(Bytes::new())
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match &mut *self {
            RequestBody::Network(body) => {
                let frame = Pin::new(body).poll_frame(cx);
                frame.map_err(|error| Status::cancelled(error.to_string()))
            }
            RequestBody::Channel(messages) => {
                messages.poll_recv(cx).map(|bytes| Some(Ok(Frame::data(bytes?))))
            }
            RequestBody::Buffered(bytes) if bytes.is_empty() => Poll::Ready(None),
            RequestBody::Buffered(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            RequestBody::Network(body) => body.is_end_stream(),
            RequestBody::Buffered(bytes) => bytes.is_empty(),
            RequestBody::Channel(_) => false,
        }
    }
}
