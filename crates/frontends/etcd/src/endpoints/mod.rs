//! The plain HTTP endpoints: health, version, metrics and debugging (`etcd-api.md` §4.11).

mod debug;
mod health;
mod metrics;
mod response;

use http::{Method, Request, Response, StatusCode};
use serving::prometheus::CONTENT_TYPE;

use crate::config::{ETCD_API_VERSION, ETCD_CLUSTER_VERSION};
use crate::context::ServerContext;
use crate::grpc::{Body, RequestBody};
use health::Check;
pub(crate) use metrics::page as metrics_page;
use response::{JSON, TEXT, response};

/// What there is to get.
enum Endpoint {
    Health,
    Checks(&'static [Check]),
    Version,
    Metrics,
    Variables,
    Profile,
}

/// Answers a request that is not gRPC.
pub(crate) async fn answer(context: &ServerContext, request: &Request<RequestBody>) -> Response<Body> {
    let path = request.uri().path();
    let Some(page) = find(path) else {
        return not_found(
            path,
            "gRPC is served here, JSON below /v3/, and /health, /livez, /readyz, /version, /metrics and /debug/vars; \
             the dashboard is at /ui/ on the client port",
        );
    };
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "use GET\n");
    }
    // Who may see /debug depends on the authentication state, which may be an old one.
    if let Some(waiting) = context.handle.waiting()
        && (path.starts_with("/debug/") || path.starts_with("/readyz"))
    {
        return response(StatusCode::SERVICE_UNAVAILABLE, TEXT, crate::catch_up::reason(waiting) + "\n");
    }
    if path.starts_with("/debug/")
        && let Some(refusal) = debug::refusal(context, request).await
    {
        return refusal;
    }
    match page {
        Endpoint::Variables => debug::variables(context),
        Endpoint::Profile if context.config.enable_pprof => debug::profile(context, request).await,
        Endpoint::Profile => not_found(path, "profiles are taken where --enable-pprof is set"),
        Endpoint::Health => health::health(context, request).await,
        Endpoint::Checks(checks) => health::run(context, request, checks).await,
        Endpoint::Version => response(StatusCode::OK, JSON, version()),
        Endpoint::Metrics => response(StatusCode::OK, CONTENT_TYPE, metrics::page(context)),
    }
}

fn find(path: &str) -> Option<Endpoint> {
    Some(match path {
        "/health" => Endpoint::Health,
        "/version" => Endpoint::Version,
        "/metrics" => Endpoint::Metrics,
        "/debug/vars" => Endpoint::Variables,
        "/debug/pprof/profile" => Endpoint::Profile,
        _ => Endpoint::Checks(health::checks(path)?),
    })
}

fn version() -> String {
    format!(r#"{{"etcdserver":"{ETCD_API_VERSION}","etcdcluster":"{ETCD_CLUSTER_VERSION}"}}"#)
}

fn not_found(path: &str, hint: &str) -> Response<Body> {
    response(StatusCode::NOT_FOUND, TEXT, format!("{path} is not here: {hint}\n"))
}
