//! Runs operations in the log.

use std::sync::Arc;

use super::conditions::{failure, is_allowed, stores_stale_item};
use super::item::Stored;
use super::operation::{
    Action, Batch, Count, Delete, Expiry, Get, Item, Mode, Operation, REPLY_BYTES_MAX, Reply, Status, Store,
    VALUE_BYTES_MAX,
};
use crate::commands::flush_database;
use crate::context::{Class, Context};
use crate::eviction::make_room;
use crate::expiry::expire_key;
use crate::rights::{Access, Rights};

/// memcached's default, which a keyspace without a limit gets with its first item.
pub const DEFAULT_MEMORY_MIB: u32 = 64;

type Result<T = Item> = std::result::Result<T, Status>;

pub(crate) fn run_batch(cx: &mut Context<'_>, batch: &Batch) -> Vec<Reply> {
    let (mut replies, mut reply_bytes) = (Vec::new(), 0);
    for operation in &batch.operations {
        let reply = match run(cx, operation, batch.rights.as_ref()) {
            Ok(item) => Reply { status: Status::Done, item },
            Err(status) => status.into(),
        };
        reply_bytes += reply.item.value.len();
        replies.push(reply);
        if reply_bytes >= REPLY_BYTES_MAX {
            break;
        }
    }
    replies
}

fn run(cx: &mut Context<'_>, operation: &Operation, rights: Option<&Rights>) -> Result {
    let key = &operation.key[..];
    if !is_allowed(operation, rights) {
        return Err(Status::Denied);
    }
    // A delayed flush waits for the first operation after its time, so it removes no later item.
    if cx.state.memcached.flush_at_ms.is_some_and(|time| time < cx.now_ms()) {
        flush(cx, Expiry(0));
    }
    expire_key(cx, key);
    let has_room = make_room(cx).is_ok();
    // A plain `set` does the same whatever the key holds.
    let is_blind = matches!(operation.action, Action::Store(Store { mode: Mode::Set, cas: None, .. }));
    let entry = if is_blind { None } else { cx.entry(key).cloned() };
    let old = entry.as_ref().and_then(Stored::of);
    if !has_room && matches!(operation.action, Action::Store(_) | Action::Join(..) | Action::Count(_)) {
        return Err(Status::OutOfMemory);
    }
    if let Some(status) = failure(&operation.action, old) {
        return Err(status);
    }
    match &operation.action {
        Action::Get(request) => {
            let may_write = rights.is_none_or(|rights| rights.allows(Access::Write, key));
            get(cx, key, old, request, has_room && may_write)
        }
        Action::Store(request) => store(cx, key, old, request, VALUE_BYTES_MAX),
        Action::Join(request, bytes_max) => store(cx, key, old, request, *bytes_max as usize),
        Action::Delete(request) => delete(cx, key, old, request),
        Action::Count(request) => count(cx, key, old, request),
        Action::Flush(delay) => {
            flush(cx, *delay);
            Ok(Item::default())
        }
        Action::LimitMemory(mib) => {
            limit_memory(cx, *mib);
            Ok(Item::default())
        }
    }
}

/// A client that could not refill the item is never told to.
fn get(cx: &mut Context<'_>, key: &[u8], old: Option<Stored<'_>>, request: &Get, may_refill: bool) -> Result {
    let now_ms = cx.now_ms();
    let (mut new, has_won) = match (old, request.create) {
        (Some(old), _) => (old, may_refill && old.is_won_by(request, now_ms)),
        (None, Some(expiry)) if may_refill => (fresh(cx, b"", 0, expiry.deadline_ms(now_ms)), true),
        (None, _) => return Err(Status::NotFound),
    };
    if let Some(expiry) = request.touch.filter(|_| old.is_some()) {
        new.expires_ms = expiry.deadline_ms(now_ms);
    }
    let item = Item { has_won, ..new.describe(request.wants_value, now_ms) };
    new.is_claimed |= has_won;
    if request.records_access {
        (new.was_fetched, new.accessed_seconds) = (true, seconds(now_ms));
    }
    if Some(new) == old {
        cx.touch(key);
    } else {
        save(cx, key, &new);
    }
    Ok(item)
}

fn store(
    cx: &mut Context<'_>,
    key: &[u8],
    old: Option<Stored<'_>>,
    request: &Store,
    joined_bytes_max: usize,
) -> Result {
    let Store { mode, value, flags, expiry, .. } = request;
    let expires_ms = expiry.deadline_ms(cx.now_ms());
    let joined;
    let new = match (mode, old) {
        (_, Some(old)) if stores_stale_item(request, old) => {
            Stored { is_stale: true, is_claimed: old.is_claimed, ..fresh(cx, value, *flags, old.expires_ms) }
        }
        (Mode::Append | Mode::Prepend, Some(old)) => {
            if old.value.len() + value.len() > joined_bytes_max {
                return Err(Status::NotStored);
            }
            joined = if *mode == Mode::Append { [old.value, value] } else { [value, old.value] }.concat();
            fresh(cx, &joined, old.flags, old.expires_ms)
        }
        _ => fresh(cx, value, *flags, expires_ms),
    };
    save(cx, key, &new);
    Ok(new.describe(false, cx.now_ms()))
}

fn delete(cx: &mut Context<'_>, key: &[u8], old: Option<Stored<'_>>, request: &Delete) -> Result {
    let old = old.ok_or(Status::NotFound)?;
    if request.invalidates {
        let expires_ms = request.touch.map_or(old.expires_ms, |expiry| expiry.deadline_ms(cx.now_ms()));
        let new = Stored { is_stale: true, is_claimed: false, cas: next_cas(cx), expires_ms, ..old };
        save(cx, key, &new);
    } else {
        cx.delete(key);
    }
    Ok(Item::default())
}

fn count(cx: &mut Context<'_>, key: &[u8], old: Option<Stored<'_>>, request: &Count) -> Result {
    let now_ms = cx.now_ms();
    let (number, flags, expires_ms) = match (old, request.create) {
        (None, Some(expiry)) => (request.initial, 0, expiry.deadline_ms(now_ms)),
        _ => {
            let old = old.ok_or(Status::NotFound)?;
            let number =
                str::from_utf8(old.value.trim_ascii()).ok().and_then(|text| text.parse::<u64>().ok());
            let number = number.ok_or(Status::NotNumeric)?;
            let number = if request.is_decrement {
                number.saturating_sub(request.delta)
            } else {
                number.wrapping_add(request.delta)
            };
            (number, old.flags, request.touch.map_or(old.expires_ms, |expiry| expiry.deadline_ms(now_ms)))
        }
    };
    let text = number.to_string();
    let new = fresh(cx, text.as_bytes(), flags, expires_ms);
    save(cx, key, &new);
    Ok(new.describe(true, now_ms))
}

fn flush(cx: &mut Context<'_>, delay: Expiry) {
    let now_ms = cx.now_ms();
    cx.state.memcached.flush_at_ms = delay.deadline_ms(now_ms).filter(|time| *time >= now_ms);
    if cx.state.memcached.flush_at_ms.is_none() {
        flush_database(cx, 0);
    }
}

fn limit_memory(cx: &mut Context<'_>, mib: u32) {
    let settings = Arc::make_mut(&mut cx.state.settings);
    for (name, value) in [("maxmemory", &*format!("{mib}mb")), ("maxmemory-policy", "allkeys-lru")] {
        settings.set(name, value).expect("these values are valid");
    }
}

fn fresh<'v>(cx: &mut Context<'_>, value: &'v [u8], flags: u32, expires_ms: Option<i64>) -> Stored<'v> {
    Stored {
        value,
        flags,
        expires_ms,
        cas: next_cas(cx),
        accessed_seconds: seconds(cx.now_ms()),
        ..Stored::default()
    }
}

/// Never below the time in microseconds, so that values also grow across the restore of a backup, which has no counter.
fn next_cas(cx: &mut Context<'_>) -> u64 {
    if cx.state.memcached.last_cas == 0 && cx.state.settings.memory_max == 0 {
        limit_memory(cx, DEFAULT_MEMORY_MIB);
    }
    let floor = cx.now_ms().unsigned_abs().saturating_mul(1000);
    let last_cas = &mut cx.state.memcached.last_cas;
    *last_cas = last_cas.saturating_add(1).max(floor);
    *last_cas
}

fn save(cx: &mut Context<'_>, key: &[u8], item: &Stored<'_>) {
    if item.expires_ms.is_some_and(|end| end < cx.now_ms()) {
        cx.delete(key);
    } else {
        cx.put(key, item.encode(), item.expires_ms);
        cx.changed(key, Class::String, "set");
    }
}

fn seconds(ms: i64) -> u32 {
    u32::try_from(ms / 1000).unwrap_or(u32::MAX)
}
