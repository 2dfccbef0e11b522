//! One instance: a web server that the gateway finds through the registry.

use std::sync::Arc;
use std::time::Duration;

use althing_client::Client;
use tokio::net::TcpListener;

use crate::store::Store;
use crate::{api, supervisor};

/// The shop's name in the registry.
pub const SERVICE: &str = "shop";
const ADDRESS: &str = "127.0.0.1";
/// An instance that sends no heartbeat for this long gets no more requests.
const HEARTBEAT_TTL: Duration = Duration::from_secs(3);

/// Serves on a free port until the supervisor ends.
pub async fn run(name: String, client: Client, store: Arc<dyn Store>) -> anyhow::Result<()> {
    let listener = TcpListener::bind((ADDRESS, 0)).await?;
    let port = listener.local_addr()?.port();
    let registration = client.register(SERVICE, port).id(&name).address(ADDRESS).ttl(HEARTBEAT_TTL).await?;
    println!("{name} serves on port {port}, with pid {}", std::process::id());

    axum::serve(listener, api::router(name, client, store))
        .with_graceful_shutdown(supervisor::ended())
        .await?;
    Ok(registration.deregister().await?)
}
