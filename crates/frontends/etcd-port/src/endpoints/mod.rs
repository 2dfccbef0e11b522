//! The plain HTTP endpoints: health, version, metrics and debugging (`etcd-api.md` §4.11).
//!
//! They have a route table of their own, because every port of this front-end serves them, each for its keyspace.

mod debug;
mod health;
mod metrics;
mod response;

use std::sync::{Arc, LazyLock};

use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use serving::http::{ApiError, Body, full_body};
use serving::prometheus::CONTENT_TYPE;
use serving::routes::{Access, Handler, Login, Methods, Pending, Route, RouteTable, handler};

use crate::config::{ETCD_API_VERSION, ETCD_CLUSTER_VERSION};
use crate::context::ServerContext;
use crate::grpc;
use health::Check;
pub(crate) use metrics::page as metrics_page;
use response::{JSON, TEXT, response};

/// What a handler gets instead of a caller: the keyspace that the request is for.
type Context = Arc<ServerContext>;

static TABLE: LazyLock<RouteTable<Context>> =
    LazyLock::new(|| RouteTable::new(routes(), Arc::new(EtcdLogin)).expect("the endpoints do not clash"));

/// What there is to get.
#[derive(Clone, Copy)]
enum Endpoint {
    Health,
    Liveness(&'static [Check]),
    Readiness(&'static [Check]),
    Version,
    Metrics,
    Variables,
    Profile,
}

/// The method, path and access rule of each endpoint that is served beside the client port's routes.
pub fn endpoint_routes() -> impl Iterator<Item = (&'static Methods, &'static str, Access)> {
    TABLE.routes().map(|route| (&route.method, &*route.path, route.access))
}

/// Answers a request that is not gRPC. No endpoint reads a body.
pub(crate) async fn answer(context: Context, request: Request<grpc::RequestBody>) -> Response<grpc::Body> {
    let mut request = request.map(|_| full_body(""));
    request.extensions_mut().insert(context);
    TABLE.answer(request).await.map(grpc::from_routes)
}

fn routes() -> Vec<Route<Context>> {
    let fixed = [
        ("/health", Access::Public, Endpoint::Health),
        ("/writable", Access::Public, Endpoint::Readiness(health::WRITABLE)),
        ("/version", Access::Public, Endpoint::Version),
        ("/metrics", Access::Public, Endpoint::Metrics),
        ("/debug/vars", Access::Root, Endpoint::Variables),
        ("/debug/pprof/profile", Access::Root, Endpoint::Profile),
    ];
    let mut pages = Vec::from(fixed.map(|(path, access, endpoint)| (path.to_owned(), access, endpoint)));
    let live = health::paths("/livez", health::LIVEZ);
    pages.extend(live.map(|(path, checks)| (path, Access::Public, Endpoint::Liveness(checks))));
    let ready = health::paths("/readyz", health::READYZ);
    pages.extend(ready.map(|(path, checks)| (path, Access::Public, Endpoint::Readiness(checks))));

    let use_get: Handler<Context> =
        handler(&(), async |(), _, _| Ok(response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "use GET\n")));
    let hint = "gRPC is served here, JSON below /v3/, and /health, /livez, /readyz, /writable, /version, /metrics and /debug/vars; \
                the dashboard is at /ui/ on the client port";
    let unknown = handler(&hint, async |hint, _, request| Ok(not_found(request.uri().path(), hint)));
    let mut routes = vec![Route::fallback("/", Access::Public, unknown)];
    for (path, access, endpoint) in pages {
        let get = handler(&endpoint, async |endpoint, context: Context, request| {
            Ok(get(endpoint, &context, &request.map(drop)).await)
        });
        routes.extend([Method::GET, Method::HEAD].map(|method| {
            Route::new(Methods::One(method), &path, access, None, get.clone()).refusing_with(debug::refuse)
        }));
        routes.push(Route::any(&path, Access::Public, use_get.clone()));
    }
    routes
}

async fn get(endpoint: Endpoint, context: &ServerContext, request: &Request<()>) -> Response<Body> {
    match endpoint {
        Endpoint::Variables => debug::variables(context),
        Endpoint::Profile if context.config.enable_pprof => debug::profile(context, request).await,
        Endpoint::Profile => {
            not_found(request.uri().path(), "profiles are taken where --enable-pprof is set")
        }
        Endpoint::Health => health::health(context, request).await,
        Endpoint::Liveness(checks) => health::run(context, request, checks).await,
        Endpoint::Readiness(checks) => match context.handle.waiting() {
            Some(waiting) => response(
                StatusCode::SERVICE_UNAVAILABLE,
                TEXT,
                crate::catch_up::reason(context, waiting) + "\n",
            ),
            None => health::run(context, request, checks).await,
        },
        Endpoint::Version => response(StatusCode::OK, JSON, version()),
        Endpoint::Metrics => response(StatusCode::OK, CONTENT_TYPE, metrics::page(context)),
    }
}

/// Admits callers as etcd's RPCs do: by token or certificate. Every rule but `Public` takes `root`.
struct EtcdLogin;

impl Login<Context> for EtcdLogin {
    fn admit<'a>(&'a self, access: Access, request: &'a Parts) -> Pending<'a, Result<Context, ApiError>> {
        Box::pin(async move {
            let context = request.extensions.get::<Context>().expect("`answer` has added it");
            if access != Access::Public {
                debug::admit(context, request).await?;
            }
            Ok(context.clone())
        })
    }
}

fn version() -> String {
    format!(r#"{{"etcdserver":"{ETCD_API_VERSION}","etcdcluster":"{ETCD_CLUSTER_VERSION}"}}"#)
}

fn not_found(path: &str, hint: &str) -> Response<Body> {
    response(StatusCode::NOT_FOUND, TEXT, format!("{path} is not here: {hint}\n"))
}
