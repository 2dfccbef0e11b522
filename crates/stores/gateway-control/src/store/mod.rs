//! What a gateway asks of the store: directly in a member, or over the JSON API when it runs alone.

mod local;
pub(crate) mod routes;
pub mod wire;

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use service_kit::Host;
use serving::routes::Pending;

pub(crate) use local::Local;
use wire::{AcmeRequest, Claim, ClaimRequest, Feed, FeedRequest, FinishRequest, Quota, QuotaRequest};

/// The body of a successful response, or why there is none.
pub type Reply = Pin<Box<dyn Future<Output = Result<Bytes, String>> + Send>>;

/// Carries the calls of a stand-alone gateway to some member.
pub trait Transport: Send + Sync + 'static {
    /// Posts JSON. Every call may safely be repeated at another member.
    fn post(&self, path: &'static str, body: Bytes) -> Reply;
}

/// A gateway's connection to the store.
#[derive(Clone)]
pub struct Link(Via);

#[derive(Clone)]
enum Via {
    Local(Arc<Local>),
    Remote(Arc<dyn Transport>),
}

impl Link {
    /// For a gateway that runs in this member.
    pub fn local(host: Host) -> Link {
        Link(Via::Local(Arc::new(Local::new(host))))
    }

    /// For a stand-alone gateway.
    pub fn remote(transport: Arc<dyn Transport>) -> Link {
        Link(Via::Remote(transport))
    }

    /// Waits for changes of routes and instances.
    pub fn feed(&self, request: FeedRequest) -> Pending<'_, Result<Feed, String>> {
        Box::pin(async move {
            match &self.0 {
                Via::Local(local) => local.feed(request).await.map_err(|error| error.message),
                Via::Remote(transport) => call(&**transport, wire::FEED_PATH, &request).await,
            }
        })
    }

    /// Claims an idempotency key.
    pub fn claim(&self, request: ClaimRequest) -> Pending<'_, Result<Claim, String>> {
        Box::pin(async move {
            match &self.0 {
                Via::Local(local) => local.claim(request).await.map_err(|error| error.message),
                Via::Remote(transport) => call(&**transport, wire::CLAIM_PATH, &request).await,
            }
        })
    }

    /// Ends a claim.
    pub fn finish(&self, request: FinishRequest) -> Pending<'_, Result<(), String>> {
        Box::pin(async move {
            match &self.0 {
                Via::Local(local) => local.finish(request).await.map_err(|error| error.message),
                Via::Remote(transport) => call(&**transport, wire::FINISH_PATH, &request).await,
            }
        })
    }

    /// Returns whether the row now has the new value.
    pub(crate) fn acme(&self, request: AcmeRequest) -> Pending<'_, Result<bool, String>> {
        Box::pin(async move {
            match &self.0 {
                Via::Local(local) => local.acme(request).await.map_err(|error| error.message),
                Via::Remote(transport) => call(&**transport, wire::ACME_PATH, &request).await,
            }
        })
    }

    /// Takes a batch of a cluster-wide rate limit.
    pub fn quota(&self, request: QuotaRequest) -> Pending<'_, Result<Quota, String>> {
        Box::pin(async move {
            match &self.0 {
                Via::Local(local) => local.quota(request).await.map_err(|error| error.message),
                Via::Remote(transport) => call(&**transport, wire::QUOTA_PATH, &request).await,
            }
        })
    }
}

async fn call<T: DeserializeOwned>(
    transport: &dyn Transport,
    path: &'static str,
    request: &impl Serialize,
) -> Result<T, String> {
    let answer = transport.post(path, wire::encode(request)).await?;
    serde_json::from_slice(&answer).map_err(|error| format!("unexpected answer to {path}: {error}"))
}
