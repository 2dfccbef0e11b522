//! Loads a whole keyspace from one byte stream, with the pages of `backup`: `(length:u32 rows)*`.

use bytes::{Buf, BytesMut};
use eventual_store::{Row, Source, Store, Stores};
use http_body_util::BodyExt;
use service_kit::{ApiError, Importer};
use serving::http::Body;
use serving::routes::Pending;
use types::Wire;

use crate::backup::PAGE_BYTES_MAX;
use crate::refusal;

const LENGTH_BYTES: usize = size_of::<u32>();

/// Restores the eventual keyspaces of a member.
pub struct EventualImporter(pub Stores);

impl Importer for EventualImporter {
    fn is_empty<'a>(&'a self, keyspace: &'a str) -> Pending<'a, Result<bool, ApiError>> {
        Box::pin(is_empty(&self.0, keyspace))
    }

    fn import<'a>(&'a self, keyspace: &'a str, data: Body) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(import(&self.0, keyspace, data))
    }
}

/// Whether no member has a key. A tombstone counts: it would delete a restored value.
async fn is_empty(stores: &Stores, keyspace: &str) -> Result<bool, ApiError> {
    let (store, mut cursor) = (open(stores, keyspace).await?, Some(0));
    while let Some(start) = cursor {
        let page = store.list(start, Source::Complete).await.map_err(refusal::of_request)?;
        if !page.rows.is_empty() {
            return Ok(false);
        }
        cursor = page.next;
    }
    Ok(true)
}

/// Merges the pages of an export into a keyspace, page by page.
async fn import(stores: &Stores, keyspace: &str, mut data: Body) -> Result<(), ApiError> {
    let (store, mut pending) = (open(stores, keyspace).await?, BytesMut::new());
    while let Some(frame) = data.frame().await {
        pending.extend_from_slice(&frame.map_err(ApiError::invalid)?.into_data().unwrap_or_default());
        while let Some(rows) = take_page(&mut pending)? {
            store.restore(rows).await.map_err(refusal::of_request)?;
        }
    }
    if pending.is_empty() { Ok(()) } else { Err(damaged()) }
}

/// `None` until a whole page has arrived.
fn take_page(pending: &mut BytesMut) -> Result<Option<Vec<Row>>, ApiError> {
    let Some(length) = pending.first_chunk().map(|bytes| u32::from_le_bytes(*bytes) as usize) else {
        return Ok(None);
    };
    if length > PAGE_BYTES_MAX {
        return Err(damaged());
    }
    if pending.len() < LENGTH_BYTES + length {
        return Ok(None);
    }
    pending.advance(LENGTH_BYTES);
    Vec::from_bytes(pending.split_to(length).freeze()).map(Some).map_err(|_| damaged())
}

async fn open(stores: &Stores, keyspace: &str) -> Result<Store, ApiError> {
    stores.open(keyspace).await.map_err(refusal::of_open)
}

fn damaged() -> ApiError {
    ApiError::invalid("a page of the backup is damaged or truncated")
}
