//! The bits that a long script has set in large strings, kept beside those strings.
//!
//! The script runs on a copy of the state, which shares its strings with the shard. So a `SETBIT` there would copy a whole Bloom filter.
//! The overlay answers `SETBIT` and `GETBIT` instead, and is written into a string only when another command needs that string's bytes.
//! The log gets the same writes either way.

use std::collections::BTreeMap;

use crate::commands::{bit, parse_offset, set_bit};
use crate::context::Context;
use crate::number::parse_i64;
use crate::spec::{Spec, flag};
use crate::store::{Blob, Kind, Name};

/// A shorter string is copied faster than its bits are looked up.
const STRING_BYTES_MIN: usize = 64 << 10;

/// A bit in the overlay takes about this much memory. A string is copied once that is cheaper.
const BYTES_PER_BIT: usize = 32;

/// The changed bits by their offsets, for each database and key. Each offset is inside its string.
#[derive(Debug, Default)]
pub(super) struct Overlay(BTreeMap<(u8, Name), BTreeMap<usize, bool>>);

/// Runs a `GETBIT` or `SETBIT` inside a large string, and returns its reply. For any other command it returns `None`, and the strings
/// that the command may see are then up to date.
pub(crate) fn run_on_overlay(cx: &mut Context<'_>, spec: &Spec, args: &[&[u8]]) -> Option<bool> {
    let reply = match (spec.name, args) {
        ("getbit", [_, key, offset]) => get(cx, key, offset),
        ("setbit", [_, key, offset, value @ (b"0" | b"1")]) => set(cx, key, offset, *value == b"1", args),
        _ => None,
    };
    if reply.is_none() && !cx.effects.script.overlay.0.is_empty() && !leaves_bytes_alone(spec, args) {
        write_back(cx, spec, args);
    }
    reply
}

fn get(cx: &Context<'_>, key: &[u8], offset: &[u8]) -> Option<bool> {
    let changed = cx.effects.script.overlay.0.get(&(cx.caller.db, Name::new(key)))?;
    let at = parse_offset(offset, 1).ok()?;
    let bytes = cx.view().get::<Blob>(key).ok()??;
    Some(changed.get(&at).copied().unwrap_or_else(|| bit(bytes, at)))
}

fn set(cx: &mut Context<'_>, key: &[u8], offset: &[u8], value: bool, args: &[&[u8]]) -> Option<bool> {
    let at = parse_offset(offset, 1).ok()?;
    let bytes = cx.get::<Blob>(key).ok()??;
    let (length, stored) = (bytes.len(), bit(bytes, at));
    if length < STRING_BYTES_MIN || at / 8 >= length || !cx.state.fits_hard_limit(0) {
        return None;
    }
    let changed = cx.effects.script.overlay.0.entry((cx.caller.db, Name::new(key))).or_default();
    if changed.len() * BYTES_PER_BIT > length {
        return None;
    }
    let old = changed.insert(at, value).unwrap_or(stored);
    cx.effects.script.record(&mut cx.caller, args);
    if old != value {
        cx.touch(key);
    }
    Some(old)
}

/// Whether a command neither reads nor replaces its key's bytes. Scripts for Bloom filters often end with such a command.
fn leaves_bytes_alone(spec: &Spec, args: &[&[u8]]) -> bool {
    match spec.name {
        "exists" | "type" | "strlen" | "ttl" | "pttl" | "persist" => true,
        // Any other amount deletes the key.
        "expire" | "pexpire" => parse_i64(args[2]).is_some_and(|amount| amount > 0),
        _ => false,
    }
}

fn write_back(cx: &mut Context<'_>, spec: &Spec, args: &[&[u8]]) {
    let overlay = &mut cx.effects.script.overlay.0;
    // The patterns of `SORT` read keys that the command does not name, and `COPY` may replace a key of another database.
    let due = if spec.has(flag::ALL_KEYS) || matches!(spec.name, "sort" | "sort_ro" | "copy") {
        std::mem::take(overlay)
    } else {
        spec.keys_of(args).filter_map(|key| overlay.remove_entry(&(cx.caller.db, Name::new(key)))).collect()
    };
    for ((db, key), changed) in due {
        let entry = cx.state.databases[usize::from(db)].get_mut(&key);
        let string = entry.and_then(|entry| Blob::of_mut(&mut entry.value));
        let bytes = string.expect("a string is written back before it is replaced").to_mut();
        changed.into_iter().for_each(|(at, value)| set_bit(bytes, at, value));
    }
}
