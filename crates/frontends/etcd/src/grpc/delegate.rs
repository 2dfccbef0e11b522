//! Passes a request to another API on the same port.

use std::pin::pin;

use http::{Method, Request, Response};
use http_body_util::BodyExt;
use service_kit::RouteTable;
use spans::Span;
use tonic::Status;

use super::body::Body;
use super::request_body::RequestBody;

/// Lets another API answer, in a span that lasts until the head of the response.
pub(crate) async fn delegate(routes: &RouteTable, request: Request<RequestBody>) -> Response<Body> {
    let request = request.map(|body| body.map_err(std::io::Error::other).boxed_unsync());
    let mut span = begin_span(&request);
    let response = span.scope(pin!(async { routes.answer(request).await })).await;
    span.annotate("http.response.status_code", response.status().as_u16());
    if response.status().is_server_error() {
        span.fail(response.status());
    }
    response.map(from_routes)
}

/// The body of a response from a route table.
pub(crate) fn from_routes(body: serving::http::Body) -> Body {
    Body::Other(Box::pin(body.map_err(|error| Status::internal(error.to_string()))))
}

fn begin_span<B>(request: &Request<B>) -> Span {
    let (method, path) = (request.method(), request.uri().path());
    let mut span = Span::of_request("api", "request", request.headers());
    span.rename(format_args!("{method} {}", api_of(path)));
    span.annotate("url.path", path);
    // A read may be a long poll.
    if method == Method::GET {
        span.quiet();
    }
    span
}

/// The first three segments of a path. Names of locks, services and transactions come after them.
fn api_of(path: &str) -> &str {
    path.match_indices('/').nth(3).map_or(path, |(end, _)| &path[..end])
}
