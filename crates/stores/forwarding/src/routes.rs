//! Forwards the requests of an API on the client port whose keyspace is hosted elsewhere.

use std::sync::Arc;

use http::Request;
use keyspaces::Catalog;
use service_kit::{ApiError, Route};
use serving::client_port::Forwarded;
use serving::http::Body;
use serving::routes::{Intercepted, Interceptor, Pending};

use crate::forwarder::Forwarder;
use crate::http_client::API_PROTOCOL;

/// The shard that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Its keyspace.
    pub keyspace: String,
    /// Its index.
    pub shard: usize,
}

impl Target {
    /// The first or only shard of a keyspace.
    pub fn first_shard(keyspace: impl Into<String>) -> Target {
        Target { keyspace: keyspace.into(), shard: 0 }
    }
}

/// Finds what a request needs; `None` if any member can answer it.
pub type FindTarget = fn(&Request<Body>, &Catalog) -> Option<Target>;

impl Forwarder {
    /// Makes `routes` work through any member: a request whose target is not hosted here goes to one of its hosts.
    pub fn to_hosts(&self, routes: Vec<Route>, target: FindTarget) -> Vec<Route> {
        let forward = Arc::new(ToHosts { forwarder: self.clone(), target });
        routes.into_iter().map(|route| route.intercepted(forward.clone())).collect()
    }
}

struct ToHosts {
    forwarder: Forwarder,
    target: FindTarget,
}

impl ToHosts {
    async fn route(&self, request: Request<Body>) -> Result<Intercepted, ApiError> {
        let target = match request.extensions().get::<Forwarded>() {
            Some(Forwarded) => None,
            None => (self.target)(&request, &self.forwarder.keyspaces.catalog()),
        };
        let Some(Target { keyspace, shard }) = target else { return Ok(Intercepted::Continue(request)) };
        Ok(match self.forwarder.locate(&keyspace, shard).await.map_err(ApiError::unavailable)? {
            Some(group) => Intercepted::Answered(self.forwarder.send(group, API_PROTOCOL, request).await?),
            None => Intercepted::Continue(request),
        })
    }
}

impl Interceptor for ToHosts {
    fn intercept(&self, request: Request<Body>) -> Pending<'_, Intercepted> {
        Box::pin(async move {
            self.route(request).await.unwrap_or_else(|error| Intercepted::Answered(error.into_response()))
        })
    }
}
