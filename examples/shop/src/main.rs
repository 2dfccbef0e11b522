//! A shop whose orders, stock and messages agree, whichever part fails. Start reading at `orders.rs`.
//!
//! ```text
//! customer ──▶ gateway ──▶ shop-1 or shop-2 ──▶ lock ──▶ transaction ─┬─▶ orders
//!              and cache                                              ├─▶ warehouse ──▶ stock
//!                                                                     └─▶ message ──▶ shipping
//! ```

mod api;
mod instance;
mod orders;
mod setup;
mod shipping;
mod store;
mod supervisor;
mod trace;
mod warehouse;

use std::sync::Arc;

use althing_client::Client;
use anyhow::Context;
use clap::Parser;

use crate::store::Store;

/// Runs a shop and its warehouse, two instances of each, behind Althing's gateway. ALTHING_ENDPOINTS names the cluster.
#[derive(Parser)]
struct Flags {
    /// Keep the orders in this PostgreSQL database
    #[arg(long, value_name = "URL", requires = "mysql")]
    postgres: Option<String>,
    /// Keep the stock in this MySQL or MariaDB database
    #[arg(long, value_name = "URL", requires = "postgres")]
    mysql: Option<String>,
    /// Run as this instance; the supervisor passes it
    #[arg(long, hide = true)]
    instance: Option<String>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let flags = Flags::parse();
    let client = Client::from_env()?;
    let store: Arc<dyn Store> = match flags.postgres.zip(flags.mysql) {
        None => Arc::new(store::Keyspaces),
        #[cfg(feature = "databases")]
        Some((postgres, mysql)) => Arc::new(store::Databases::new(postgres, mysql)?),
        #[cfg(not(feature = "databases"))]
        Some(_) => anyhow::bail!("--postgres and --mysql need `cargo run --features databases`"),
    };
    if let Some(name) = flags.instance {
        return instance::run(name, client, store).await;
    }
    setup::run(&client, &*store).await.context("cannot set up the shop")?;
    tokio::try_join!(
        supervisor::keep_running("shop-1"),
        supervisor::keep_running("shop-2"),
        supervisor::keep_running("warehouse-1"),
        supervisor::keep_running("warehouse-2"),
        setup::announce_when_open(&client),
    )?;
    Ok(())
}
