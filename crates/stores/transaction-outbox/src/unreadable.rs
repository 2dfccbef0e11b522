//! Logs whose row a new leader could not read.
//!
//! Their messages are still stored, and nothing tells which of them were delivered. Such a log is not an empty one: a new message would
//! replace its row, and so drop the backlog in silence. Its destination takes no messages until an operator discards it.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use etcd_machine::{DeleteRangeRequest, KeyValue, RangeRequest, RequestOp, ResponseOp, Revision, TxnRequest};
use service_kit::outbox::Destination;
use service_kit::{ApiError, Store, ops};
use types::sync::lock;

use crate::rows;

/// The keys of their rows, and when each was written.
#[derive(Default)]
pub struct UnreadableLogs(Mutex<BTreeMap<Bytes, Revision>>);

impl UnreadableLogs {
    pub fn add(&self, row: &KeyValue) {
        lock(&self.0).insert(row.key.clone(), row.mod_revision);
    }

    pub fn count(&self) -> usize {
        lock(&self.0).len()
    }

    /// Refuses a destination whose log is unreadable.
    pub fn check(&self, destination: &Destination) -> Result<(), ApiError> {
        match self.revision_of(destination) {
            None => Ok(()),
            Some(_) => Err(ApiError::internal(format_args!(
                "the outbox's log for {destination} is unreadable; `althing tx outbox discard` drops it with all its messages"
            ))),
        }
    }

    /// Deletes a destination's log if it is unreadable, and returns how many messages it had.
    pub async fn discard(&self, store: &Store, destination: &Destination) -> Result<u64, ApiError> {
        let Some(revision) = self.revision_of(destination) else { return Ok(0) };
        let key = Bytes::from(rows::log(destination));
        let RangeRequest { key: start, range_end, .. } = ops::prefix_range(rows::messages_of(destination));
        let messages = RequestOp::DeleteRange(DeleteRangeRequest { key: start, range_end, prev_kv: false });
        let request = TxnRequest {
            // Keeps a deposed leader from deleting a later log of the same destination.
            compare: vec![ops::unchanged(key.clone(), revision)],
            success: vec![messages, ops::delete(key.clone()), ops::delete(rows::taken(destination))],
            failure: Vec::new(),
        };
        let (_, response) = store.txn(request).await?;
        lock(&self.0).remove(&key);
        Ok(match response.responses.first() {
            Some(ResponseOp::DeleteRange(_, messages)) => messages.deleted as u64,
            _ => 0,
        })
    }

    fn revision_of(&self, destination: &Destination) -> Option<Revision> {
        let logs = lock(&self.0);
        // A publish computes no key unless some log is unreadable.
        logs.first_key_value().and_then(|_| logs.get(rows::log(destination).as_bytes())).copied()
    }
}
