//! The HTTP interfaces of both services. The gateway publishes only the paths below `/shop`.

use std::sync::Arc;

use althing_client::Client;
use anyhow::{Context, anyhow};
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Extension, Json, Router};

use crate::instance::SHOP;
use crate::orders::{self, Decision, Order, TIMEOUT};
use crate::store::Store;
use crate::warehouse::{self, TRANSACTION_HEADER, Withdrawal};
use crate::{shipping, trace};

const ITEM_LENGTH_MAX: usize = 64;

#[derive(Clone)]
struct Instance {
    name: String,
    store: Arc<dyn Store>,
}

pub fn router(service: &'static str, name: String, client: Client, store: Arc<dyn Store>) -> Router {
    let routes = if service == SHOP {
        Router::new().route("/shop/orders/{id}", put(place_order)).route("/shipments", post(ship))
    } else {
        Router::new()
            .route("/shop/stock/{item}", get(show_stock))
            .route("/withdrawals/{item}", post(withdraw))
    };
    routes
        .route_layer(middleware::from_fn(limit_time))
        .route_layer(middleware::from_fn_with_state((service, client), trace::record))
        .with_state(Instance { name, store })
}

/// A PUT is idempotent, so the gateway repeats it at the other instance if this one fails.
async fn place_order(
    State(instance): State<Instance>,
    Extension(client): Extension<Client>,
    Path(id): Path<u32>,
    headers: HeaderMap,
    item: String,
) -> Result<(StatusCode, String), Failure> {
    check_name(&item)?;
    let order = Order { id, item };
    let decision = orders::place(&client, &*instance.store, &order, headers.get("traceparent")).await?;
    let (status, text) = match decision {
        Decision::Placed { left } => (StatusCode::CREATED, format!("order {id} is placed, {left} left")),
        Decision::AlreadyPlaced => (StatusCode::OK, format!("order {id} was already placed")),
        Decision::IdTaken => (StatusCode::UNPROCESSABLE_ENTITY, format!("order {id} is for another item")),
        Decision::SoldOut => (StatusCode::CONFLICT, "sold out".to_owned()),
        Decision::UnknownItem => return Err(Failure::UnknownItem),
    };
    Ok((status, format!("{}: {text}\n", instance.name)))
}

async fn withdraw(
    State(instance): State<Instance>,
    Extension(client): Extension<Client>,
    Path(item): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Withdrawal>, Failure> {
    let transaction = headers.get(TRANSACTION_HEADER).context("the call names no transaction")?.to_str()?;
    Ok(Json(warehouse::withdraw(&client, &*instance.store, transaction, &item).await?))
}

/// The gateway caches the answer. A stale count does no harm, since an order reads the stock itself.
async fn show_stock(
    State(instance): State<Instance>,
    Extension(client): Extension<Client>,
    Path(item): Path<String>,
) -> Result<impl IntoResponse, Failure> {
    check_name(&item)?;
    let mut tx = client.begin().timeout(TIMEOUT).await?;
    let count = instance.store.stock(&mut tx, &item).await?.ok_or(Failure::UnknownItem)?;
    Ok(([(header::CACHE_CONTROL, "max-age=5")], format!("{count}\n")))
}

/// The cluster posts each message here until the answer is a success.
async fn ship(Extension(client): Extension<Client>, Json(order): Json<Order>) -> Result<(), Failure> {
    Ok(shipping::ship(&client, &order).await?)
}

/// Cancels a request that hangs, as on a frozen database. It would otherwise renew its lock for ever.
async fn limit_time(request: Request, next: Next) -> Result<Response, Failure> {
    let response = tokio::time::timeout(TIMEOUT, next.run(request)).await;
    Ok(response.map_err(|_| anyhow!("no result within {TIMEOUT:?}"))?)
}

/// An item must have one spelling. MySQL finds the same row for "lamp" and "Lamp", but their locks would differ.
fn check_name(item: &str) -> Result<(), Failure> {
    let is_word = item.bytes().all(|byte| byte.is_ascii_lowercase());
    if is_word && (1..=ITEM_LENGTH_MAX).contains(&item.len()) { Ok(()) } else { Err(Failure::UnknownItem) }
}

enum Failure {
    UnknownItem,
    /// The request may or may not have taken effect.
    Unavailable(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure::Unavailable(error.into())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        match self {
            Failure::UnknownItem => (StatusCode::NOT_FOUND, "no such item\n").into_response(),
            Failure::Unavailable(error) => {
                eprintln!("a request failed: {error:#}");
                (StatusCode::SERVICE_UNAVAILABLE, "repeat the request\n").into_response()
            }
        }
    }
}
