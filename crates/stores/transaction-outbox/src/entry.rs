//! The rows of a log's messages.

use std::ops::Range;

use etcd_machine::{DeleteRangeRequest, RangeRequest, RequestOp};
use serde::{Deserialize, Serialize};
use service_kit::outbox::{Destination, Headers, Message, Payload, Queued};
use service_kit::{ApiError, Store, ops};
use transaction_contract::xid::TransactionId;

use crate::coordinator::Published;
use crate::rows;

/// A message that was read from a log.
pub struct Entry {
    pub index: u64,
    /// When its transaction committed, since 1970. In a row from before cluster version 5, it is when the transaction began.
    pub committed_ms: u64,
    pub published: Published,
}

/// It is stored as it stands here, so fields may be added but not renamed. The key tells the destination.
#[derive(Serialize, Deserialize)]
struct Row {
    origin: u64,
    position: String,
    transaction: TransactionId,
    sequence: u64,
    id: String,
    body: Payload,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_len: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    trace: Option<Box<trace_spans::Context>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    committed_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Headers::is_empty")]
    headers: Headers,
}

impl Entry {
    pub fn message(&self) -> &Message {
        &self.published.queued.message
    }

    pub fn bytes(&self) -> u64 {
        self.message().bytes() as u64
    }
}

impl Row {
    fn into_entry(self, destination: &Destination, index: u64) -> Entry {
        let Row { id, body, owner, max_len, key, content_type, trace, headers, .. } = self;
        let destination = destination.clone();
        let message = Message { id, destination, body, owner, max_len, key, content_type, trace, headers };
        let queued = Queued { origin: self.origin, position: self.position, message };
        let published = Published { queued, transaction: self.transaction, sequence: self.sequence };
        // An attempt's sequence number is its start in microseconds.
        Entry { index, committed_ms: self.committed_ms.unwrap_or(self.sequence / 1000), published }
    }
}

pub fn put(index: u64, published: Published, committed_ms: u64) -> RequestOp {
    let Published { queued: Queued { origin, position, message }, transaction, sequence } = published;
    let Message { id, destination, body, owner, max_len, key, content_type, trace, headers } = message;
    let row = Row {
        origin,
        position,
        transaction,
        sequence,
        id,
        body,
        owner,
        max_len,
        key,
        content_type,
        trace,
        committed_ms: Some(committed_ms),
        headers,
    };
    ops::put(rows::message(&destination, index), rows::encode(&row))
}

pub fn delete(destination: &Destination, indexes: Range<u64>) -> RequestOp {
    let RangeRequest { key, range_end, .. } = range(destination, &indexes);
    RequestOp::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
}

/// The first of these messages, of about `bytes_max` bytes. The page ends before a row that is missing or unreadable.
///
/// # Errors
/// That is the first row.
pub fn read(
    store: &Store,
    destination: &Destination,
    indexes: Range<u64>,
    bytes_max: usize,
) -> Result<Vec<Entry>, ApiError> {
    let (mut entries, prefix) = (Vec::new(), rows::messages_of(destination));
    for (row, index) in store.page_local(range(destination, &indexes), bytes_max)?.iter().zip(indexes.clone())
    {
        if row.key != rows::message_below(&prefix, index) {
            break;
        }
        match rows::decode::<Row>(row) {
            Ok(row) => entries.push(row.into_entry(destination, index)),
            Err(error) if entries.is_empty() => return Err(error),
            Err(_) => break,
        }
    }
    if entries.is_empty() && !indexes.is_empty() {
        let key = rows::message(destination, indexes.start);
        return Err(ApiError::internal(format_args!("the row {key} in system is missing")));
    }
    Ok(entries)
}

fn range(destination: &Destination, indexes: &Range<u64>) -> RangeRequest {
    let range_end = rows::message(destination, indexes.end).into();
    RangeRequest { range_end, ..ops::key_range(rows::message(destination, indexes.start)) }
}
