//! Answers reads without the log.

use super::item::{Stored, shared_value};
use super::operation::{Action, Batch, Item, REPLY_BYTES_MAX, Reply, Status};
use crate::request::DbKey;
use crate::rights::Access;
use crate::state::State;
use crate::usage;

/// Returns the replies and the keys to report for eviction. `None` if the log must decide: because an operation writes, or the local
/// time `now_ms` is past a deadline that the log's is not.
pub(crate) fn read_batch(state: &State, batch: &Batch, now_ms: i64) -> Option<(Vec<Reply>, Vec<DbKey>)> {
    let now_ms = now_ms.max(state.now_ms);
    if state.memcached.flush_at_ms.is_some_and(|time| time < now_ms) {
        return None;
    }
    let (mut replies, mut used, mut reply_bytes) = (Vec::new(), Vec::new(), 0);
    for operation in &batch.operations {
        let (Action::Get(get), true) = (&operation.action, operation.is_read()) else { return None };
        let key = &operation.key;
        if batch.rights.as_ref().is_some_and(|rights| !rights.allows(Access::Read, key)) {
            replies.push(Status::Denied.into());
            continue;
        }
        let entry = state.databases[0].get(key).filter(|entry| !entry.is_expired(state.now_ms));
        let Some((entry, stored)) = entry.and_then(|entry| Some((entry, Stored::of(entry)?))) else {
            if get.create.is_some() {
                return None;
            }
            replies.push(Status::NotFound.into());
            continue;
        };
        if entry.is_expired(now_ms) || stored.is_won_by(get, now_ms) {
            return None;
        }
        if usage::is_worth_reporting(entry.usage, &state.settings, now_ms) {
            used.push(DbKey::new(0, key));
        }
        let item = match shared_value(entry) {
            Some(value) if get.wants_value => Item { value, ..stored.describe(false, now_ms) },
            _ => stored.describe(get.wants_value, now_ms),
        };
        reply_bytes += item.value.len();
        replies.push(Reply { status: Status::Done, item });
        if reply_bytes >= REPLY_BYTES_MAX {
            break;
        }
    }
    Some((replies, used))
}
