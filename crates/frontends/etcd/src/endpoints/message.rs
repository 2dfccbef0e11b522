//! Query parameters and responses, as the endpoints use them.

use bytes::Bytes;
use http::{Request, Response, StatusCode};

use crate::grpc::{Body, RequestBody, http_response};

pub(super) const JSON: &str = "application/json";
pub(super) const TEXT: &str = "text/plain; charset=utf-8";

pub(super) fn response(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response<Body> {
    http_response(status, content_type, Body::Plain(body.into()))
}

/// The values of a parameter of the query; of one without a value the empty one.
pub(super) fn parameters<'r>(
    request: &'r Request<RequestBody>,
    name: &'r str,
) -> impl Iterator<Item = &'r str> {
    let query = request.uri().query().unwrap_or_default();
    query.split('&').filter_map(move |parameter| match parameter.split_once('=') {
        Some((found, value)) => (found == name).then_some(value),
        None => (parameter == name).then_some(""),
    })
}
