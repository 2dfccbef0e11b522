//! One instance: a web server that its callers find through the registry.

use std::sync::Arc;
use std::time::Duration;

use althing_client::Client;
use anyhow::Context;
use serde_json::Value;
use tokio::net::TcpListener;

use crate::store::Store;
use crate::{api, supervisor};

// The services' names in the registry.
pub const SHOP: &str = "shop";
pub const WAREHOUSE: &str = "warehouse";

const ADDRESS: &str = "127.0.0.1";
/// An instance that sends no heartbeat for this long gets no more requests.
const HEARTBEAT_TTL: Duration = Duration::from_secs(3);

/// Serves on a free port until the supervisor ends.
pub async fn run(name: String, client: Client, store: Arc<dyn Store>) -> anyhow::Result<()> {
    let service = if name.starts_with(SHOP) { SHOP } else { WAREHOUSE };
    let listener = TcpListener::bind((ADDRESS, 0)).await?;
    let port = listener.local_addr()?.port();
    let registration = client.register(service, port).id(&name).address(ADDRESS).ttl(HEARTBEAT_TTL).await?;
    println!("{name} serves on port {port}, with pid {}", std::process::id());

    axum::serve(listener, api::router(service, name, client.clone(), store))
        .with_graceful_shutdown(supervisor::ended())
        .await?;
    drop(registration);
    // Waits for the deregistration, and for the releases of the last orders' locks.
    client.close().await;
    Ok(())
}

/// Returns `HOST:PORT` of each healthy instance of a service.
pub async fn healthy(client: &Client, service: &str) -> anyhow::Result<Vec<String>> {
    let found = client.request("GET", &format!("/v1/health/service/{service}?passing"), None).await?;
    let address =
        |it: &Value| Some(format!("{}:{}", it["Service"]["Address"].as_str()?, it["Service"]["Port"]));
    found
        .as_array()
        .and_then(|all| all.iter().map(address).collect())
        .context("the registry's answer is malformed")
}
