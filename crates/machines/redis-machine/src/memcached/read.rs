//! Answers reads without the log, and writes whose condition fails.

use super::conditions::{failure, is_allowed};
use super::item::{Stored, shared_value};
use super::operation::{Action, Batch, Get, Item, Operation, REPLY_BYTES_MAX, Reply, Status};
use crate::request::DbKey;
use crate::rights::{Access, Rights};
use crate::state::State;
use crate::store::Entry;
use crate::usage;

/// Returns the replies and the keys to report for eviction. `None` if the log must decide: because an operation writes, or the local
/// time `now_ms` is past a deadline that the log's is not.
pub(crate) fn read_batch(state: &State, batch: &Batch, now_ms: i64) -> Option<(Vec<Reply>, Vec<DbKey>)> {
    let now_ms = now_ms.max(state.now_ms);
    let (mut replies, mut used, mut reply_bytes) = (Vec::new(), Vec::new(), 0);
    for operation in &batch.operations {
        let (Action::Get(get), true) = (&operation.action, operation.is_read()) else {
            replies.push(try_write(state, operation, batch.rights.as_ref(), now_ms)?.into());
            continue;
        };
        let (entry, stored) =
            match look_up(state, &operation.key, get, batch.rights.as_ref(), now_ms, &mut used)? {
                Ok(found) => found,
                Err(status) => {
                    replies.push(status.into());
                    continue;
                }
            };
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

/// The status of a write that would change nothing. `None` if the log must decide.
fn try_write(state: &State, operation: &Operation, rights: Option<&Rights>, now_ms: i64) -> Option<Status> {
    let is_flush_due = state.memcached.flush_at_ms.is_some_and(|time| time < now_ms);
    let refuses_writes = state.is_fenced() || state.following.is_some() || state.check_room().is_err();
    if is_flush_due || refuses_writes || !is_allowed(operation, rights) {
        return None;
    }
    let entry = state.databases[0].get(&operation.key).filter(|entry| !entry.is_expired(state.now_ms));
    if entry.is_some_and(|entry| entry.is_expired(now_ms)) {
        return None;
    }
    failure(&operation.action, entry.and_then(Stored::of))
}

/// Like [`read_batch`], for one plain `get`. The value is lent instead of being copied into the reply.
pub(crate) fn read_item<'s>(
    state: &'s State,
    key: &[u8],
    rights: Option<&Rights>,
    now_ms: i64,
    used: &mut Vec<DbKey>,
) -> Option<(Reply, &'s [u8])> {
    let now_ms = now_ms.max(state.now_ms);
    Some(match look_up(state, key, &Get::default(), rights, now_ms, used)? {
        Ok((_, stored)) => {
            (Reply { status: Status::Done, item: stored.describe(false, now_ms) }, stored.value)
        }
        Err(status) => (status.into(), &[]),
    })
}

/// The item, or the status that says why there is none. `None` if the log must decide.
#[inline]
fn look_up<'s>(
    state: &'s State,
    key: &[u8],
    get: &Get,
    rights: Option<&Rights>,
    now_ms: i64,
    used: &mut Vec<DbKey>,
) -> Option<Result<(&'s Entry, Stored<'s>), Status>> {
    if state.memcached.flush_at_ms.is_some_and(|time| time < now_ms) {
        return None;
    }
    if rights.is_some_and(|rights| !rights.allows(Access::Read, key)) {
        return Some(Err(Status::Denied));
    }
    let entry = state.databases[0].get(key).filter(|entry| !entry.is_expired(state.now_ms));
    let Some((entry, stored)) = entry.and_then(|entry| Some((entry, Stored::of(entry)?))) else {
        return get.create.is_none().then_some(Err(Status::NotFound));
    };
    if entry.is_expired(now_ms) || stored.is_won_by(get, now_ms) {
        return None;
    }
    if usage::is_worth_reporting(entry.usage, &state.settings, now_ms) {
        used.push(DbKey::new(0, key));
    }
    Some(Ok((entry, stored)))
}
