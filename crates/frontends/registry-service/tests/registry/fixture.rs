//! A member with a registry, and a client of its routes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt;
use registry_service::{Names, Registry};
use serde_json::Value;
use service_kit::testing::TestCluster;
use serving::Peer;
use serving::http::{Body, full_body};
use serving::routes::{Pending, RouteTable};

/// Only reached if a test fails.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The address that requests appear to come from. Nothing connects to it.
pub const CLIENT_ADDRESS: &str = "127.0.0.9";

#[derive(Clone)]
pub struct Api {
    pub registry: Arc<Registry>,
    pub answer: Arc<dyn Fn(Request<Body>) -> Pending<'static, Response<Body>> + Send + Sync>,
    pub authorization: Option<String>,
}

#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub index: u64,
    /// A string if the body is not JSON.
    pub body: Value,
}

pub async fn start() -> (TestCluster, Api) {
    let cluster = TestCluster::start().await;
    let api = Api::of_member(&cluster);
    (cluster, api)
}

/// Writes a row directly, with values that the API would refuse or raise to its minimum.
pub async fn store_row(cluster: &TestCluster, key: &str, value: Value) {
    let put = service_kit::ops::put(key.to_owned(), value.to_string());
    cluster.host.system().expect("a keyspace").write(vec![put]).await.expect("a commit");
}

impl Api {
    pub fn of_member(cluster: &TestCluster) -> Api {
        Api::of_member_named(cluster, Names::default())
    }

    pub fn of_member_named(cluster: &TestCluster, names: Names) -> Api {
        let registry = Registry::for_member(cluster.host.clone(), names);
        let table = cluster.host.route_table(registry.routes()).expect("no routes clash");
        Api::of(registry, table)
    }

    pub fn of<C: Send + 'static>(registry: Arc<Registry>, table: RouteTable<C>) -> Api {
        Api { registry, answer: Arc::new(move |request| table.answer(request)), authorization: None }
    }

    pub async fn send(&self, method: &str, path: &str, body: impl Into<Bytes>) -> Answer {
        let address = format!("{CLIENT_ADDRESS}:1").parse().expect("an address");
        let mut request = Request::builder().method(method).uri(path).extension(Peer::plaintext(address));
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        let answer = (self.answer)(request.body(full_body(body)).expect("a request"));
        let (head, body) = tokio::time::timeout(TIMEOUT, answer).await.expect("an answer").into_parts();
        let bytes = body.collect().await.expect("a body").to_bytes();
        let index = head.headers.get("x-consul-index").and_then(|index| index.to_str().ok()?.parse().ok());
        let body = serde_json::from_slice(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into());
        Answer { status: head.status.as_u16(), index: index.unwrap_or(0), body }
    }

    pub async fn get(&self, path: &str) -> Answer {
        self.send("GET", path, "").await
    }

    /// Expects success, and returns the body.
    pub async fn put(&self, path: &str, body: Value) -> Value {
        let answer = self.send("PUT", path, body.to_string()).await;
        assert_eq!(answer.status, 200, "{path}: {}", answer.body);
        answer.body
    }

    pub async fn register(&self, definition: Value) {
        self.put("/v1/agent/service/register", definition).await;
    }

    pub async fn session(&self, definition: Value) -> String {
        self.put("/v1/session/create", definition).await["ID"].as_str().expect("an id").to_owned()
    }

    /// Repeats a blocking query until its body satisfies `holds`, so a missed wake-up fails the test.
    pub async fn watch(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let separator = if path.contains('?') { '&' } else { '?' };
        let mut index = 0;
        loop {
            let answer = self.get(&format!("{path}{separator}index={index}")).await;
            if holds(&answer.body) {
                return answer.body;
            }
            assert!(answer.index > index, "{answer:?}");
            index = answer.index;
        }
    }

    /// Waits until the first check of a service has a status, and returns its output.
    pub async fn await_status(&self, service: &str, status: &str) -> String {
        let checks =
            self.watch(&format!("/v1/health/checks/{service}"), |checks| checks[0]["Status"] == status).await;
        checks[0]["Output"].as_str().expect("an output").to_owned()
    }
}

/// One field of each element of a list, by JSON pointer.
pub fn column<'a>(list: &'a Value, pointer: &str) -> Vec<&'a str> {
    let items = list.as_array().expect("a list").iter();
    items.map(|item| item.pointer(pointer).and_then(Value::as_str).expect("a string")).collect()
}
