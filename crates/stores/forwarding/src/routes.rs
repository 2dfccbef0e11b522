//! Forwards the requests of an API on the client port whose keyspace is hosted elsewhere.

use std::sync::Arc;

use http::{Request, Response};
use keyspaces::Catalog;
use service_kit::{ApiError, Route};
use serving::http::{Answer, Body, Routes};
use serving::prometheus::Text;
use serving::routes::{Forward, Forwarding, Pending};

use crate::forwarder::Forwarder;
use crate::http_client::API_PROTOCOL;
use crate::origin::Forwarded;

/// The shard that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Its keyspace.
    pub keyspace: String,
    /// Its index.
    pub shard: usize,
}

/// An API that works through any member.
pub struct ForwardingRoutes {
    /// Reaches the hosts.
    pub forwarder: Forwarder,
    /// Answers where the shard is.
    pub routes: Arc<dyn Routes>,
    /// What a request needs; `None` if any member can answer it.
    pub target: fn(&Request<Body>, &Catalog) -> Option<Target>,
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
        routes.into_iter().map(|route| route.forwarded(forward.clone())).collect()
    }
}

struct ToHosts {
    forwarder: Forwarder,
    target: FindTarget,
}

impl ToHosts {
    async fn route(&self, request: Request<Body>) -> Result<Forwarding, ApiError> {
        let target = match request.extensions().get::<Forwarded>() {
            Some(Forwarded) => None,
            None => (self.target)(&request, &self.forwarder.keyspaces.catalog()),
        };
        let Some(Target { keyspace, shard }) = target else { return Ok(Forwarding::Local(request)) };
        Ok(match self.forwarder.locate(&keyspace, shard).await.map_err(ApiError::unavailable)? {
            Some(group) => Forwarding::Answered(self.forwarder.send(group, API_PROTOCOL, request).await?),
            None => Forwarding::Local(request),
        })
    }
}

impl Forward for ToHosts {
    fn forward(&self, request: Request<Body>) -> Pending<'_, Forwarding> {
        Box::pin(async move {
            self.route(request).await.unwrap_or_else(|error| Forwarding::Answered(error.into_response()))
        })
    }
}

impl ForwardingRoutes {
    async fn route(&self, request: Request<Body>) -> Result<Response<Body>, ApiError> {
        let target = match request.extensions().get::<Forwarded>() {
            Some(Forwarded) => None,
            None => (self.target)(&request, &self.forwarder.keyspaces.catalog()),
        };
        let group = match target {
            Some(Target { keyspace, shard }) => {
                self.forwarder.locate(&keyspace, shard).await.map_err(ApiError::unavailable)?
            }
            None => None,
        };
        match group {
            Some(group) => Ok(self.forwarder.send(group, API_PROTOCOL, request).await?),
            None => Ok(self.routes.clone().answer(request).await),
        }
    }
}

impl Routes for ForwardingRoutes {
    fn owns(&self, path: &str) -> bool {
        self.routes.owns(path)
    }

    fn answer(self: Arc<Self>, request: Request<Body>) -> Answer {
        Box::pin(async move { self.route(request).await.unwrap_or_else(ApiError::into_response) })
    }

    fn write_metrics(&self, text: &mut Text) {
        self.routes.write_metrics(text);
    }
}
