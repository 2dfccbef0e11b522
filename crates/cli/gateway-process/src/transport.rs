//! Carries a stand-alone gateway's calls to the members.

use bytes::Bytes;
use client::Client;
use gateway_proxy::{Reply, Transport};
use report::failure::Failure;
use tokio::runtime::Handle;

pub struct Members {
    client: Client,
    /// Connections live here, not on the gateway's workers.
    runtime: Handle,
}

impl Members {
    /// Must be called inside a tokio runtime.
    pub fn new(client: &Client) -> Members {
        Members { client: client.clone(), runtime: Handle::current() }
    }
}

impl Transport for Members {
    fn post(&self, path: &'static str, body: Bytes) -> Reply {
        let client = self.client.clone();
        let call = self.runtime.spawn(async move { client.api_post_idempotent(path, body).await });
        Box::pin(async move {
            let answer = call.await.map_err(|error| error.to_string())?;
            answer.map_err(|failure| Failure::from(failure).what().to_owned())
        })
    }
}
