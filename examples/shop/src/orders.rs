//! Placing an order: one lock, and one transaction across the shop and the warehouse.
//!
//! **Invariant:** an order is recorded, takes its item from the stock and is announced in a message, or none of
//! the three happens.

use std::time::Duration;

use althing_client::{Client, Message};
use axum::http::HeaderValue;
use serde::{Deserialize, Serialize};

use crate::store::Store;
use crate::warehouse::{self, Withdrawal};

/// Gets a message for each order.
pub const TOPIC: &str = "shop-orders";
/// How long a request may take. A frozen instance's transaction also aborts after this long.
pub const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a dead or frozen instance keeps an item's lock.
const LOCK_TTL: Duration = Duration::from_secs(3);

/// An order for one piece of an item.
#[derive(Serialize, Deserialize)]
pub struct Order {
    /// The customer chooses the id, so that a repeated request does not buy twice.
    pub id: u32,
    pub item: String,
}

pub enum Decision {
    Placed { left: u32 },
    AlreadyPlaced,
    IdTaken,
    SoldOut,
    UnknownItem,
}

/// Places the order, unless it exists. After an error it may or may not exist: call again to find out.
///
/// There is no clean-up code. An early return or a cancellation drops the transaction and the lock, which aborts
/// the one and releases the other.
pub async fn place(
    client: &Client,
    store: &dyn Store,
    order: &Order,
    traceparent: Option<&HeaderValue>,
) -> anyhow::Result<Decision> {
    // Orders for one item take turns, across all instances.
    let lock = client.lock(format!("shop/locks/{}", order.item)).ttl(LOCK_TTL).await?;

    // The lock alone is not enough. This process could freeze, lose the lock, wake up and write a stale count.
    // The guard makes the cluster refuse that commit.
    let mut tx = client.begin().timeout(TIMEOUT).await?;
    tx.guard(&lock).await?;

    let decision = match store.ordered_item(&mut tx, order.id).await? {
        Some(item) if item == order.item => Decision::AlreadyPlaced,
        Some(_) => Decision::IdTaken,
        // The warehouse joins this transaction, so the guard covers its write too.
        None => match warehouse::call(client, &mut tx, &order.item, traceparent).await? {
            Withdrawal::Taken { left } => Decision::Placed { left },
            Withdrawal::SoldOut => Decision::SoldOut,
            Withdrawal::UnknownItem => Decision::UnknownItem,
        },
    };
    if let Decision::Placed { .. } = decision {
        store.add_order(&mut tx, order.id, &order.item).await?;
        tx.publish(Message::topic(TOPIC, serde_json::to_string(order)?).key(&order.item));
    }

    // Two-phase commit over both stores. A refusal commits too, which proves that it was decided under the lock.
    tx.commit().await?;
    Ok(decision)
}
