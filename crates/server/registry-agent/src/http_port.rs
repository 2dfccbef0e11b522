//! The agent's HTTP port: the registry's APIs, the gossip members, `/health` and `/metrics`.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Request, Response, header};
use registry_service::Registry;
use service_kit::{ApiError, json};
use serving::http::{AllowList, Body, Settings, SiteGuard, full_body, responder};
use serving::prometheus::{self, Collector, Text};
use serving::routes::{Access, NoLogin, Pending, Route, RouteTable, handler};
use serving::{Acceptor, Handler, Peer, Shutdown, Stream};
use tokio::net::TcpListener;

use registry_gossip::GossipRoutes;

const SETTINGS: Settings = Settings {
    max_concurrent_streams: 1024,
    keepalive: None,
    ping_interval_min: None,
    handshake_timeout: Duration::from_secs(10),
    header_timeout: Duration::from_secs(120),
};

#[derive(Clone)]
struct HttpPort {
    routes: RouteTable<()>,
    shutdown: Shutdown,
}

/// Serves until the shutdown.
pub async fn serve(
    listener: TcpListener,
    gossip: Arc<GossipRoutes>,
    registry: Arc<Registry>,
    shutdown: Shutdown,
) {
    let acceptor = Acceptor {
        handshake_timeout: SETTINGS.handshake_timeout,
        certificates_name_users: false,
        traffic: Arc::default(),
        shutdown: shutdown.clone(),
    };
    acceptor.run(listener.into(), HttpPort { routes: route_table(gossip, registry), shutdown }).await;
}

impl Handler for HttpPort {
    fn refusal(&self, cause: &str) -> String {
        serving::http::refusal(cause)
    }

    fn serve(self, stream: Box<dyn Stream>, peer: Peer) -> Pending<'static, ()> {
        let shutdown = self.shutdown.clone();
        serving::http::serve(stream, peer, SETTINGS, shutdown, responder(move |request| self.answer(request)))
    }
}

impl HttpPort {
    fn answer(&self, request: Request<Body>) -> Pending<'static, Response<Body>> {
        // This port asks for no login, and has no flag that names an origin.
        let unnamed = &AllowList::default();
        if (SiteGuard { origins: unnamed, hosts: unnamed, has_authentication: false })
            .check(&request)
            .is_err()
        {
            return Box::pin(ready(
                ApiError::denied("an agent does not serve other sites' pages").into_response(),
            ));
        }
        self.routes.answer(request)
    }
}

fn route_table(gossip: Arc<GossipRoutes>, registry: Arc<Registry>) -> RouteTable<()> {
    let mut routes = registry.agent_routes();
    routes.extend(gossip.routes());
    let health = handler(&registry, |registry, (), _| ready(health(&registry)));
    let metrics =
        handler(&(gossip, registry), |(gossip, registry), (), _| ready(Ok(metrics(&gossip, &registry))));
    let not_found = handler(&(), |(), (), request| {
        ready(Err(ApiError::not_found(format_args!("an agent does not serve {:?}", request.uri().path()))))
    });
    routes.extend([
        Route::any("/health", Access::Public, health),
        Route::any("/metrics", Access::Public, metrics),
        Route::fallback("/", Access::Public, not_found),
    ]);
    RouteTable::new(routes, Arc::new(NoLogin)).expect("the paths are fixed, and differ")
}

/// An agent is healthy once it has a copy of the catalog, from which it answers even while no member is reachable.
fn health(registry: &Registry) -> Result<Response<Body>, ApiError> {
    match registry.catalog() {
        Some(_) => Ok(json::ok(&serde_json::json!({ "health": "true" }))),
        None => Err(ApiError::unavailable("the catalog has not been loaded yet")),
    }
}

fn metrics(gossip: &GossipRoutes, registry: &Registry) -> Response<Body> {
    let mut text = Text::default();
    gossip.write_metrics(&mut text);
    registry.write_metrics(&mut text);
    serving::TaskFailures.write_metrics(&mut text);
    let mut response = Response::new(full_body(text.finish()));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(prometheus::CONTENT_TYPE));
    response
}
