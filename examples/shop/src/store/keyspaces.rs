//! Two keyspaces of the cluster. Each has its own log and its own leader.

use althing_client::{Client, Error, Key, Transaction};
use anyhow::Result;
use async_trait::async_trait;
use serde_json::json;

use super::{ORDERS, STOCK, Store};

pub struct Keyspaces;

#[async_trait]
impl Store for Keyspaces {
    async fn create(&self, client: &Client) -> Result<()> {
        for name in [ORDERS, STOCK] {
            match client.request("POST", "/althing/v1/keyspaces", Some(&json!({"name": name}))).await {
                Ok(_) => {}
                Err(Error::Refused { code, .. }) if code == "exists" => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    async fn ordered_item(&self, tx: &mut Transaction, id: u32) -> Result<Option<String>> {
        Ok(tx.get(Key::new(ORDERS, id.to_string())).await?)
    }

    async fn add_order(&self, tx: &mut Transaction, id: u32, item: &str) -> Result<()> {
        tx.put(Key::new(ORDERS, id.to_string()), item);
        Ok(())
    }

    async fn stock(&self, tx: &mut Transaction, item: &str) -> Result<Option<u32>> {
        let count = tx.get(Key::new(STOCK, item)).await?;
        Ok(count.map(|count| count.parse()).transpose()?)
    }

    async fn set_stock(&self, tx: &mut Transaction, item: &str, count: u32) -> Result<()> {
        tx.put(Key::new(STOCK, item), count.to_string());
        Ok(())
    }
}
