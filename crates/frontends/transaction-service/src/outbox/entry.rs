//! The rows of a log's messages.

use std::ops::Range;

use etcd_machine::{DeleteRangeRequest, RangeRequest, RequestOp};
use serde::{Deserialize, Serialize};
use service_kit::outbox::{Destination, Message, Queued};
use service_kit::{ApiError, Store, ops};

use crate::journal::Published;
use crate::rows;
use crate::xid::TransactionId;

/// A message that was read from a log.
pub struct Entry {
    pub index: u64,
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
    body: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    max_len: Option<u64>,
}

impl Entry {
    pub fn message(&self) -> &Message {
        &self.published.queued.message
    }

    pub fn bytes(&self) -> u64 {
        self.message().body.len() as u64
    }
}

pub fn put(index: u64, Published { queued, transaction, sequence }: Published) -> RequestOp {
    let Queued { origin, position, message: Message { id, destination, body, owner, max_len } } = queued;
    let row = Row { origin, position, transaction, sequence, id, body, owner, max_len };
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
        let Row { origin, position, transaction, sequence, id, body, owner, max_len } =
            match rows::decode(row) {
                Ok(row) => row,
                Err(error) if entries.is_empty() => return Err(error),
                Err(_) => break,
            };
        let message = Message { id, destination: destination.clone(), body, owner, max_len };
        let queued = Queued { origin, position, message };
        entries.push(Entry { index, published: Published { queued, transaction, sequence } });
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
