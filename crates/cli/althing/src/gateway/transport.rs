//! Carries a stand-alone gateway's calls to the members: it stays with one until that fails, and then tries the next.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use gateway::{Reply, Transport};
use http::{Method, StatusCode};
use http_body_util::BodyExt;
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use crate::failure::Failure;
use client::Client;
use client::api::ApiFailure;

/// For the body of an answer, which may hold the whole catalog.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Members {
    endpoints: Arc<Endpoints>,
    /// Connections live here, not on the gateway's workers.
    runtime: Handle,
}

struct Endpoints {
    /// One client for each endpoint.
    clients: Vec<Mutex<Client>>,
    current: AtomicUsize,
}

impl Members {
    /// Must be called inside a tokio runtime.
    pub fn new(client: &Client) -> Members {
        let clients = client.each().into_iter().map(|(_, client)| Mutex::new(client)).collect();
        Members {
            endpoints: Arc::new(Endpoints { clients, current: AtomicUsize::new(0) }),
            runtime: Handle::current(),
        }
    }
}

impl Transport for Members {
    fn post(&self, path: &'static str, body: Bytes) -> Reply {
        let endpoints = self.endpoints.clone();
        let call = self.runtime.spawn(async move { endpoints.post(path, body).await });
        Box::pin(async move { call.await.map_err(|error| error.to_string())? })
    }
}

impl Endpoints {
    async fn post(&self, path: &str, body: Bytes) -> Result<Bytes, String> {
        let (first, count, mut errors) =
            (self.current.load(Ordering::Relaxed), self.clients.len(), Vec::new());
        for index in (first..first + count).map(|index| index % count) {
            let mut result = self.post_to(index, path, body.clone()).await;
            if matches!(result, Err(ApiFailure::Refused { status: StatusCode::UNAUTHORIZED, .. })) {
                // The token has expired, and the new connection logs in again.
                result = self.post_to(index, path, body.clone()).await;
            }
            match result {
                Ok(answer) => {
                    self.current.store(index, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(failure) => errors.push(Failure::from(failure).what().to_owned()),
            }
        }
        errors.sort();
        errors.dedup();
        Err(errors.join("; "))
    }

    /// After a failure the connection is replaced, since it may be dead without knowing.
    async fn post_to(&self, index: usize, path: &str, body: Bytes) -> Result<Bytes, ApiFailure> {
        let client = self.clients[index].lock().await.clone();
        let result = exchange(&client, path, body).await;
        if let Some((_, fresh)) = result.is_err().then(|| client.each().pop()).flatten() {
            *self.clients[index].lock().await = fresh;
        }
        result
    }
}

async fn exchange(client: &Client, path: &str, body: Bytes) -> Result<Bytes, ApiFailure> {
    let response = client.api_stream(Method::POST, path, body).await?;
    match tokio::time::timeout(BODY_TIMEOUT, response.into_body().collect()).await {
        Ok(Ok(answer)) => Ok(answer.to_bytes()),
        Ok(Err(status)) => Err(ApiFailure::Lost(status.message().to_owned())),
        Err(elapsed) => Err(ApiFailure::Lost(elapsed.to_string())),
    }
}
