//! A client of the transaction API.

use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use http::{Method, Request, StatusCode};
use serde_json::Value;
use service_kit::Outbound;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A client of one member. Its clones share their connections.
#[derive(Clone)]
pub struct Api {
    client: Outbound,
    port: u16,
}

impl Api {
    /// For the member with this client port on loopback.
    pub fn new(port: u16) -> Api {
        Api { client: Outbound::new("127.0.0.1".parse().expect("an address")), port }
    }

    /// Posts to a path below `/althing/v1/`.
    ///
    /// # Errors
    /// No answer came.
    pub async fn post(&self, path: &str, body: &Value) -> anyhow::Result<(StatusCode, Value)> {
        let (status, body) =
            self.send(Method::POST, &format!("/althing/v1/{path}"), body.to_string()).await?;
        Ok((status, serde_json::from_slice(&body)?))
    }

    /// Reads a path below `/althing/v1/`.
    ///
    /// # Errors
    /// No answer came, or a refusal.
    pub async fn get(&self, path: &str) -> anyhow::Result<Value> {
        let (status, body) = self.send(Method::GET, &format!("/althing/v1/{path}"), String::new()).await?;
        ensure!(status.is_success(), "GET {path}: {}", String::from_utf8_lossy(&body));
        Ok(serde_json::from_slice(&body)?)
    }

    /// The values of the series that start with `name`.
    ///
    /// # Errors
    /// No answer came.
    pub async fn metric(&self, name: &str) -> anyhow::Result<Vec<f64>> {
        let (_, page) = self.send(Method::GET, "/metrics", String::new()).await?;
        let page = String::from_utf8_lossy(&page);
        let samples = page.lines().filter(|line| line.starts_with(name));
        Ok(samples.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect())
    }

    async fn send(&self, method: Method, path: &str, body: String) -> anyhow::Result<(StatusCode, Bytes)> {
        let request = Request::builder().method(method).uri(format!("http://127.0.0.1:{}{path}", self.port));
        let response = self.client.http(request.body(body.into())?, TIMEOUT).await?;
        Ok((response.status(), response.into_body()))
    }
}
