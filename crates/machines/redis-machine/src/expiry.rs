//! Removes the keys and hash fields whose time has passed: those that a command names, and the others in steps.
//!
//! A hash can keep expired fields while commands use it. Writes first remove the fields that they name, and reads hide the others
//! ([`LiveFields`](crate::store::LiveFields)). No command meets a hash that has only expired fields.

use state_machine::Feature;

use crate::context::{Class, Context};
use crate::limits::DATABASES;
use crate::spec::{Route, Spec};
use crate::store::{Blob, Value};

/// How many expired fields a command removes from a hash, besides those that it names.
const FIELDS_PER_COMMAND: usize = 32;

/// Removes up to `limit` expired keys and fields.
pub(crate) fn expire_keys(cx: &mut Context<'_>, limit: usize) -> usize {
    let (now_ms, mut removed) = (cx.now_ms(), 0);
    for db in 0..DATABASES as u8 {
        cx.in_database(db, |cx| {
            while removed < limit
                && let Some(key) = cx.database().first_expired(now_ms).map(Blob::new)
            {
                removed += expire(cx, &key, limit - removed, &[]).max(1);
            }
        });
    }
    removed
}

/// Removes what has expired of the keys of a command that is about to run.
pub(crate) fn expire_operands(cx: &mut Context<'_>, spec: &Spec, args: &[&[u8]]) {
    // Values and options are taken for fields too, which does no harm.
    let fields = if spec.group == "hash" && spec.route() == Route::Log { &args[2..] } else { &[] };
    for key in spec.keys_of(args) {
        expire(cx, key, FIELDS_PER_COMMAND, fields);
    }
}

/// The same for one key.
pub(crate) fn expire_key(cx: &mut Context<'_>, key: &[u8]) {
    expire(cx, key, FIELDS_PER_COMMAND, &[]);
}

/// Removes `key` if it has expired. Otherwise it removes its expired fields: those in `named`, and up to `fields_max` others. Returns what
/// that counts as, in keys.
fn expire(cx: &mut Context<'_>, key: &[u8], fields_max: usize, named: &[&[u8]]) -> usize {
    let now_ms = cx.now_ms();
    let Some(entry) = cx.view().database().get(key) else { return 0 };
    if entry.is_expired(now_ms) {
        cx.discard(key);
        cx.replicate_touched();
        cx.state.counters.expired += 1;
        cx.invalidate(key, None);
        cx.notify(Class::Expired, "expired", key);
        return 1;
    }
    if !entry.has_expired_field(now_ms) {
        return 0;
    }
    let (is_emptied, mut count) = (entry.has_only_expired_fields(now_ms), 1);
    let fields_before = field_count(cx, key);
    if is_emptied {
        cx.discard(key);
        cx.replicate_touched();
    } else if cx.at.has(Feature::BoundedRedisWork) {
        count = remove_fields(cx, key, fields_max, named);
    } else {
        // Earlier versions remove them all, and count the hash as one.
        remove_fields(cx, key, usize::MAX, &[]);
    }
    cx.state.expired_fields += (fields_before - field_count(cx, key)) as u64;
    cx.invalidate(key, None);
    cx.notify(Class::Hash, "hexpired", key);
    if is_emptied {
        cx.notify(Class::Generic, "del", key);
    }
    count
}

fn field_count(cx: &Context<'_>, key: &[u8]) -> usize {
    match cx.view().database().get(key).map(|entry| &entry.value) {
        Some(Value::Hash(hash)) => hash.len(),
        _ => 0,
    }
}

fn remove_fields(cx: &mut Context<'_>, key: &[u8], limit: usize, named: &[&[u8]]) -> usize {
    let (now_ms, mut removed) = (cx.now_ms(), 0);
    let (is_followed, mut gone) = (cx.is_followed(), Vec::new());
    cx.settle();
    let Some(mut entry) = cx.database().remove(key) else { return 0 };
    if let Value::Hash(hash) = &mut entry.value {
        for field in named {
            if hash.is_expired(field, now_ms) {
                hash.remove(field);
                gone.extend(is_followed.then(|| Blob::new(field)));
            }
        }
        while removed < limit
            && let Some((_, field)) = hash.first_deadline().filter(|(ms, _)| *ms < now_ms).cloned()
        {
            hash.remove(&field);
            gone.extend(is_followed.then(|| Blob::new(&field)));
            removed += 1;
        }
    }
    cx.database().insert(key, entry);
    if !gone.is_empty() {
        cx.replicate_with(&[b"HDEL", key], gone.iter());
    }
    removed
}
