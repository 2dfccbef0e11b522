//! Workers that queue for locks, orders that are transactions over a keyspace and two services, and rentals that are sagas.
//! Each order also publishes a message to a subscriber.

use std::io;

use anyhow::Result;
use http::Method;
use serde_json::{Value, json};

use super::backends::{self, Role};
use super::client::DemoClient;
use super::{Demo, any_item, work};

/// A lock's name, the kind that is asked for, and who asks.
const WORKERS: [(&str, &str, &[&str]); 4] = [
    ("demo/locks/deploy", "consensus", &["release-web", "release-cart", "release-search"]),
    ("demo/locks/exports", "semaphore", &["export-1", "export-2", "export-3", "export-4", "export-5"]),
    ("demo/locks/prices", "read", &["storefront", "invoicing"]),
    ("demo/locks/prices", "write", &["price-import"]),
];
const PERMITS: u32 = 2;

const PAYMENTS: &str = "demo-payments";
const SHIPPING: &str = "demo-shipping";

const TOPIC: &str = "demo-orders";
const SUBSCRIPTION: &str = "subscriptions/demo-orders/demo-mailer";

/// Orders reuse so many keys.
const ORDER_KEYS: u64 = 20;

pub(super) fn start_locks(demo: &mut Demo) {
    for (name, kind, labels) in WORKERS {
        for label in labels {
            demo.repeat("locks", 1.0, async move |client, _| hold(client, name, kind, label).await);
        }
    }
}

async fn hold(client: &DemoClient, name: &str, kind: &str, label: &str) -> Result<()> {
    let request_id = format!("{:x}", rand::random::<u128>());
    let permits = (kind == "semaphore").then_some(PERMITS);
    let acquire =
        json!({ "name": name, "kind": kind, "permits": permits, "label": label, "request_id": request_id });
    client.call(Method::POST, "locks/acquire", acquire).await?;
    work(2000..5000).await;
    client.call(Method::POST, "locks/release", json!({ "name": name, "request_id": request_id })).await
}

pub(super) fn start_orders(demo: &mut Demo) -> io::Result<()> {
    let resources = [
        (PAYMENTS, backends::start(demo, Role::Payments)?),
        (SHIPPING, backends::start(demo, Role::Shipping)?),
    ];
    let mailer = backends::start(demo, Role::Web)?;
    demo.repeat("transactions", 0.5, async move |client, step| match step {
        0 => add_resources(client, &resources).await,
        1 => subscribe(client, mailer).await,
        _ => place_order(client).await,
    });
    let [(_, payments), (_, shipping)] = resources;
    demo.repeat("sagas", 0.3, async move |client, _| rent(client, payments, shipping).await);
    Ok(())
}

pub(super) async fn remove(client: &DemoClient) {
    for name in [PAYMENTS, SHIPPING] {
        client.call(Method::DELETE, &format!("resources/{name}"), Value::Null).await.ok();
    }
    client.call(Method::DELETE, &format!("{SUBSCRIPTION}?discard=true"), Value::Null).await.ok();
}

/// A demo that was killed has left its subscription behind, with another port.
async fn subscribe(client: &DemoClient, port: u16) -> Result<()> {
    let settings = json!({ "url": format!("http://127.0.0.1:{port}/mail") });
    client.call(Method::POST, SUBSCRIPTION, settings.clone()).await?;
    client.call(Method::PATCH, SUBSCRIPTION, settings).await
}

async fn add_resources(client: &DemoClient, resources: &[(&str, u16)]) -> Result<()> {
    for (name, port) in resources {
        let resource = json!({ "name": name, "url": format!("http://127.0.0.1:{port}"), "replace": true });
        client.call(Method::POST, "resources", resource).await?;
    }
    Ok(())
}

/// If the payment is declined, the reservation is compensated.
async fn rent(client: &DemoClient, payments: u16, shipping: u16) -> Result<()> {
    let step = |port: u16, action: &str, compensate: &str| {
        let url = |path: &str| format!("http://127.0.0.1:{port}/{path}");
        json!({ "action": url(action), "compensate": url(compensate) })
    };
    let payload = json!({ "item": any_item() }).to_string();
    let saga = json!({
        "gid": format!("demo-rental-{}", rand::random_range(10_000_000..100_000_000_u64)),
        "trans_type": "saga",
        "steps": [step(shipping, "reserve", "release"), step(payments, "charge", "refund")],
        "payloads": [&payload, &payload],
    });
    client.submit_saga(saga).await
}

async fn place_order(client: &DemoClient) -> Result<()> {
    let (number, item) = (rand::random_range(10_000_000..100_000_000_u64), any_item());
    let order = json!({ "order": number, "item": item }).to_string();
    let operations = json!([
        { "resource": PAYMENTS, "payload": { "order": number } },
        { "resource": SHIPPING, "payload": { "item": item } },
        { "keyspace": "default", "put": format!("demo/orders/{:02}", number % ORDER_KEYS), "value": order },
        { "publish": TOPIC, "message": { "order": number } },
    ]);
    client
        .call(
            Method::POST,
            "transactions",
            json!({ "id": format!("demo-order-{number}"), "operations": operations }),
        )
        .await
}
