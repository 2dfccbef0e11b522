//! The body types of the routes and of the server.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::{Frame, SizeHint};

use super::RequestBody;

/// The body of a request to a [`Route`](crate::routes::Route), or of its response. It may be a stream, with trailers.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// The body of every response that [`serve`](super::serve) sends. One that is complete needs no allocation.
#[derive(Debug, Default)]
pub enum ResponseBody {
    /// No body.
    #[default]
    Empty,
    /// Bytes of a known length.
    Full(Bytes),
    /// Bytes and then the trailers that the function makes, as in a unary gRPC response.
    WithTrailers(Bytes, fn() -> HeaderMap),
    /// Only the trailers.
    Trailers(fn() -> HeaderMap),
    /// Any other body.
    Boxed(Body),
}

/// A body that is complete.
pub fn full_body(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// The body of a client's request, as routes take it.
pub fn from_network(body: RequestBody) -> Body {
    body.map_err(io::Error::other).boxed_unsync()
}

/// A response in plain text.
pub fn text_response(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(full_body(text));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if let ResponseBody::Boxed(body) = &mut *self {
            // hyper resets a stream with any HTTP/2 code that it finds among an error's sources. A forwarded body may have one,
            // which was meant for another connection, so only the text is kept.
            return Pin::new(body).poll_frame(cx).map_err(|error| io::Error::other(error.to_string()));
        }
        Poll::Ready(match std::mem::take(&mut *self) {
            ResponseBody::Full(bytes) => Some(Ok(Frame::data(bytes))),
            ResponseBody::WithTrailers(bytes, trailers) => {
                *self = ResponseBody::Trailers(trailers);
                Some(Ok(Frame::data(bytes)))
            }
            ResponseBody::Trailers(trailers) => Some(Ok(Frame::trailers(trailers()))),
            ResponseBody::Empty | ResponseBody::Boxed(_) => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        match self {
            ResponseBody::Empty => true,
            ResponseBody::Boxed(body) => body.is_end_stream(),
            ResponseBody::Full(_) | ResponseBody::WithTrailers(..) | ResponseBody::Trailers(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            ResponseBody::Full(bytes) => SizeHint::with_exact(bytes.len() as u64),
            ResponseBody::Boxed(body) => body.size_hint(),
            ResponseBody::Empty | ResponseBody::WithTrailers(..) | ResponseBody::Trailers(_) => {
                SizeHint::default()
            }
        }
    }
}
