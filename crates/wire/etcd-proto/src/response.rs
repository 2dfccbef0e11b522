//! Typed views of encoded responses.

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt};
use prost::Message;
use tonic::{Response, Status};

use crate::decode;

type Pending<T> = BoxFuture<'static, Result<Response<T>, Status>>;

/// A call of a typed client. It is sent when it is first polled.
#[must_use = "a call does nothing until it is awaited"]
pub struct Call<T>(Kind<T>);

enum Kind<T> {
    Unary(Pending<Bytes>, fn(Bytes) -> Result<T, Status>),
    Streaming(Pending<tonic::Streaming<Bytes>>, fn(tonic::Streaming<Bytes>) -> T),
}

/// A stream of incoming messages.
#[derive(Debug)]
pub struct Streaming<T> {
    encoded: tonic::Streaming<Bytes>,
    message: PhantomData<fn() -> T>,
}

impl<T> Call<T> {
    pub(crate) fn unary(pending: Pending<Bytes>, decode: fn(Bytes) -> Result<T, Status>) -> Call<T> {
        Call(Kind::Unary(pending, decode))
    }
}

impl<T> Call<Streaming<T>> {
    pub(crate) fn streaming(pending: Pending<tonic::Streaming<Bytes>>) -> Call<Streaming<T>> {
        Call(Kind::Streaming(pending, Streaming::from))
    }
}

impl<T> Future for Call<T> {
    type Output = Result<Response<T>, Status>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Kind::Unary(pending, decode) => pending.as_mut().poll(cx).map(|response| {
                let (metadata, message, extensions) = response?.into_parts();
                Ok(Response::from_parts(metadata, decode(message)?, extensions))
            }),
            Kind::Streaming(pending, wrap) => {
                pending.as_mut().poll(cx).map_ok(|response| response.map(*wrap))
            }
        }
    }
}

impl<T: Message + Default> Streaming<T> {
    /// The next message; `None` once the stream has ended without an error. Cancelling this future loses no message.
    ///
    /// # Errors
    /// The peer's status, a broken connection, or a malformed message.
    pub async fn message(&mut self) -> Result<Option<T>, Status> {
        self.next().await.transpose()
    }
}

impl<T> From<tonic::Streaming<Bytes>> for Streaming<T> {
    fn from(encoded: tonic::Streaming<Bytes>) -> Streaming<T> {
        Streaming { encoded, message: PhantomData }
    }
}

impl<T: Message + Default> Stream for Streaming<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        poll_encoded(&mut self.encoded, cx).map(|next| next.map(|message| decode(message?)))
    }
}

/// Not generic, so that tonic's framing is compiled only here.
fn poll_encoded(
    encoded: &mut tonic::Streaming<Bytes>,
    cx: &mut Context<'_>,
) -> Poll<Option<Result<Bytes, Status>>> {
    encoded.poll_next_unpin(cx)
}
