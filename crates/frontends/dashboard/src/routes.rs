//! Routes the requests below `/ui/` and `/althing/v1/dashboard/`.

use std::sync::Arc;

use http::{Method, Request};
use keyspaces::{Catalog, Keyspaces};
use service_kit::{ApiError, Host, Identity, Route, json};
use serving::http::Body;
use serving::routes::{Access, Outcome, handler};

use crate::cluster::{Cluster, Range, Source};
use crate::keys::{self, Change, Query, VALUE_BYTES_MAX};
use crate::services::Services;
use crate::{assets, openapi, session};

const API_PATH: &str = "/althing/v1/dashboard/";

/// The dashboard of one member.
pub struct Dashboard {
    host: Host,
    keyspaces: Keyspaces,
    cluster: Arc<Cluster>,
    registry: Box<dyn Fn() -> Option<registry_catalog::Catalog> + Send + Sync>,
}

impl Dashboard {
    /// Starts answering the other members' dashboards. `registry` gives this member's copy of the service catalog, once it has one.
    pub fn start(
        host: &Host,
        keyspaces: Keyspaces,
        source: impl Source,
        registry: impl Fn() -> Option<registry_catalog::Catalog> + Send + Sync + 'static,
    ) -> Arc<Dashboard> {
        let cluster = Cluster::start(host, keyspaces.clone(), Box::new(source));
        Arc::new(Dashboard { host: host.clone(), keyspaces, cluster, registry: Box::new(registry) })
    }

    /// The page and its API. The files hold no data, so they need no login.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let at = |name: &str| format!("{API_PATH}{name}");
        let get = |name, access, operation, handler| Route::get(&at(name), access, Some(operation), handler);
        let log_in = handler(self, Dashboard::log_in);
        let log_out = handler(self, Dashboard::log_out);
        let change = handler(self, Dashboard::change);
        let no_route = handler(&(), async |(), _, request| Err(ApiError::no_route(&request)));
        [
            Route::fallback(
                assets::PATH,
                Access::Public,
                handler(&(), async |(), _, request| assets::answer(&request)),
            ),
            Route::post(&at("session"), Access::Public, Some(openapi::dashboard_log_in()), log_in),
            Route::delete(&at("session"), Access::LocalUser, Some(openapi::dashboard_log_out()), log_out),
            get("session", Access::Optional, openapi::dashboard_session(), handler(self, Dashboard::session)),
            get("cluster", Access::User, openapi::dashboard_cluster(), handler(self, Dashboard::overview)),
            get("gateways", Access::User, openapi::dashboard_gateways(), handler(self, Dashboard::gateways)),
            get("history", Access::User, openapi::dashboard_history(), handler(self, Dashboard::history)),
            get("services", Access::User, openapi::dashboard_services(), handler(self, Dashboard::services)),
            get("keys", Access::User, openapi::dashboard_keys(), handler(self, Dashboard::keys)),
            get("value", Access::User, openapi::dashboard_value(), handler(self, Dashboard::value)),
            get("rights", Access::User, openapi::dashboard_rights(), handler(self, Dashboard::rights)),
            Route::put(&at("value"), Access::User, Some(openapi::dashboard_edit()), change.clone()),
            Route::delete(&at("value"), Access::User, Some(openapi::dashboard_delete()), change),
            Route::fallback(API_PATH, Access::User, no_route),
        ]
        .map(|route| route.with_headers(assets::add_security_headers))
        .into()
    }

    async fn log_in(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        Ok(json::ok(&session::log_in(&self.host, request).await?))
    }

    async fn log_out(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        let (head, _) = request.into_parts();
        self.host.log_out(&head.headers).await?;
        Ok(json::ok(&serde_json::Map::new()))
    }

    async fn session(self: Arc<Self>, caller: Identity, _: Request<Body>) -> Outcome {
        Ok(json::ok(&session::current(&self.host, &caller)?))
    }

    async fn overview(self: Arc<Self>, caller: Identity, _: Request<Body>) -> Outcome {
        Ok(json::ok(&self.cluster.overview(&caller).await))
    }

    async fn gateways(self: Arc<Self>, caller: Identity, _: Request<Body>) -> Outcome {
        Ok(json::ok(&self.cluster.gateways(&caller).await?))
    }

    async fn history(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        let range = Range::named(json::query(&request, "range").as_deref().unwrap_or("10m"));
        let range = range.ok_or_else(|| ApiError::invalid("range must be 10m, 1h or 24h"))?;
        let member = json::query(&request, "member");
        Ok(json::ok(&self.cluster.history(range, member).await))
    }

    async fn services(self: Arc<Self>, _: Identity, _: Request<Body>) -> Outcome {
        self.host.system()?;
        let catalog = (self.registry)().ok_or_else(|| ApiError::unavailable("the registry is starting"))?;
        serving::spawn_blocking(move || json::ok(&Services::of(&catalog))).await.map_err(ApiError::internal)
    }

    async fn keys(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let query = Query::of(&request)?;
        Ok(json::ok(&keys::list(&self.host, &self.keyspaces, &caller, query).await?))
    }

    async fn value(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let query = Query::of(&request)?;
        Ok(json::ok(&keys::value(&self.host, &self.keyspaces, &caller, query).await?))
    }

    async fn rights(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        Ok(json::ok(&keys::rights(&caller, Query::of(&request)?)?))
    }

    async fn change(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let query = Query::of(&request)?;
        let if_tag = json::query(&request, "if_tag")
            .ok_or_else(|| ApiError::invalid("give if_tag: the tag of the value that you have read, or *"))?;
        let value = match *request.method() {
            Method::DELETE => None,
            _ => Some(json::read_bytes(request.into_body(), VALUE_BYTES_MAX).await?),
        };
        keys::change(&self.host, &self.keyspaces, &caller, query, Change { if_tag, value }).await?;
        Ok(json::ok(&serde_json::Map::new()))
    }
}

/// The keyspace and shard whose keys a request reads or changes, if there are any.
pub fn browsed_shard(request: &Request<Body>, catalog: &Catalog) -> Option<(String, usize)> {
    match request.uri().path().strip_prefix(API_PATH)? {
        "keys" => Some(Query::of(request).ok()?.listed_shard(catalog)),
        "value" => Some(Query::of(request).ok()?.shard_of_key(catalog)),
        _ => None,
    }
}
