//! `XGROUP`.

use super::syntax::{check_name, no_group_in, parse_id, parse_start};
use crate::args::Options;
use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::output::Output;
use crate::request::DbKey;
use crate::spec::flag::GROWS;
use crate::spec::{Keys, Spec};
use crate::store::{Group, Stream, StreamId};

pub(in crate::commands) const COMMANDS: &[Spec] = &[
    Spec::subcommands("xgroup"),
    Spec::write("xgroup|create", -5, Keys::SECOND, GROWS, create),
    Spec::write("xgroup|setid", -5, Keys::SECOND, 0, setid),
    Spec::write("xgroup|destroy", 4, Keys::SECOND, 0, destroy),
    Spec::write("xgroup|createconsumer", 5, Keys::SECOND, GROWS, createconsumer),
    Spec::write("xgroup|delconsumer", 5, Keys::SECOND, 0, delconsumer),
    Spec::front_end("xgroup|help", 2, 0),
];

const NO_STREAM: Error = Error::fixed(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.",
);

/// Reads `[MKSTREAM] [ENTRIESREAD count]`.
fn parse_options(args: &[&[u8]]) -> Result<(bool, Option<u64>)> {
    let (mut creates_stream, mut entries_read, mut options) = (false, None, Options(args));
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "mkstream" => creates_stream = true,
            "entriesread" => match options.integer()? {
                ..-1 => return Err(Error::new("value for ENTRIESREAD must be positive or -1")),
                count => entries_read = u64::try_from(count).ok(),
            },
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok((creates_stream, entries_read))
}

/// The group `args[3]` of the stream `args[2]`.
fn group<'a>(cx: &'a mut Context<'_>, args: &[&[u8]]) -> Result<&'a mut Group> {
    cx.edit::<Stream>(args[2])?
        .ok_or(NO_STREAM)?
        .groups
        .get_mut(args[3])
        .ok_or_else(|| no_group_in(args[2], args[3]))
}

fn create(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    check_name(args[3])?;
    let (creates_stream, entries_read) = parse_options(&args[5..])?;
    let last_id = cx
        .get::<Stream>(args[2])?
        .map(|stream| stream.last_id)
        .or(creates_stream.then_some(StreamId::MIN))
        .ok_or(NO_STREAM)?;
    let id = if args[4] == b"$" { last_id } else { parse_id(args[4])? };
    let groups = &mut cx.edit_or_create::<Stream>(args[2])?.groups;
    if groups.contains_key(args[3]) {
        return Err(Error::fixed("BUSYGROUP Consumer Group name already exists"));
    }
    groups.insert(args[3], Group::new(id, entries_read));
    cx.changed(args[2], Class::Stream, "xgroup-create");
    cx.replicate_progress(args[2], args[3], true);
    out.ok();
    Ok(())
}

fn setid(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (false, entries_read) = parse_options(&args[5..])? else { return Err(Error::SYNTAX) };
    let last_id = cx.get::<Stream>(args[2])?.ok_or(NO_STREAM)?.last_id;
    let group = group(cx, args)?;
    group.last_id = if args[4] == b"$" { last_id } else { parse_start(args[4])? };
    group.entries_read = entries_read;
    cx.replicate_progress(args[2], args[3], false);
    cx.notify(Class::Stream, "xgroup-setid", args[2]);
    cx.mark_ready(DbKey::new(cx.caller.db, args[2]));
    out.ok();
    Ok(())
}

fn destroy(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let removed = cx.edit::<Stream>(args[2])?.ok_or(NO_STREAM)?.groups.remove(args[3]);
    let existed = removed.is_some();
    if let Some(group) = removed {
        let bytes = group.size();
        cx.effects.garbage.add(group, bytes);
        cx.changed(args[2], Class::Stream, "xgroup-destroy");
    }
    out.flag(existed);
    Ok(())
}

fn createconsumer(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    check_name(args[4])?;
    let now_ms = cx.clock_ms();
    let group = group(cx, args)?;
    let is_new = !group.consumers().contains_key(args[4]) && group.see(args[4], now_ms);
    if is_new {
        cx.notify(Class::Stream, "xgroup-createconsumer", args[2]);
    }
    out.flag(is_new);
    Ok(())
}

fn delconsumer(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let pending = group(cx, args)?.remove_consumer(args[4]);
    if pending.is_some() {
        cx.notify(Class::Stream, "xgroup-delconsumer", args[2]);
    }
    cx.caller.spend(pending.unwrap_or(0), crate::long_script::LOOKUP_FUEL);
    out.count(pending.unwrap_or(0));
    Ok(())
}
