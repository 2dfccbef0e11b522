//! The demo's HTTP client. Unlike the commands' client, it can set headers and call the gateway.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, request};
use serde_json::{Value, json};
use service_kit::Outbound;

/// Longer than a wait in a lock's queue.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(super) struct DemoClient {
    outbound: Outbound,
    /// The nodes' client ports.
    ports: Arc<[u16]>,
}

impl DemoClient {
    pub(super) fn new(ports: Vec<u16>) -> DemoClient {
        DemoClient {
            outbound: Outbound::new("127.0.0.1".parse().expect("it is an address")),
            ports: ports.into(),
        }
    }

    /// Calls a JSON API below `/althing/v1/`.
    pub(super) async fn call(&self, method: Method, path: &str, body: Value) -> Result<()> {
        self.ask_any_node(Request::builder().method(method), &format!("/althing/v1/{path}"), body).await
    }

    pub(super) async fn submit_saga(&self, saga: Value) -> Result<()> {
        self.ask_any_node(Request::builder().method(Method::POST), "/api/dtmsvr/submit", saga).await
    }

    /// Writes a key, as a part of the trace that `traceparent` names.
    pub(super) async fn put(&self, key: &str, value: &str, traceparent: Option<&HeaderValue>) -> Result<()> {
        let mut head = Request::builder().method(Method::POST);
        if let Some(traceparent) = traceparent {
            head = head.header("traceparent", traceparent);
        }
        let body = json!({ "key": STANDARD.encode(key), "value": STANDARD.encode(value) });
        self.ask_any_node(head, "/v3/kv/put", body).await
    }

    pub(super) async fn get(&self, key: &str) -> Result<()> {
        let head = Request::builder().method(Method::POST);
        self.ask_any_node(head, "/v3/kv/range", json!({ "key": STANDARD.encode(key) })).await
    }

    /// Sends a request to a port on loopback.
    pub(super) async fn send(
        &self,
        head: request::Builder,
        port: u16,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Bytes>> {
        let request = head.uri(format!("http://127.0.0.1:{port}{path}")).body(body)?;
        Ok(self.outbound.http(request, TIMEOUT).await?)
    }

    /// A conflict is no failure: some transactions are meant to abort, and a wait for a lock may time out.
    async fn ask_any_node(&self, head: request::Builder, path: &str, body: Value) -> Result<()> {
        let port = self.ports[rand::random_range(0..self.ports.len())];
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        let response = self.send(head, port, path, body).await?;
        let status = response.status();
        ensure!(
            status.is_success() || status == StatusCode::CONFLICT,
            "{status}: {}",
            String::from_utf8_lossy(response.body()).trim()
        );
        Ok(())
    }
}
