//! `XINFO`.

use super::progress;
use super::syntax::{no_group_in, write_entries, write_entry, write_id};
use crate::args::Options;
use crate::error::{Error, Result};
use crate::legacy;
use crate::local_notes::ConsumerKey;
use crate::output::Output;
use crate::spec::{Keys, Spec};
use crate::store::{Group, Stream};
use crate::view::View;

pub(in crate::commands) const COMMANDS: &[Spec] = &[
    Spec::subcommands("xinfo"),
    Spec::read("xinfo|stream", -3, Keys::SECOND, 0, stream),
    Spec::read("xinfo|groups", 3, Keys::SECOND, 0, groups),
    Spec::read("xinfo|consumers", 4, Keys::SECOND, 0, consumers),
    Spec::front_end("xinfo|help", 2, 0),
];

fn find<'a>(view: View<'a>, key: &[u8]) -> Result<&'a Stream> {
    view.get::<Stream>(key)?.ok_or(Error::NO_SUCH_KEY)
}

fn stream(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (stream, mut options) = (find(view, args[2])?, Options(&args[3..]));
    let is_full = options.accept("full");
    let count = if is_full && options.accept("count") {
        usize::try_from(options.integer()?).unwrap_or(10)
    } else {
        10
    };
    options.finish()?;
    out.map(if is_full { 9 } else { 10 });
    out.field("length").count(stream.len());
    // There is no radix tree. Clients expect the fields, so they count blocks of the configured size.
    let blocks = stream.len().div_ceil(view.state.settings.number("stream-node-max-entries").max(1) as usize);
    out.field("radix-tree-keys").count(blocks);
    out.field("radix-tree-nodes").count(blocks + 1);
    write_id(stream.last_id, out.field("last-generated-id"));
    write_id(stream.max_deleted_id, out.field("max-deleted-entry-id"));
    out.field("entries-added").count(stream.entries_added as usize);
    write_id(stream.first_id(), out.field("recorded-first-entry-id"));
    if is_full {
        let count = if count == 0 { usize::MAX } else { count };
        write_entries(stream.entries.iter().take(count), out.field("entries"));
        out.field("groups").array(stream.groups.len());
        stream
            .groups
            .iter()
            .for_each(|(name, group)| write_full_group(view, args[2], stream, name, group, count, out));
        return Ok(());
    }
    out.field("groups").count(stream.groups.len());
    for (field, entry) in [
        ("first-entry", stream.entries.iter().next()),
        ("last-entry", stream.entries.back_from(crate::store::StreamId::MAX).next()),
    ] {
        match entry {
            Some((id, fields)) => write_entry(id, Some(&fields), out.field(field)),
            None => out.field(field).null(),
        }
    }
    Ok(())
}

/// Writes three fields.
fn write_progress(view: View<'_>, stream: &Stream, group: &Group, out: &mut Output) {
    let lag = if view.has_7_4_results() { progress::lag } else { legacy::lag };
    write_id(group.last_id, out.field("last-delivered-id"));
    out.field("entries-read").optional_integer(group.entries_read.map(|read| read as i64));
    out.field("lag").optional_integer(lag(stream, group));
}

fn write_full_group(
    view: View<'_>,
    key: &[u8],
    stream: &Stream,
    group_name: &[u8],
    group: &Group,
    count: usize,
    out: &mut Output,
) {
    out.map(7);
    out.field("name").bulk(group_name);
    write_progress(view, stream, group, out);
    out.field("pel-count").count(group.pending().len());
    out.field("pending").array(group.pending().len().min(count));
    for (id, delivery) in group.pending().range(0..count) {
        out.array(4);
        write_id(*id, out);
        out.bulk(&delivery.consumer);
        out.integer(delivery.time_ms);
        out.count(delivery.count as usize);
    }
    out.field("consumers").array(group.consumers().len());
    for (name, consumer) in group.consumers().iter() {
        out.map(4 + usize::from(view.is_redis_7_4()));
        out.field("name").bulk(name);
        out.field("seen-time").integer(last_seen_ms(view, [key, group_name, name], consumer.seen_ms));
        if view.is_redis_7_4() {
            out.field("active-time").integer(consumer.active_ms.unwrap_or(-1));
        }
        out.field("pel-count").count(consumer.pending.len());
        out.field("pending").array(consumer.pending.len().min(count));
        for (id, delivery) in
            consumer.pending.range(0..count).filter_map(|(id, ())| Some((id, group.pending().get(id)?)))
        {
            out.array(3);
            write_id(*id, out);
            out.integer(delivery.time_ms);
            out.count(delivery.count as usize);
        }
    }
}

/// When a consumer was last seen, including the empty polls that this replica has answered without the log.
fn last_seen_ms(view: View<'_>, [key, group, consumer]: [&[u8]; 3], logged_ms: i64) -> i64 {
    if !view.caller.is_beside_log {
        return logged_ms;
    }
    let polled_ms = view.state.notes.last_poll_ms(ConsumerKey::of(view.caller.db, key, group, consumer));
    polled_ms.map_or(logged_ms, |polled_ms| polled_ms.max(logged_ms))
}

fn groups(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let stream = find(view, args[2])?;
    out.array(stream.groups.len());
    for (name, group) in stream.groups.iter() {
        out.map(6);
        out.field("name").bulk(name);
        out.field("consumers").count(group.consumers().len());
        out.field("pending").count(group.pending().len());
        write_progress(view, stream, group, out);
    }
    Ok(())
}

fn consumers(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let group = find(view, args[2])?.groups.get(args[3]).ok_or_else(|| no_group_in(args[2], args[3]))?;
    out.array(group.consumers().len());
    for (name, consumer) in group.consumers().iter() {
        out.map(3 + usize::from(view.is_redis_7_4()));
        out.field("name").bulk(name);
        out.field("pending").count(consumer.pending.len());
        let seen_ms = last_seen_ms(view, [args[2], args[3], name], consumer.seen_ms);
        out.field("idle").integer(view.now_ms.saturating_sub(seen_ms).max(0));
        if view.is_redis_7_4() {
            out.field("inactive")
                .integer(consumer.active_ms.map_or(-1, |ms| view.now_ms.saturating_sub(ms).max(0)));
        }
    }
    Ok(())
}
