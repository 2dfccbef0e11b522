//! The shop's services: their instances, their routes, and shoppers who call them through the gateway.

use std::io;

use anyhow::Result;
use bytes::Bytes;
use http::{Method, Request, header};
use serde_json::{Value, json};

use super::Demo;
use super::backends::{self, Role};
use super::client::DemoClient;

const HOST: &str = "demo.test";
const ZONES: [&str; 3] = ["north", "south", "west"];

/// One in so many requests asks to be traced.
const TRACED_EVERY: u64 = 12;

/// A service, and the route of the same name.
struct Service {
    name: &'static str,
    role: Role,
    instances: usize,
    method: &'static str,
    path: &'static str,
    policy: &'static str,
    requests_per_second: f64,
}

#[rustfmt::skip]
static SERVICES: [Service; 3] = [
    Service { name: "demo-web", role: Role::Web, instances: 3, method: "GET", path: "/", policy: "p2c", requests_per_second: 6.0 },
    Service { name: "demo-cart", role: Role::Cart, instances: 2, method: "POST", path: "/cart", policy: "round-robin", requests_per_second: 3.0 },
    Service { name: "demo-search", role: Role::Search, instances: 2, method: "GET", path: "/search", policy: "least-connections", requests_per_second: 1.5 },
];

pub(super) fn start(demo: &mut Demo, gateway_port: Option<u16>) -> io::Result<()> {
    for service in &SERVICES {
        let ports: Vec<u16> =
            (0..service.instances).map(|_| backends::start(demo, service.role)).collect::<io::Result<_>>()?;
        demo.repeat("services", service.requests_per_second, async move |client, step| {
            match (step, gateway_port) {
                (0, _) => service.register(client, &ports).await,
                (_, Some(port)) => service.request(client, port, step % TRACED_EVERY == 0).await,
                (_, None) => Ok(()),
            }
        });
    }
    Ok(())
}

pub(super) async fn remove(client: &DemoClient) {
    for service in &SERVICES {
        let instances = (0..service.instances)
            .map(|index| format!("registry/instances?id={}", service.instance_id(index)));
        for path in [format!("routes/{}", service.name)].into_iter().chain(instances) {
            client.call(Method::DELETE, &path, Value::Null).await.ok();
        }
    }
}

impl Service {
    fn instance_id(&self, index: usize) -> String {
        format!("{}-{}", self.name, index + 1)
    }

    async fn register(&self, client: &DemoClient, ports: &[u16]) -> Result<()> {
        for (index, port) in ports.iter().enumerate() {
            let instance = json!({
                "Name": self.name,
                "ID": self.instance_id(index),
                "Address": "127.0.0.1",
                "Port": port,
                "Tags": [if index == 2 { "canary" } else { "stable" }],
                "Meta": { "zone": ZONES[index % ZONES.len()] },
                "Check": { "HTTP": format!("http://127.0.0.1:{port}/health"), "Interval": "5s", "Status": "passing" },
            });
            client.call(Method::POST, "registry/instances", instance).await?;
        }
        let route = json!({ "host": HOST, "path": self.path, "service": self.name, "policy": self.policy, "breaker_after": 5, "eject_for": "10s" });
        client.call(Method::PUT, &format!("routes/{}", self.name), route).await
    }

    /// Any status is an answer: the failures are part of the show.
    async fn request(&self, client: &DemoClient, gateway_port: u16, is_traced: bool) -> Result<()> {
        let (trace, parent, flags) = (rand::random::<u128>(), rand::random::<u64>(), u8::from(is_traced));
        let head = Request::builder().method(self.method).header(header::HOST, HOST);
        let head = head.header("traceparent", format!("00-{trace:032x}-{parent:016x}-{flags:02x}"));
        client.send(head, gateway_port, self.path, Bytes::new()).await.map(drop)
    }
}
