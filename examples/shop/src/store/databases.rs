//! PostgreSQL and MySQL. The SQL runs on the shop's own connections, which `enlist` adds to the transaction.

use althing_client::{Client, Transaction};
use anyhow::{Context, Result};
use async_trait::async_trait;
use serde_json::json;
use sqlx::{MySqlPool, PgPool, query, query_scalar};

use super::{ORDERS, STOCK, Store};

pub struct Databases {
    orders: PgPool,
    stock: MySqlPool,
    urls: [(&'static str, String); 2],
}

impl Databases {
    /// Connects at first use, so that an instance can start while a database is down.
    pub fn new(postgres_url: String, mysql_url: String) -> Result<Databases> {
        Ok(Databases {
            orders: PgPool::connect_lazy(&postgres_url).context("invalid PostgreSQL URL")?,
            stock: MySqlPool::connect_lazy(&mysql_url).context("invalid MySQL URL")?,
            urls: [(ORDERS, postgres_url), (STOCK, mysql_url)],
        })
    }
}

#[async_trait]
impl Store for Databases {
    async fn create(&self, client: &Client) -> Result<()> {
        // The cluster connects too, so that it can finish a transaction whose instance has died.
        for (name, url) in &self.urls {
            let resource = json!({"name": name, "url": url, "replace": true});
            client.request("POST", "/althing/v1/resources", Some(&resource)).await?;
        }
        query("CREATE TABLE IF NOT EXISTS orders (id BIGINT PRIMARY KEY, item TEXT NOT NULL)")
            .execute(&self.orders)
            .await?;
        query("CREATE TABLE IF NOT EXISTS stock (item VARCHAR(64) PRIMARY KEY, count INT UNSIGNED NOT NULL)")
            .execute(&self.stock)
            .await?;
        Ok(())
    }

    async fn ordered_item(&self, tx: &mut Transaction, id: u32) -> Result<Option<String>> {
        let select = query_scalar("SELECT item FROM orders WHERE id = $1").bind(i64::from(id));
        Ok(select.fetch_optional(tx.enlist(ORDERS, &self.orders).await?).await?)
    }

    async fn add_order(&self, tx: &mut Transaction, id: u32, item: &str) -> Result<()> {
        let insert = query("INSERT INTO orders VALUES ($1, $2)").bind(i64::from(id)).bind(item);
        insert.execute(tx.enlist(ORDERS, &self.orders).await?).await?;
        Ok(())
    }

    async fn stock(&self, tx: &mut Transaction, item: &str) -> Result<Option<u32>> {
        let select = query_scalar("SELECT count FROM stock WHERE item = ?").bind(item);
        Ok(select.fetch_optional(tx.enlist(STOCK, &self.stock).await?).await?)
    }

    async fn set_stock(&self, tx: &mut Transaction, item: &str, count: u32) -> Result<()> {
        let replace = query("REPLACE INTO stock VALUES (?, ?)").bind(item).bind(count);
        replace.execute(tx.enlist(STOCK, &self.stock).await?).await?;
        Ok(())
    }
}
