//! Turns clients away from a cluster that [waits for a decision](api_types::decision), and lets probes and the operator's commands in.

use std::time::Duration;

use api_types::decision::{OPERATOR_HEADER, REFUSAL};
use http::{HeaderValue, Request, Response, header};
use http_body_util::BodyExt;

use super::has_grpc_content;
use crate::http::{ApiError, Body, ResponseBody, query_values};

/// A client that is still sending its request sees a broken stream in place of the answer. A stream of requests never ends.
const READ_TIME_MAX: Duration = Duration::from_millis(200);
const GRPC_UNAVAILABLE: &str = "14";

/// Whether a request is answered during the wait.
pub(super) fn admits<B>(request: &Request<B>) -> bool {
    let is_probe = match request.uri().path().split('/').nth(1) {
        Some("livez" | "readyz" | "writable" | "metrics" | "version") => true,
        // That is etcd's liveness probe. Without the parameter, it tells balancers where to send clients.
        Some("health") => query_values(request, "serializable").next() == Some("true"),
        _ => false,
    };
    is_probe || request.headers().contains_key(OPERATOR_HEADER)
}

/// The answer to any other request. Stock clients try again after it.
pub(super) async fn refuse(request: Request<Body>) -> Response<ResponseBody> {
    let (is_grpc, mut body) = (has_grpc_content(request.headers()), request.into_body());
    let discard = async { while let Some(Ok(_)) = body.frame().await {} };
    tokio::time::timeout(READ_TIME_MAX, discard).await.ok();
    if !is_grpc {
        return ApiError::unavailable(REFUSAL).into_response().map(ResponseBody::Boxed);
    }
    let message = HeaderValue::try_from(format!("etcdserver: {REFUSAL}")).expect("the text is ASCII");
    let mut response = Response::new(ResponseBody::Empty);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", HeaderValue::from_static(GRPC_UNAVAILABLE));
    headers.insert("grpc-message", message);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_probes_and_operators_are_admitted() {
        for (path, expected) in [
            ("/livez?exclude=serializable_read", true),
            ("/readyz/keyspaces", true),
            ("/health?serializable=true", true),
            ("/health", false),
            ("/v1/kv/livez", false),
            ("/etcdserverpb.KV/Range", false),
        ] {
            assert_eq!(admits(&Request::get(path).body(()).unwrap()), expected, "{path}");
            assert!(admits(&Request::get(path).header(OPERATOR_HEADER, "true").body(()).unwrap()), "{path}");
        }
    }
}
