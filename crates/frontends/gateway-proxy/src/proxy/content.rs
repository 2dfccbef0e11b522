//! The body of a response: from memory, and then perhaps from a backend or another source.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

use crate::files::FileBody;
use crate::message::Spellings;
use crate::routing::RouteSlot;
use crate::upstream::BackendBody;

#[derive(Default)]
pub(super) struct Content {
    pub(super) buffered: Bytes,
    /// With the route's slot for this request.
    pub(super) backend: Option<Box<(BackendBody, RouteSlot)>>,
    /// In place of `backend`: a file, or a spool.
    pub(super) other: Option<Pin<Box<dyn Body<Data = Bytes, Error = io::Error> + Send>>>,
    /// How the backend wrote the names of its head, on a route with nginx's defaults.
    pub(super) spellings: Spellings,
}

impl From<FileBody> for Content {
    fn from(body: FileBody) -> Content {
        match body {
            FileBody::Memory(bytes) => bytes.into(),
            FileBody::Pieces(pieces) => Content { other: Some(Box::pin(pieces)), ..Content::default() },
        }
    }
}

impl From<Bytes> for Content {
    fn from(buffered: Bytes) -> Content {
        Content { buffered, ..Content::default() }
    }
}

impl Body for Content {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if !self.buffered.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.buffered)))));
        }
        match &mut *self {
            Content { backend: Some(backend), .. } => Pin::new(&mut backend.0).poll_frame(cx),
            Content { other: Some(other), .. } => other.as_mut().poll_frame(cx),
            _ => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.buffered.is_empty()
            && self.backend.as_ref().is_none_or(|backend| backend.0.is_end_stream())
            && self.other.as_ref().is_none_or(|other| other.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let rest = match self {
            Content { backend: Some(backend), .. } => backend.0.size_hint().exact(),
            Content { other: Some(other), .. } => other.size_hint().exact(),
            _ => Some(0),
        };
        rest.map_or_else(SizeHint::default, |rest| {
            SizeHint::with_exact(rest.saturating_add(self.buffered.len() as u64))
        })
    }
}
