//! Orders and stock live in two separate stores. Only a distributed transaction changes both atomically.

#[cfg(feature = "databases")]
mod databases;
mod keyspaces;

use althing_client::{Client, Transaction};
use anyhow::Result;
use async_trait::async_trait;

#[cfg(feature = "databases")]
pub use self::databases::Databases;
pub use self::keyspaces::Keyspaces;

#[async_trait]
pub trait Store: Send + Sync {
    /// Creates both stores, unless they exist.
    async fn create(&self, client: &Client) -> Result<()>;

    async fn ordered_item(&self, tx: &mut Transaction, id: u32) -> Result<Option<String>>;
    async fn add_order(&self, tx: &mut Transaction, id: u32, item: &str) -> Result<()>;

    async fn stock(&self, tx: &mut Transaction, item: &str) -> Result<Option<u32>>;
    async fn set_stock(&self, tx: &mut Transaction, item: &str, count: u32) -> Result<()>;
}

// The names of the two keyspaces, or of the two databases in `althing resource list`.
const ORDERS: &str = "shop-orders";
const STOCK: &str = "shop-stock";
