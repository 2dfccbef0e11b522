//! The responses of the endpoints.

use bytes::Bytes;
use http::{Response, StatusCode};

use crate::grpc::{Body, http_response};

pub(super) const JSON: &str = "application/json";
pub(super) const TEXT: &str = "text/plain; charset=utf-8";

pub(super) fn response(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> Response<Body> {
    http_response(status, content_type, Body::Plain(body.into()))
}
