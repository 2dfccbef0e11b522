//! The subscriber of the orders' messages.

use althing_client::Client;

use crate::orders::{Order, TIMEOUT};

/// Records a shipment. A message arrives at least once, so the key is the order's id: a repeat changes nothing.
pub async fn ship(client: &Client, order: &Order) -> anyhow::Result<()> {
    let mut tx = client.begin().timeout(TIMEOUT).await?;
    tx.put(format!("shop/shipped/{}", order.id), &order.item);
    tx.commit().await?;
    Ok(())
}
