//! Prepares the cluster, as an operator would with `althing route add` and the like. Every step can be repeated.

use std::time::Duration;

use althing_client::{Client, Error};
use serde_json::json;

use crate::instance::{self, SHOP, WAREHOUSE};
use crate::orders::{TIMEOUT, TOPIC};
use crate::store::Store;

const INITIAL_STOCK: [(&str, u32); 3] = [("lamp", 10_000), ("desk", 10_000), ("piano", 3)];
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Tries until the cluster is available. Any other error ends it.
pub async fn run(client: &Client, store: &dyn Store) -> anyhow::Result<()> {
    loop {
        match try_once(client, store).await {
            Err(error) if error.downcast_ref().is_some_and(is_outage) => {
                eprintln!("waiting for the cluster: {error:#}");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}

/// A step that may have taken effect is repeated too, which is safe for these steps.
fn is_outage(error: &Error) -> bool {
    error.is_retryable() || matches!(error, Error::Unavailable { .. })
}

async fn try_once(client: &Client, store: &dyn Store) -> anyhow::Result<()> {
    store.create(client).await?;
    add_initial_stock(client, store).await?;

    // `service://` sends each message to an instance that is healthy at that moment.
    let subscription = json!({"url": format!("service://{SHOP}/shipments")});
    client
        .request("POST", &format!("/althing/v1/subscriptions/{TOPIC}/shipping"), Some(&subscription))
        .await?;

    for (service, path) in [(SHOP, "/shop"), (WAREHOUSE, "/shop/stock")] {
        let route = json!({
            "name": service,
            "path": path,
            "service": service,
            "policy": "round-robin",
            "cache": true,
            // An instance that overruns its own time limit is frozen, so the gateway tries the other.
            "attempt_timeout": format!("{}s", TIMEOUT.as_secs() + 1),
        });
        client.request("PUT", &format!("/althing/v1/routes/{service}"), Some(&route)).await?;
    }
    Ok(())
}

async fn add_initial_stock(client: &Client, store: &dyn Store) -> anyhow::Result<()> {
    let mut tx = client.begin().await?;
    for (item, count) in INITIAL_STOCK {
        if store.stock(&mut tx, item).await?.is_none() {
            store.set_stock(&mut tx, item, count).await?;
        }
    }
    tx.commit().await?;
    Ok(())
}

/// Waits until the registry lists a healthy instance of each service.
pub async fn announce_when_open(client: &Client) -> anyhow::Result<()> {
    for service in [SHOP, WAREHOUSE] {
        while instance::healthy(client, service).await?.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    println!("The shop is open. With `althing dev`, try: curl -X PUT 127.0.0.1:8080/shop/orders/1 -d lamp");
    Ok(())
}
