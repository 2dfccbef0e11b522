//! The warehouse, a second service. It owns the stock, and changes it as a part of the shop's transaction.

use althing_client::{Client, Transaction};
use anyhow::{Result, bail, ensure};
use axum::body::{Body, to_bytes};
use axum::http::{HeaderValue, Request};
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use serde::{Deserialize, Serialize};

use crate::instance::{self, WAREHOUSE};
use crate::store::Store;

/// Carries the transaction's id from the shop to the warehouse.
pub const TRANSACTION_HEADER: &str = "althing-transaction";
const ANSWER_BYTES_MAX: usize = 1024;

#[derive(Serialize, Deserialize)]
pub enum Withdrawal {
    Taken { left: u32 },
    SoldOut,
    UnknownItem,
}

/// In the warehouse: takes one piece from the stock, if and when the shop commits.
pub async fn withdraw(
    client: &Client,
    store: &dyn Store,
    transaction: &str,
    item: &str,
) -> Result<Withdrawal> {
    let mut part = client.join(transaction)?;
    let withdrawal = match store.stock(&mut part, item).await? {
        None => Withdrawal::UnknownItem,
        Some(0) => Withdrawal::SoldOut,
        Some(count) => {
            store.set_stock(&mut part, item, count - 1).await?;
            Withdrawal::Taken { left: count - 1 }
        }
    };
    part.finish().await?;
    Ok(withdrawal)
}

/// In the shop: has a healthy warehouse [`withdraw`]. After an error, the transaction must not commit.
pub async fn call(
    client: &Client,
    tx: &mut Transaction,
    item: &str,
    traceparent: Option<&HeaderValue>,
) -> Result<Withdrawal> {
    let transaction = tx.share().await?;
    let http = legacy::Client::builder(TokioExecutor::new()).build_http();
    let mut addresses = instance::healthy(client, WAREHOUSE).await?;
    fastrand::shuffle(&mut addresses);
    for address in addresses {
        let mut request = Request::post(format!("http://{address}/withdrawals/{item}"));
        if let Some(traceparent) = traceparent {
            request = request.header("traceparent", traceparent);
        }
        let request = request.header(TRANSACTION_HEADER, &transaction).body(Body::empty())?;
        let response = match http.request(request).await {
            // A call that may have arrived is not repeated, since the token admits only one.
            Err(error) if error.is_connect() => continue,
            result => result?,
        };
        ensure!(response.status().is_success(), "the warehouse answered {}", response.status());
        let answer = to_bytes(Body::new(response.into_body()), ANSWER_BYTES_MAX).await?;
        return Ok(serde_json::from_slice(&answer)?);
    }
    bail!("no warehouse can be reached")
}
