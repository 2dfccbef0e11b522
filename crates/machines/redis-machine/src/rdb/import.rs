//! Loads a part of an RDB file in the log.

use state_machine::Feature;

use super::parts::{Import, Part};
use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::execute::execute;
use crate::limits::DATABASES;
use crate::output::Output;
use crate::replication::replicate_command;
use crate::reshard::Ownership;
use crate::slot::slot_of;
use crate::store::{Blob, PREFETCH_MAX};

/// Stops at the first error.
pub(crate) fn load(cx: &mut Context<'_>, import: &Import) -> Result {
    for code in &import.libraries {
        call(cx, &[b"function", b"load", b"replace", code])?;
    }
    let mut ahead = import.parts.iter();
    for (position, part) in import.parts.iter().enumerate() {
        if usize::from(part.db) >= DATABASES {
            return Err(Error::new("DB index is out of range"));
        }
        if position.is_multiple_of(PREFETCH_MAX) {
            let keys = Vec::from_iter(ahead.by_ref().take(PREFETCH_MAX).map(|next| next.key));
            cx.state.databases[usize::from(part.db)].prefetch(keys.iter().copied());
        }
        let is_local =
            |ownership: &Ownership| part.db == 0 && ownership.check(slot_of(part.key), false).is_ok();
        if !cx.state.ownership.as_ref().is_none_or(is_local) {
            return Err(Error::new("the keyspace was resharded during the import"));
        }
        // Evicting would lose a part of the import without a word.
        if cx.at.has(Feature::ExactImports) && cx.state.following.is_none() {
            cx.state.check_import_fits()?;
        }
        cx.state.check_room()?;
        cx.in_database(part.db, |cx| load_part(cx, part))?;
    }
    if cx.at.has(Feature::ExactImports) && cx.state.following.is_none() && !import.parts.is_empty() {
        cx.state.check_import_fits()?;
    }
    for setting in &import.settings {
        call(cx, &[b"config", b"set", &setting.name, &setting.value])?;
    }
    Ok(())
}

fn load_part(cx: &mut Context<'_>, part: Part<&[u8]>) -> Result {
    let Part { key, expires_ms, offset, is_last, bytes, .. } = part;
    let mut digits = itoa::Buffer::new();
    let expiry = digits.format(expires_ms.map_or(0, |ms| ms.max(1)));
    let restore = |cx: &mut Context<'_>, payload: &[u8]| {
        call(cx, &[b"restore", key, expiry.as_bytes(), payload, b"absttl", b"replace"])
    };
    match (offset, is_last) {
        (0, true) => restore(cx, bytes),
        (0, false) => call(cx, &[b"set", key, bytes]),
        _ => {
            if cx.get::<Blob>(key)?.map(|collected| collected.len() as u64) != Some(offset) {
                return Err(Error::new("a large value was changed or evicted while it was being imported"));
            }
            let append = [&b"append"[..], key, bytes];
            if cx.at.has(Feature::LargeImports) {
                // `APPEND` stops at the longest string, which the payload of a collection may exceed.
                cx.replicate_touched();
                cx.edit_or_create::<Blob>(key)?.to_mut().extend_from_slice(bytes);
                cx.changed(key, Class::String, "append");
                cx.settle();
                replicate_command(cx, cx.table.resolve(&append)?, &append, true);
            } else {
                call(cx, &append)?;
            }
            let payload = cx.get::<Blob>(key)?.filter(|_| is_last).cloned();
            payload.map_or(Ok(()), |payload| restore(cx, &payload))
        }
    }
}

fn call(cx: &mut Context<'_>, args: &[&[u8]]) -> Result {
    execute(cx, cx.table.resolve(args)?, args, &mut Output::new(false))
}
