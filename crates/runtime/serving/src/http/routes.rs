//! The table of HTTP APIs that share the client port.

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};

use crate::prometheus::Text;

/// The body of a request to [`Routes`], or of their response. It may be a stream, with trailers.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// A response that is being made.
pub type Answer = Pin<Box<dyn Future<Output = Response<Body>> + Send>>;

/// A body that is complete.
pub fn full_body(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// One HTTP or gRPC API.
pub trait Routes: Send + Sync + 'static {
    /// Whether this API answers requests for `path`.
    fn owns(&self, path: &str) -> bool;

    /// Answers a request. It has the client's [`Peer`](crate::Peer) as an extension. The future is dropped if the client leaves.
    fn answer(self: Arc<Self>, request: Request<Body>) -> Answer;

    /// Adds this API's series to `/metrics`.
    fn write_metrics(&self, _text: &mut Text) {}
}
