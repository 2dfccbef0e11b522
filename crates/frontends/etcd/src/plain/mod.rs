//! Plain HTTP on the client port: health, version, metrics (`etcd-api.md` §4.11).

mod debug;
mod health;
mod profile;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};

use crate::config::{ETCD_API_VERSION, ETCD_CLUSTER_VERSION};
use crate::front::Front;
use crate::grpc::{Body, Inbound, in_words};
use crate::metrics;
use health::Check;

const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";

/// What there is to get.
enum Page {
    Health,
    Checks(&'static [Check]),
    Version,
    Metrics,
    Variables,
    Profile,
}

/// Answers a request that is not gRPC.
pub(crate) async fn answer(front: &Front, request: &Request<Inbound>) -> Response<Body> {
    let path = request.uri().path();
    let Some(page) = find(path) else {
        return not_found(
            path,
            "gRPC is served here, JSON below /v3/, and /health, /livez, /readyz, /version, /metrics and /debug/vars",
        );
    };
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "use GET\n");
    }
    // Who may see /debug depends on the authentication state, which may be an old one.
    if let Some(waiting) = front.handle.waiting()
        && (path.starts_with("/debug/") || path.starts_with("/readyz"))
    {
        return response(StatusCode::SERVICE_UNAVAILABLE, TEXT, crate::catch_up::reason(waiting) + "\n");
    }
    if path.starts_with("/debug/")
        && let Some(refusal) = debug::refusal(front, request).await
    {
        return refusal;
    }
    match page {
        Page::Variables => debug::variables(front),
        Page::Profile if front.config.enable_pprof => debug::profile(front, request).await,
        Page::Profile => not_found(path, "profiles are taken where --enable-pprof is set"),
        Page::Health => health::health(front, request).await,
        Page::Checks(checks) => health::run(front, request, checks).await,
        Page::Version => response(StatusCode::OK, JSON, version()),
        Page::Metrics => response(StatusCode::OK, metrics::CONTENT_TYPE, metrics::page(front)),
    }
}

fn find(path: &str) -> Option<Page> {
    Some(match path {
        "/health" => Page::Health,
        "/version" => Page::Version,
        "/metrics" => Page::Metrics,
        "/debug/vars" => Page::Variables,
        "/debug/pprof/profile" => Page::Profile,
        _ => Page::Checks(health::checks(path)?),
    })
}

fn version() -> String {
    format!(r#"{{"etcdserver":"{ETCD_API_VERSION}","etcdcluster":"{ETCD_CLUSTER_VERSION}"}}"#)
}

fn not_found(path: &str, hint: &str) -> Response<Body> {
    response(StatusCode::NOT_FOUND, TEXT, format!("{path} is not here: {hint}\n"))
}

fn response(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Response<Body> {
    in_words(status, content_type, Body::Plain(body.into()))
}
