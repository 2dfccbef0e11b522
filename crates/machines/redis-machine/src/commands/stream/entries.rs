//! Adding, removing and listing entries.

use super::references::References;
use super::syntax::{INVALID_ID, parse_end, parse_id, parse_start, write_entries, write_id};
use crate::args::{Options, at_least, integer};
use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::long_script::{COMPARISON_FUEL, LOOKUP_FUEL};
use crate::number::parse_u64;
use crate::output::Output;
use crate::spec::flag::{BLIND, FAST, GROWS};
use crate::spec::{Keys, Spec};
use crate::store::{Stream, StreamId};
use crate::view::View;

pub(in crate::commands) const COMMANDS: &[Spec] = &[
    Spec::write("xadd", -5, Keys::ONE, GROWS | BLIND | FAST, xadd),
    Spec::write("xtrim", -4, Keys::ONE, BLIND, xtrim),
    Spec::write("xdel", -3, Keys::ONE, BLIND | FAST, xdel),
    Spec::write("xsetid", -3, Keys::ONE, GROWS | BLIND | FAST, xsetid),
    Spec::read("xlen", 2, Keys::ONE, FAST, xlen),
    Spec::read("xrange", -4, Keys::ONE, 0, |view, args, out| range(view, args, out, false)),
    Spec::read("xrevrange", -4, Keys::ONE, 0, |view, args, out| range(view, args, out, true)),
];

/// Without `LIMIT`, an approximate trim removes at most this many blocks.
const TRIMMED_BLOCKS_MAX: usize = 100;

#[derive(Clone, Copy)]
enum Threshold {
    Length(usize),
    Id(StreamId),
}

/// The options of `XADD` and `XTRIM`.
#[derive(Default)]
struct Trim {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
    must_exist: bool,
    references: Option<References>,
}

impl Trim {
    /// Reads options up to the first argument that is none.
    fn parse(options: &mut Options<'_>, view: View<'_>) -> Result<Trim> {
        let mut trim = Trim::default();
        loop {
            if options.accept("nomkstream") {
                trim.must_exist = true;
            } else if options.accept("limit") {
                trim.limit = Some(at_least(options.bytes()?, 0, "The LIMIT argument must be >= 0.")?);
            } else if options.accept("maxlen") {
                let length = usize::try_from(integer(trim.threshold_argument(options)?)?);
                trim.threshold = Some(Threshold::Length(
                    length.map_err(|_| Error::new("The MAXLEN argument must be >= 0."))?,
                ));
            } else if options.accept("minid") {
                trim.threshold = Some(Threshold::Id(parse_id(trim.threshold_argument(options)?)?));
            } else if view.has_current_commands()
                && trim.references.is_none()
                && let Some(references) = References::accept(options)
            {
                trim.references = Some(references);
            } else if trim.limit.is_some() && !trim.is_approximate {
                return Err(Error::new("syntax error, LIMIT cannot be used without the special ~ option"));
            } else {
                return Ok(trim);
            }
        }
    }

    fn threshold_argument<'a>(&mut self, options: &mut Options<'a>) -> Result<&'a [u8]> {
        if self.threshold.is_some() {
            return Err(Error::new(
                "syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        self.is_approximate = !options.accept("=") && options.accept("~");
        options.bytes()
    }

    /// Returns how many entries were removed. An approximate trim removes whole blocks of `stream-node-max-entries`, as in Redis.
    fn apply(&self, cx: &mut Context<'_>, key: &[u8]) -> Result<usize> {
        let Some(threshold) = self.threshold else { return Ok(0) };
        let block = cx.state.settings.number("stream-node-max-entries").clamp(1, 1 << 30) as usize;
        let Some(stream) = cx.edit::<Stream>(key)? else { return Ok(0) };
        let limit = Some(self.limit.unwrap_or(block * TRIMMED_BLOCKS_MAX))
            .filter(|limit| self.is_approximate && *limit > 0)
            .unwrap_or(usize::MAX);
        let is_old = |id: &StreamId| !matches!(threshold, Threshold::Id(first) if *id >= first);
        let old = || stream.entries.iter().map(|(id, _)| id).take_while(is_old);
        let mut count = match threshold {
            Threshold::Length(len) => stream.len().saturating_sub(len).min(limit),
            Threshold::Id(first) => stream.entries.count_below(first, limit),
        };
        if self.is_approximate {
            let removed_before = stream.entries_added.saturating_sub(stream.len() as u64) as usize % block;
            if count < stream.len() {
                count = count.saturating_sub((removed_before + count) % block);
            }
        }
        let references = self.references.unwrap_or_default();
        let (mut looked_at, groups, mut ids) = (0, stream.groups.len(), Vec::new());
        if references == References::Keep {
            stream.entries.remove_first(count);
        } else {
            ids = old()
                .inspect(|_| looked_at += 1)
                .filter(|id| !references.protect(stream, *id))
                .take(count)
                .collect();
            ids.iter().for_each(|id| references.release(stream, *id));
            if looked_at == ids.len() {
                stream.entries.remove_first(ids.len());
            } else {
                for id in &ids {
                    stream.entries.remove(*id);
                }
            }
            count = ids.len();
        }
        let len = stream.len();
        cx.caller.spend(count, COMPARISON_FUEL);
        cx.caller.spend(looked_at * (1 + groups), LOOKUP_FUEL);
        if count > 0 {
            cx.changed(key, Class::Stream, "xtrim");
            if looked_at == ids.len() {
                cx.replicate_numbers(&[b"XTRIM", key, b"MAXLEN"], &[len]);
            } else {
                cx.replicate_numbers(&[b"XDEL", key], &ids);
            }
            if references == References::Delete {
                cx.replicate_releases(key, &ids);
            }
        }
        Ok(count)
    }
}

/// The id of a new entry, from `*`, `ms-*` or a whole id.
fn choose_id(text: &[u8], last: StreamId, now_ms: i64) -> Result<StreamId> {
    let next = last
        .next()
        .ok_or(Error::fixed("ERR The stream has exhausted the last possible ID, unable to add more items"))?;
    let id = if text == b"*" {
        next.max(StreamId { ms: now_ms.max(0) as u64, sequence: 0 })
    } else if let Some(ms) = text.strip_suffix(b"-*") {
        let ms = parse_u64(ms).ok_or(INVALID_ID)?;
        if ms == next.ms { next } else { StreamId { ms, sequence: 0 } }
    } else {
        Some(parse_id(text)?)
            .filter(|id| *id > StreamId::MIN)
            .ok_or(Error::fixed("ERR The ID specified in XADD must be greater than 0-0"))?
    };
    (id > last).then_some(id).ok_or(Error::fixed(
        "ERR The ID specified in XADD is equal or smaller than the target stream top item",
    ))
}

fn xadd(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (key, mut options) = (args[1], Options(&args[2..]));
    let trim = Trim::parse(&mut options, cx.view())?;
    let Some((id, fields)) =
        options.0.split_first().filter(|(_, fields)| !fields.is_empty() && fields.len() % 2 == 0)
    else {
        return Err(Error::arity("xadd"));
    };
    let last = cx.get::<Stream>(key)?.map(|stream| stream.last_id);
    let id = choose_id(id, last.unwrap_or_default(), cx.now_ms())?;
    if last.is_none() && trim.must_exist {
        out.null();
        return Ok(());
    }
    let stream = cx.edit_or_create::<Stream>(key)?;
    stream.entries.insert(id, fields.iter().copied());
    stream.last_id = id;
    stream.entries_added = stream.entries_added.saturating_add(1);
    cx.changed(key, Class::Stream, "xadd");
    if cx.is_followed() {
        cx.replicate_with(&[b"XADD", key, id.to_string().as_bytes()], fields.iter());
    }
    trim.apply(cx, key)?;
    write_id(id, out);
    Ok(())
}

fn xtrim(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let mut options = Options(&args[2..]);
    let trim = Trim::parse(&mut options, cx.view())?;
    options.finish()?;
    if trim.threshold.is_none() || trim.must_exist {
        return Err(Error::SYNTAX);
    }
    out.count(trim.apply(cx, args[1])?);
    Ok(())
}

fn xdel(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    if cx.view().has_7_4_results() && cx.get::<Stream>(args[1])?.is_none() {
        out.count(0);
        return Ok(());
    }
    let ids = args[2..].iter().map(|id| parse_id(id)).collect::<Result<Vec<_>>>()?;
    let removed =
        cx.edit::<Stream>(args[1])?.map_or(0, |stream| ids.iter().filter(|id| stream.delete(**id)).count());
    if removed > 0 {
        cx.changed(args[1], Class::Stream, "xdel");
    }
    out.count(removed);
    Ok(())
}

fn xsetid(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (id, mut options) = (parse_id(args[2])?, Options(&args[3..]));
    let (mut added, mut max_deleted) = (None, StreamId::MIN);
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "entriesadded" => added = Some(at_least(options.bytes()?, 0, "entries_added must be positive")?),
            "maxdeletedid" => max_deleted = parse_id(options.bytes()?)?,
            _ => return Err(Error::SYNTAX),
        }
    }
    if id < max_deleted {
        return Err(Error::new(
            "The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
        ));
    }
    let stream = cx.edit::<Stream>(args[1])?.ok_or(Error::NO_SUCH_KEY)?;
    if id < stream.max_deleted_id {
        return Err(Error::new("The ID specified in XSETID is smaller than current max_deleted_entry_id"));
    }
    if stream.has_entry_after(id) {
        return Err(Error::new("The ID specified in XSETID is smaller than the target stream top item"));
    }
    if added.is_some_and(|added| added < stream.len()) {
        return Err(Error::new(
            "The entries_added specified in XSETID is smaller than the target stream length",
        ));
    }
    stream.last_id = id;
    stream.entries_added = added.map_or(stream.entries_added, |added| added as u64);
    if max_deleted != StreamId::MIN {
        stream.max_deleted_id = max_deleted;
    }
    cx.changed(args[1], Class::Stream, "xsetid");
    out.ok();
    Ok(())
}

fn xlen(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.count(view.get::<Stream>(args[1])?.map_or(0, Stream::len));
    Ok(())
}

fn range(view: View<'_>, args: &[&[u8]], out: &mut Output, is_reversed: bool) -> Result {
    let (start, end) = if is_reversed { (args[3], args[2]) } else { (args[2], args[3]) };
    let (start, end) = (parse_start(start)?, parse_end(end)?);
    let (mut count, mut options) = (usize::MAX, Options(&args[4..]));
    while options.accept("count") {
        count = usize::try_from(options.integer()?).unwrap_or(0);
    }
    options.finish()?;
    match view.get::<Stream>(args[1])?.map(|stream| &stream.entries) {
        None => out.array(0),
        Some(_) if count == 0 => out.null_array(),
        Some(entries) if is_reversed => {
            write_entries(entries.back_from(end).take_while(|(id, _)| *id >= start).take(count), out)
        }
        Some(entries) => {
            write_entries(entries.starting_at(start).take_while(|(id, _)| *id <= end).take(count), out)
        }
    }
    Ok(())
}
