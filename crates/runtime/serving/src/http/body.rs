//! The body type of the routes.

use std::io;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};

/// The body of a request to a [`Route`](crate::routes::Route), or of its response. It may be a stream, with trailers.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// A body that is complete.
pub fn full_body(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}
