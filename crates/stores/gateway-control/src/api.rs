//! The gateway's part of a member's JSON API: routes for users, and the calls of stand-alone gateways.
//!
//! With authentication on, a route needs permissions in the scopes `routes` and `hosts`, and the gateways' calls one in `gateway`.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use etcd_machine::{AuthError, KvError, Need, Scope, Verb};
use gateway_routes::{Spec, secrets};
use http::{Request, Response, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use service_kit::{ApiError, Feature, Host, Identity, Route, StoreError, json};
use serving::http::Body;
use serving::routes::{Access, Outcome, handler, path_parameter};
use trace_spans::FixedRecord;

use crate::store::{Local, routes, wire};
use crate::{hosts, openapi};

/// The collection of routes.
pub const ROUTES_PATH: &str = "/althing/v1/routes";

/// A batch of spans, with room for JSON's escapes.
const SPANS_BYTES_MAX: usize = 4 << 20;
/// A longer name is cut, since every span and example repeats it.
const GATEWAY_NAME_CHARS_MAX: usize = 256;

/// Every member serves it, with or without a gateway of its own.
pub struct Api {
    host: Host,
    local: Local,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ApplyRequest {
    routes: Vec<Spec>,
    #[serde(default)]
    remove: Vec<String>,
}

impl Api {
    /// The API of this member.
    pub fn new(host: Host) -> Arc<Api> {
        Arc::new(Api { local: Local::new(host.clone()), host })
    }

    /// The API. A handler checks the caller's right to the route that it reads or changes.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let (one, unnamed) = (format!("{ROUTES_PATH}/{{*name}}"), format!("{ROUTES_PATH}/"));
        let mut table = vec![
            Route::get(ROUTES_PATH, Access::User, Some(openapi::list_routes()), handler(self, Api::list)),
            Route::post(
                ROUTES_PATH,
                Access::User,
                Some(openapi::apply_routes()),
                handler(self, Api::put_many),
            ),
            Route::get(&one, Access::User, Some(openapi::get_route()), handler(self, Api::show)),
            Route::put(&one, Access::User, Some(openapi::put_route()), handler(self, Api::put)),
            Route::delete(&one, Access::User, Some(openapi::delete_route()), handler(self, Api::remove)),
            Route::get(&unnamed, Access::User, None, handler(self, Api::show)),
            Route::put(&unnamed, Access::User, None, handler(self, Api::put)),
            Route::delete(&unnamed, Access::User, None, handler(self, Api::remove)),
            Route::fallback(ROUTES_PATH, Access::User, handler(self, Api::wrong_method)),
        ];
        for (path, operation, call) in [
            (wire::FEED_PATH, openapi::gateway_feed(), handler(self, Api::feed)),
            (wire::CLAIM_PATH, openapi::gateway_claim(), handler(self, Api::claim)),
            (wire::FINISH_PATH, openapi::gateway_finish(), handler(self, Api::finish)),
            (wire::QUOTA_PATH, openapi::gateway_quota(), handler(self, Api::quota)),
            (wire::ACME_PATH, openapi::gateway_acme(), handler(self, Api::acme)),
            (wire::SPANS_PATH, openapi::gateway_spans(), handler(self, Api::adopt_spans)),
        ] {
            let route = Route::post(path, Access::Write("gateway"), Some(operation), call);
            table.push(route.refusing_with(refuse_call));
            table.push(Route::any(path, Access::User, handler(self, Api::wrong_method)));
        }
        table
    }

    /// Lists the routes that the caller may read.
    async fn list(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        self.host.provide_system(request.headers()).await?;
        let (revision, all) = routes::list(&self.host.system()?).await?;
        let may_read = caller.filter_in(Scope::Routes, Verb::Read)?;
        let visible: Vec<_> =
            all.into_iter().filter(|(name, _)| may_read(name)).map(|(_, spec)| self.shown(spec)).collect();
        Ok(json::ok(&json!({ "revision": revision, "routes": visible })))
    }

    async fn show(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let name = &path_parameter(&request, "name").to_owned();
        may_read(&caller, name)?;
        self.host.provide_system(request.headers()).await?;
        let spec = routes::get(&self.host.system()?, name).await?.ok_or_else(|| no_route(name))?;
        Ok(json::ok(&self.shown(spec)))
    }

    /// While a member of 0.8.0 can be in the cluster, a route that is written back through it would lose its secrets.
    fn shown(&self, spec: Spec) -> Spec {
        if self.host.has(Feature::HiddenRouteSecrets) { secrets::hide(spec) } else { spec }
    }

    async fn put(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let name = path_parameter(&request, "name").to_owned();
        self.host.provide_system(request.headers()).await?;
        let spec = named(json::read(request.into_body()).await?, &name)?;
        self.apply(&caller, ApplyRequest { routes: vec![spec], remove: Vec::new() }).await
    }

    async fn put_many(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        self.host.provide_system(request.headers()).await?;
        self.apply(&caller, json::read(request.into_body()).await?).await
    }

    async fn apply(&self, caller: &Identity, request: ApplyRequest) -> Outcome {
        let (valid, doomed) = (routes::validate(request.routes)?, request.remove);
        if let Some((route, _)) = valid.iter().find(|(route, _)| doomed.contains(&route.name)) {
            return Err(ApiError::invalid(format_args!("remove: {:?} is also among the routes", route.name)));
        }
        doomed.iter().try_for_each(|name| may_write(caller, name))?;
        valid.iter().try_for_each(|(route, _)| may_write(caller, &route.name))?;
        let accounts = self.host.users().accounts();
        let permit = |stored: &_| {
            caller.policy()?.map_or(Ok(()), |policy| hosts::check(&policy, accounts, &valid, stored))
        };
        let (revision, applied) = routes::apply(&self.host.system()?, &valid, &doomed, permit).await?;
        valid.iter().for_each(|(route, _)| caller.audit(format_args!("applied the route {}", route.name)));
        doomed.iter().for_each(|name| caller.audit(format_args!("deleted the route {name}")));
        Ok(json::ok(&json!({ "revision": revision, "routes": applied })))
    }

    async fn remove(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let name = &path_parameter(&request, "name").to_owned();
        may_write(&caller, name)?;
        self.host.provide_system(request.headers()).await?;
        let revision = routes::remove(&self.host.system()?, name).await?.ok_or_else(|| no_route(name))?;
        caller.audit(format_args!("deleted the route {name}"));
        Ok(json::ok(&json!({ "revision": revision })))
    }

    async fn feed(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        trace_spans::quiet();
        serving::routes::Recording::of(&request).note_blocking();
        self.host.provide_system(request.headers()).await?;
        let changes = self.local.feed(json::read(request.into_body()).await?).await?;
        // The right may have been revoked during the wait.
        caller.require_in(&Scope::Gateway, Verb::Write, b"")?;
        Ok(json::ok(&changes))
    }

    async fn claim(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        Ok(json::ok(&self.local.claim(json::read(request.into_body()).await?).await?))
    }

    async fn finish(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        Ok(json::ok(&self.local.finish(json::read(request.into_body()).await?).await?))
    }

    async fn quota(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        Ok(json::ok(&self.local.quota(json::read(request.into_body()).await?).await?))
    }

    async fn acme(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        Ok(json::ok(&self.local.acme(json::read(request.into_body()).await?).await?))
    }

    async fn adopt_spans(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        trace_spans::quiet();
        let body = json::read_bytes(request.into_body(), SPANS_BYTES_MAX).await?;
        let invalid = |error| ApiError::invalid(format_args!("invalid JSON body: {error}"));
        let report: wire::Report<'_> = serde_json::from_slice(&body).map_err(invalid)?;
        let batch = STANDARD.decode(&report.records).ok();
        let records = batch.as_deref().and_then(FixedRecord::read_all);
        let records = records.ok_or_else(|| ApiError::invalid("records: not a batch of fixed records"))?;
        let gateway = &String::from_iter(report.gateway.chars().take(GATEWAY_NAME_CHARS_MAX));
        trace_spans::recorder().adopt_proxied(records, Some(gateway));
        serving::requests::adopt(gateway, report.operations);
        report.traces.into_owned().into_iter().for_each(|part| trace_spans::recorder().adopt(part));
        Ok(json::ok(&json!({})))
    }

    async fn wrong_method(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        let message = format!("{} does not take {}", request.uri().path(), request.method());
        Err(ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message))
    }
}

/// A denied call has the same message as a denied route.
fn refuse_call(_: &Request<Body>, error: ApiError) -> Response<Body> {
    match error.status {
        StatusCode::FORBIDDEN => {
            ApiError::from(StoreError::Refused(KvError::Auth(AuthError::Denied))).into_response()
        }
        _ => error.into_response(),
    }
}

/// Gives a route the name from its URL.
fn named(mut spec: Spec, name: &str) -> Result<Spec, ApiError> {
    match spec.insert("name".to_owned(), Value::from(name)) {
        Some(given) if given != name => {
            Err(ApiError::invalid(format_args!("name: {given} differs from the URL's")))
        }
        _ => Ok(spec),
    }
}

fn may_read(identity: &Identity, name: &str) -> Result<(), ApiError> {
    identity.require(&[Need::In(&Scope::Routes, Verb::Read, name.as_bytes(), b"")])
}

fn may_write(identity: &Identity, name: &str) -> Result<(), ApiError> {
    identity.require(&[Need::In(&Scope::Routes, Verb::Write, name.as_bytes(), b"")])
}

fn no_route(name: &str) -> ApiError {
    ApiError::not_found(format_args!("there is no route {name:?}"))
}
