//! `XREAD` and `XREADGROUP`.

use bytes::Bytes;
use state_machine::Feature;

use super::progress;
use super::syntax::{check_name, parse_id, write_entry, write_fields, write_id};
use crate::args::Options;
use crate::clients::Wait;
use crate::context::{Class, Context};
use crate::error::{Error, Result, excerpt};
use crate::legacy;
use crate::limits::REPLY_BYTES_MAX;
use crate::local_notes::ConsumerKey;
use crate::long_script::COMPARISON_FUEL;
use crate::number::parse_i64;
use crate::output::Output;
use crate::spec::flag::{BLOCKING, MAY_GROW, NO_TOUCH};
use crate::spec::{Keys, Spec};
use crate::store::{Fields, Stream, StreamId};
use crate::trial::NoChange;
use crate::view::{Caller, View};

pub(in crate::commands) const COMMANDS: &[Spec] = &[
    Spec::read("xread", -4, Keys::Streams, BLOCKING | NO_TOUCH, xread),
    Spec::write("xreadgroup", -7, Keys::Streams, MAY_GROW | BLOCKING, xreadgroup).tried_by(try_xreadgroup),
];

/// More entries than this cannot fit into a reply, however often a key is repeated.
const ENTRIES_MAX: usize = REPLY_BYTES_MAX / 16;

/// An empty poll is logged once the consumer's last logged one is this old. Other members then never take an active consumer for an idle one.
const UNLOGGED_POLLS_MS: i64 = 1_000;

type Entries = Vec<(StreamId, Option<Fields>)>;

/// What a read has found in one stream.
struct Found<'a> {
    key: &'a [u8],
    entries: Entries,
    /// With `CLAIM`, one for each of the first entries, which were pending. The others are new.
    claims: Option<Vec<Claim>>,
}

/// An entry before it was claimed.
#[derive(Clone, Copy, Default)]
struct Claim {
    idle_ms: i64,
    deliveries: u64,
}

#[derive(Default)]
struct Query<'a> {
    count: usize,
    timeout_ms: Option<u64>,
    /// The names of the group and the consumer.
    reader: Option<(&'a [u8], &'a [u8])>,
    skips_acknowledgement: bool,
    /// `CLAIM`: pending entries that have been idle for so long come before new ones.
    idle_min_ms: Option<i64>,
    keys: &'a [&'a [u8]],
    ids: &'a [&'a [u8]],
}

impl<'a> Query<'a> {
    fn parse(args: &'a [&'a [u8]], view: View<'_>) -> Result<Query<'a>> {
        let (mut query, mut options) = (Query { count: usize::MAX, ..Query::default() }, Options(&args[1..]));
        let command = excerpt(args[0]).to_lowercase();
        loop {
            match options.keyword().ok_or(Error::SYNTAX)?.as_str() {
                "count" => {
                    query.count = usize::try_from(options.integer()?)
                        .ok()
                        .filter(|count| *count > 0)
                        .unwrap_or(usize::MAX)
                }
                "block" if view.caller.is_in_script && !view.has_7_4_results() => {
                    return Err(Error::new(format_args!(
                        "{command} command is not allowed with BLOCK option from scripts"
                    )));
                }
                "block" => {
                    let ms = parse_i64(options.bytes()?)
                        .ok_or(Error::fixed("ERR timeout is not an integer or out of range"))?;
                    query.timeout_ms =
                        Some(u64::try_from(ms).map_err(|_| Error::new("timeout is negative"))?);
                }
                "claim" if !view.state.version().has(Feature::ClaimingReads) => return Err(Error::SYNTAX),
                option @ ("group" | "noack" | "claim") if command == "xread" => {
                    let option = option.to_uppercase();
                    return Err(Error::new(format_args!(
                        "The {option} option is only supported by XREADGROUP. You called XREAD instead."
                    )));
                }
                "group" => query.reader = Some((options.bytes()?, options.bytes()?)),
                "noack" => query.skips_acknowledgement = true,
                "claim" => match parse_i64(options.bytes()?) {
                    Some(ms @ 0..) => query.idle_min_ms = Some(ms),
                    Some(_) => return Err(Error::new("min-idle-time must be a positive integer")),
                    None => return Err(Error::new("min-idle-time is not an integer or out of range")),
                },
                "streams" if !options.0.is_empty() => break,
                _ => return Err(Error::SYNTAX),
            }
        }
        if options.0.len() % 2 == 1 {
            let new = if command == "xread" { '$' } else { '>' };
            return Err(Error::new(format_args!(
                "Unbalanced '{command}' list of streams: for each stream key an ID or '{new}' must be specified."
            )));
        }
        (query.keys, query.ids) = options.0.split_at(options.0.len() / 2);
        Ok(query)
    }

    /// Writes what was found. If that is nothing, it blocks with `args` or answers null.
    fn finish(
        &self,
        found: Vec<Found<'_>>,
        caller: &Caller<'_>,
        wait: Wait,
        args: &[&[u8]],
        out: &mut Output,
    ) {
        if found.is_empty() {
            if !self.timeout_ms.is_some_and(|timeout| caller.block(wait, self.keys, args, timeout)) {
                out.null_array();
            }
            return;
        }
        if out.is_resp3 {
            out.map(found.len())
        } else {
            out.array(found.len())
        }
        for Found { key, entries, claims } in found {
            if !out.is_resp3 {
                out.array(2);
            }
            out.field_bytes(key).array(entries.len());
            for (position, (id, fields)) in entries.iter().enumerate() {
                let (Some(claims), Some(fields)) = (&claims, fields) else {
                    write_entry(*id, fields.as_ref(), out);
                    continue;
                };
                let claim = claims.get(position).copied().unwrap_or_default();
                out.array(4);
                write_id(*id, out);
                write_fields(fields, out);
                out.integer(claim.idle_ms);
                out.count(claim.deliveries as usize);
            }
        }
    }
}

fn entries_after(stream: &Stream, id: StreamId, count: usize) -> Entries {
    stream.entries.after(id).take(count).map(|(id, fields)| (id, Some(fields))).collect()
}

fn xread(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let query = Query::parse(args, view)?;
    let (mut found, mut resolved_ids, mut total) = (Vec::new(), Vec::new(), 0);
    for (key, id) in query.keys.iter().zip(query.ids).filter(|(key, _)| view.caller.may_use(key)) {
        let stream = view.get::<Stream>(key)?;
        let after = match *id {
            b"$" => stream.map_or(StreamId::MIN, |stream| stream.last_id),
            b"+" if view.has_current_commands() => stream.map_or(StreamId::MIN, |stream| {
                let last = stream.entries.back_from(StreamId::MAX).next();
                last.and_then(|(id, _)| id.previous()).unwrap_or(stream.last_id)
            }),
            b">" => {
                return Err(Error::new(
                    "The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
                ));
            }
            id => parse_id(id)?,
        };
        let entries = stream.map(|stream| entries_after(stream, after, query.count)).unwrap_or_default();
        total += entries.len();
        if total > ENTRIES_MAX {
            return Err(Error::REPLY_TOO_LONG);
        }
        found.extend((!entries.is_empty()).then_some(Found { key, entries, claims: None }));
        resolved_ids.push(after.to_string());
    }
    // When the command runs again, `$` must still mean the id that it meant now.
    let mut again = args[..args.len() - query.ids.len()].to_vec();
    again.extend(resolved_ids.iter().map(String::as_bytes));
    query.finish(found, view.caller, Wait::Stream, &again, out);
    Ok(())
}

fn xreadgroup(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let query = Query::parse(args, cx.view())?;
    let (group, consumer) = query.reader.ok_or(Error::fixed("ERR Missing GROUP option for XREADGROUP"))?;
    check_name(consumer)?;
    let mut sources = Vec::new();
    for (key, id) in query.keys.iter().zip(query.ids).filter(|(key, _)| cx.caller.may_use(key)) {
        check_group(cx, key, group)?;
        let history_after = match *id {
            b">" => None,
            b"$" => {
                return Err(Error::new(
                    "The $ ID is meaningless in the context of XREADGROUP: specify a proper ID to read the history of this consumer, or use the > ID to get new messages.",
                ));
            }
            id => Some(parse_id(id)?),
        };
        sources.push((*key, history_after));
    }
    let (now_ms, mut found, mut total) = (cx.clock_ms(), Vec::new(), 0);
    let records_activity = cx.view().is_redis_7_4();
    let has_7_4_results = cx.view().has_7_4_results();
    let mut idle_min_ms = query.idle_min_ms;
    for (key, history_after) in sources {
        let stream = cx.edit::<Stream>(key)?.ok_or(Error::NO_SUCH_KEY)?;
        let is_new = stream.groups.get_mut(group).is_some_and(|group| group.see(consumer, now_ms));
        // As in Redis, an id other than `>` turns `CLAIM` off for the later streams too.
        idle_min_ms.take_if(|_| history_after.is_some());
        let claimed = idle_min_ms.and_then(|idle_min_ms| claim_idle(stream, &query, idle_min_ms, now_ms));
        let claimed_count = claimed.as_ref().map_or(0, |claimed| claimed.entries.len());
        let mut claims = None;
        let mut passed_over = 0;
        let mut entries = match history_after {
            Some(after) => redeliver(stream, &query, after, now_ms),
            None => deliver_new(stream, &query, query.count - claimed_count, now_ms, has_7_4_results),
        };
        if let (Some(claimed), Some(entries)) = (claimed, &mut entries) {
            entries.splice(..0, claimed.entries);
            claims = Some(claimed.claims);
            passed_over = claimed.passed_over;
        }
        entries.take_if(|entries| entries.is_empty() && history_after.is_none());
        if let Some(group) = stream
            .groups
            .get_mut(group)
            .filter(|_| records_activity && history_after.is_none() && entries.is_some())
        {
            group.set_active(consumer, Some(now_ms));
        }
        cx.settle();
        cx.caller.spend(passed_over, COMPARISON_FUEL);
        if is_new {
            cx.notify(Class::Stream, "xgroup-createconsumer", key);
            cx.replicate(&[b"XGROUP", b"CREATECONSUMER", key, group, consumer]);
        }
        if let Some(entries) = &entries {
            // `NOACK` concerns only new entries.
            let are_all_pending = history_after.is_some() || !query.skips_acknowledgement;
            let pending = if are_all_pending { &entries[..] } else { &entries[..claimed_count] };
            let existing = pending.iter().filter(|(_, fields)| fields.is_some());
            cx.replicate_deliveries(key, group, existing.map(|(id, _)| *id));
            if history_after.is_none() {
                cx.replicate_progress(key, group, false);
            }
        }
        total += entries.as_ref().map_or(0, Vec::len);
        if total > ENTRIES_MAX {
            return Err(Error::REPLY_TOO_LONG);
        }
        found.extend(entries.map(|entries| Found { key, entries, claims }));
    }
    let name = Bytes::copy_from_slice(group);
    let wait = match query.idle_min_ms {
        Some(idle_min_ms) => Wait::Claim(name, idle_min_ms),
        None => Wait::Group(name),
    };
    query.finish(found, &cx.caller, wait, args, out);
    Ok(())
}

fn try_xreadgroup<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    let query = Query::parse(args, view).ok()?;
    let (group_name, consumer) = query.reader?;
    let would_wait = query.timeout_ms.is_some() && !view.caller.is_nested;
    if would_wait || query.idle_min_ms.is_some() || query.ids.iter().any(|id| *id != b">") {
        return None;
    }
    for key in query.keys {
        let stream = view.get::<Stream>(key).ok()??;
        let group = stream.groups.get(group_name)?;
        let seen_ms = group.consumers().get(consumer)?.seen_ms;
        if stream.has_entry_after(group.last_id) || view.now_ms.saturating_sub(seen_ms) >= UNLOGGED_POLLS_MS {
            return None;
        }
    }
    if view.caller.is_beside_log {
        for key in query.keys {
            view.state
                .notes
                .note_poll(ConsumerKey::of(view.caller.db, key, group_name, consumer), view.now_ms);
        }
    }
    Some(NoChange::NullArray)
}

fn check_group(cx: &Context<'_>, key: &[u8], group: &[u8]) -> Result {
    // Earlier versions have errors of their own for a command that was blocked.
    match (cx.get::<Stream>(key), cx.caller.ready_key.is_some() && !cx.view().has_7_4_results()) {
        (Ok(Some(stream)), _) if stream.groups.contains_key(group) => Ok(()),
        (Ok(Some(_)), true) => {
            Err(Error::fixed("NOGROUP the consumer group this client was blocked on no longer exists"))
        }
        (_, true) => Err(Error::fixed("UNBLOCKED the stream key no longer exists")),
        (Ok(_), false) => Err(Error::with_code(
            "NOGROUP",
            format_args!(
                "No such key '{}' or consumer group '{}' in XREADGROUP with GROUP option",
                excerpt(key),
                excerpt(group)
            ),
        )),
        (Err(error), false) => Err(error),
    }
}

/// The result of [`claim_idle`].
#[derive(Default)]
struct Claimed {
    entries: Entries,
    claims: Vec<Claim>,
    /// How many idle entries were no longer in the stream. As in Redis, they stay pending.
    passed_over: usize,
}

/// Gives the reader the entries that have been pending for the longest.
fn claim_idle(stream: &mut Stream, query: &Query<'_>, idle_min_ms: i64, now_ms: i64) -> Option<Claimed> {
    let (name, consumer) = query.reader?;
    let group = stream.groups.get_mut(name)?;
    group.index_by_time();
    let mut claimed = Claimed::default();
    for (time_ms, id) in group.pending_by_time() {
        let idle_ms = now_ms.saturating_sub(time_ms).max(0);
        if idle_ms < idle_min_ms || claimed.entries.len() == query.count {
            break;
        }
        let Some(fields) = stream.entries.get(id) else {
            claimed.passed_over += 1;
            continue;
        };
        claimed.claims.push(Claim { idle_ms, deliveries: group.pending().get(&id)?.count });
        claimed.entries.push((id, Some(fields)));
    }
    for ((id, _), claim) in claimed.entries.iter().zip(&claimed.claims) {
        group.assign(*id, consumer, now_ms, claim.deliveries.saturating_add(1));
    }
    Some(claimed)
}

fn deliver_new(
    stream: &mut Stream,
    query: &Query<'_>,
    count: usize,
    now_ms: i64,
    has_7_4_results: bool,
) -> Option<Entries> {
    let (name, consumer) = query.reader?;
    let group = stream.groups.get(name)?;
    let entries = entries_after(stream, group.last_id, count);
    let ids = entries.iter().map(|(id, _)| *id);
    let entries_read = match has_7_4_results {
        true => progress::entries_read(stream, group, ids),
        false => legacy::entries_read(stream, group, ids),
    };
    let group = stream.groups.get_mut(name)?;
    group.entries_read = entries_read;
    for (id, _) in &entries {
        group.last_id = *id;
        if !query.skips_acknowledgement {
            group.assign(*id, consumer, now_ms, 1);
        }
    }
    Some(entries)
}

/// The consumer's own pending entries.
fn redeliver(stream: &mut Stream, query: &Query<'_>, after: StreamId, now_ms: i64) -> Option<Entries> {
    let (name, consumer) = query.reader?;
    let pending = &stream.groups.get(name)?.consumers().get(consumer)?.pending;
    let ids = pending.range(pending.partition_point(|id| *id <= after)..usize::MAX).take(query.count);
    let entries: Entries = ids.map(|(id, ())| (*id, stream.entries.get(*id))).collect();
    let group = stream.groups.get_mut(name)?;
    for (id, _) in entries.iter().filter(|(_, fields)| fields.is_some()) {
        group.assign(*id, consumer, now_ms, group.pending().get(id)?.count.saturating_add(1));
    }
    Some(entries)
}
