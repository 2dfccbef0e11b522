//! Refuses a short command that would add much memory.
//!
//! Most commands add about as much as their arguments hold, so it is enough to compare the memory before them with its limit. Those
//! here can add hundreds of megabytes with a few bytes. The limit is the one that the request carries, so all replicas decide alike.
//!
//! Padding and copies are judged before they allocate. The size of a union, a range or a restored value is known only once it is built, so
//! such a result is judged before it is stored. Building it takes about as much as its operands hold, or stops at [`room_for_result`].

use state_machine::Feature;

use crate::ClientId;
use crate::args::{database_index, is};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::limits::STRING_BYTES_MAX;
use crate::number::parse_i64;
use crate::spec::Spec;
use crate::store::{Blob, Value};

const STRING_TOO_LARGE: Error = Error::fixed(
    "OOM a Redis string of that length exceeds the keyspace's quota, or its share of the memory",
);

/// A command that fails with this has changed nothing.
pub(crate) const RESULT_TOO_LARGE: Error =
    Error::fixed("OOM the result exceeds the keyspace's quota, or its share of the memory");

fn is_checked(cx: &Context<'_>) -> bool {
    cx.at.has(Feature::GrowthAlwaysChecked)
        || (cx.at.has(Feature::CheckedGrowth) && cx.state.settings.checks_growth())
}

/// How large a value may take the place of `key`.
pub(crate) fn room_for_result(cx: &Context<'_>, key: &[u8]) -> u64 {
    // Imports and moves of slots have no client. They bring values that exist already, and could never finish without one of them.
    if !is_checked(cx) || cx.caller.client == ClientId::default() {
        return u64::MAX;
    }
    let freed = cx.entry(key).map_or(0, |old| old.value.size().in_version(cx.at.version));
    cx.state.hard_limit().saturating_sub(cx.state.used_memory()).saturating_add(freed)
}

/// Fails if storing `value` under `key` would take the shard past its hard limit.
pub(crate) fn check_result(cx: &Context<'_>, key: &[u8], value: &Value) -> Result {
    let fits = value.size().in_version(cx.at.version) <= room_for_result(cx, key);
    if fits { Ok(()) } else { Err(RESULT_TOO_LARGE) }
}

/// Fails if the command would take the shard past its hard limit. Invalid arguments pass, and get the command's own error.
pub(crate) fn check(cx: &Context<'_>, spec: &Spec, args: &[&[u8]]) -> Result {
    let (growth, refusal) = match spec.name {
        "setbit" | "setrange" | "bitfield" => {
            let Ok(old) = cx.get::<Blob>(args[1]) else { return Ok(()) };
            let growth = padded_bytes(spec, args).saturating_sub(old.map_or(0, |old| old.len()));
            (growth as u64, STRING_TOO_LARGE)
        }
        "bitop" => {
            let length = |key: &&[u8]| cx.get::<Blob>(key).ok().flatten().map_or(0, |value| value.len());
            let longest = args[3..].iter().map(length).max().unwrap_or(0);
            (longest.saturating_sub(length(&args[2])) as u64, STRING_TOO_LARGE)
        }
        "copy" => (copied_bytes(cx, args), Error::OVER_QUOTA),
        _ => return Ok(()),
    };
    if cx.state.fits_hard_limit(growth) || !is_checked(cx) { Ok(()) } else { Err(refusal) }
}

/// A copy shares its memory at first, but either key may be edited.
fn copied_bytes(cx: &Context<'_>, args: &[&[u8]]) -> u64 {
    let option = args[3..].windows(2).rfind(|pair| is(pair[0], "db"));
    let Ok(target_db) = option.map_or(Ok(cx.caller.db), |pair| database_index(pair[1])) else { return 0 };
    let size = |db: u8, key: &[u8]| {
        let entry = cx.state.databases[usize::from(db)].get(key);
        entry.map_or(0, |entry| entry.measure(key).size.in_version(cx.at.version))
    };
    size(cx.caller.db, args[1]).saturating_sub(size(target_db, args[2]))
}

/// The length to which a write pads a string, before the bytes that it sets. 0 for other commands, and for invalid offsets.
fn padded_bytes(spec: &Spec, args: &[&[u8]]) -> usize {
    let number = |arg: &[u8]| usize::try_from(parse_i64(arg)?).ok();
    let field_offset = |field: &[&[u8]]| match field[2].strip_prefix(b"#") {
        _ if !is(field[0], "set") && !is(field[0], "incrby") => None,
        Some(index) => number(index)?.checked_mul(number(field[1].get(1..)?)?),
        None => number(field[2]),
    };
    let bytes = match (spec.name, args) {
        ("setrange", [_, _, offset, [_, ..]]) => number(offset),
        ("setbit", [_, _, offset, _]) => number(offset).map(|bits| bits / 8),
        ("bitfield", [_, _, fields @ ..]) => {
            fields.windows(3).filter_map(field_offset).max().map(|bits| bits / 8)
        }
        _ => None,
    };
    bytes.filter(|bytes| *bytes < STRING_BYTES_MAX).unwrap_or(0)
}
