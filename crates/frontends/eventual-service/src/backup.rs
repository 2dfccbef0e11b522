//! Exports and imports records with their versions, tombstones included, a page at a time. Both need role `root`.

use anti_entropy::MESSAGE_BYTES_MAX;
use api_types::eventual::RowPage;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eventual_store::{Row, Source};
use http::Response;
use service_kit::{ApiError, json};
use serving::http::Body;
use types::Wire;

use crate::api::Call;
use crate::refusal;

/// The largest record, in base64, and room for the rest of its page.
pub(crate) const PAGE_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;

pub(crate) async fn export(call: Call<'_>) -> Result<Response<Body>, ApiError> {
    call.query.allow_only(&["cursor"])?;
    let cursor = call.query.value("cursor")?.unwrap_or_default();
    let page = call.store.list(cursor, Source::Complete).await.map_err(refusal::of_request)?;
    let rows = STANDARD.encode(page.rows.to_bytes());
    Ok(json::ok(&RowPage { rows, next: page.next.map(|next| next.to_string()) }))
}

pub(crate) async fn import(call: Call<'_>, body: Body) -> Result<Response<Body>, ApiError> {
    let body = json::read_bytes(body, PAGE_BYTES_MAX).await?;
    let rows = decode(&body).ok_or_else(|| ApiError::invalid("the body is not a page of a backup"))?;
    let count = rows.len();
    call.store.restore(rows).await.map_err(refusal::of_request)?;
    Ok(json::ok(&serde_json::json!({ "rows": count })))
}

fn decode(body: &[u8]) -> Option<Vec<Row>> {
    let page: RowPage = serde_json::from_slice(body).ok()?;
    Vec::from_bytes(STANDARD.decode(page.rows).ok()?.into()).ok()
}
