//! Lists.

use super::pop::{MultiPop, first_existing, parse_end, try_multi_pop};
use crate::args::{Options, at_least, integer, non_negative, rank_range, timeout_ms};
use crate::clients::Wait;
use crate::context::{Class, Context};
use crate::error::{Error, Result, excerpt};
use crate::garbage::copy_before_removal;
use crate::long_script::{COMPARISON_FUEL, LOOKUP_FUEL};
use crate::output::Output;
use crate::spec::flag::{BLIND, BLOCKING, FAST, GROWS};
use crate::spec::{Keys, Spec};
use crate::store::End::{self, Back, Front};
use crate::store::{Blob, List};
use crate::trial::NoChange;
use crate::view::View;

const ENDS: [&str; 2] = ["left", "right"];

pub(super) const COMMANDS: &[Spec] = &[
    Spec::write("lpush", -3, Keys::ONE, GROWS | BLIND | FAST, |cx, args, out| push(cx, args, out, Front)),
    Spec::write("rpush", -3, Keys::ONE, GROWS | BLIND | FAST, |cx, args, out| push(cx, args, out, Back)),
    Spec::write("lpushx", -3, Keys::ONE, GROWS | BLIND | FAST, |cx, args, out| pushx(cx, args, out, Front))
        .tried_by(try_pushx),
    Spec::write("rpushx", -3, Keys::ONE, GROWS | BLIND | FAST, |cx, args, out| pushx(cx, args, out, Back))
        .tried_by(try_pushx),
    Spec::write("lpop", -2, Keys::ONE, FAST, |cx, args, out| pop(cx, args, out, Front)).tried_by(try_pop),
    Spec::write("rpop", -2, Keys::ONE, FAST, |cx, args, out| pop(cx, args, out, Back)).tried_by(try_pop),
    Spec::write("blpop", -3, Keys::Range(1, -2, 1), BLOCKING, |cx, args, out| {
        blocking_pop(cx, args, out, Front)
    }),
    Spec::write("brpop", -3, Keys::Range(1, -2, 1), BLOCKING, |cx, args, out| {
        blocking_pop(cx, args, out, Back)
    }),
    Spec::write("lmpop", -4, Keys::Counted(1), 0, |cx, args, out| multi_pop(cx, args, out, false))
        .tried_by(|view, args| try_multi_pop(view, args, ENDS)),
    Spec::write("blmpop", -5, Keys::Counted(2), BLOCKING, |cx, args, out| multi_pop(cx, args, out, true)),
    Spec::write("rpoplpush", 3, Keys::TWO, GROWS, |cx, args, out| {
        transfer(cx, args, out, [Back, Front], None)
    })
    .tried_by(try_transfer),
    Spec::write("brpoplpush", 4, Keys::TWO, GROWS | BLOCKING, |cx, args, out| {
        transfer(cx, args, out, [Back, Front], Some(args[3]))
    }),
    Spec::write("lmove", 5, Keys::TWO, GROWS, lmove).tried_by(try_transfer),
    Spec::write("blmove", 6, Keys::TWO, GROWS | BLOCKING, lmove),
    Spec::read("llen", 2, Keys::ONE, FAST, llen),
    Spec::read("lindex", 3, Keys::ONE, 0, lindex),
    Spec::read("lrange", 4, Keys::ONE, 0, lrange),
    Spec::read("lpos", -3, Keys::ONE, 0, lpos),
    Spec::write("lset", 4, Keys::ONE, GROWS | BLIND, lset),
    Spec::write("linsert", 5, Keys::ONE, GROWS, linsert),
    Spec::write("lrem", 4, Keys::ONE, 0, lrem).tried_by(try_lrem),
    Spec::write("ltrim", 4, Keys::ONE, BLIND, ltrim).tried_by(try_ltrim),
];

/// Returns the list's new length.
fn push_all(cx: &mut Context<'_>, key: &[u8], end: End, items: &[&[u8]]) -> Result<usize> {
    let list = cx.edit_or_create::<List>(key)?;
    list.push_all(end, items.iter());
    let len = list.len();
    cx.changed(key, Class::List, if end == Front { "lpush" } else { "rpush" });
    cx.replicate_with(&[if end == Front { b"LPUSH" } else { b"RPUSH" }, key], items.iter());
    Ok(len)
}

fn take(cx: &mut Context<'_>, key: &[u8], end: End, count: usize) -> Result<Option<Vec<Blob>>> {
    let Some(list) = cx.edit::<List>(key)? else { return Ok(None) };
    let ranks = end.ranks(count, list.len());
    let mut items: Vec<_> = list.range(ranks.clone()).map(|item| Blob::new(&item)).collect();
    list.remove(ranks);
    if end == Back {
        items.reverse();
    }
    if !items.is_empty() {
        cx.changed(key, Class::List, pop_event(end));
        cx.replicate_numbers(&[if end == Front { b"LPOP" } else { b"RPOP" }, key], &[items.len()]);
    }
    Ok(Some(items))
}

fn pop_event(end: End) -> &'static str {
    if end == Front { "lpop" } else { "rpop" }
}

fn push(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, end: End) -> Result {
    out.count(push_all(cx, args[1], end, &args[2..])?);
    Ok(())
}

fn pushx(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, end: End) -> Result {
    let exists = cx.get::<List>(args[1])?.is_some();
    out.count(if exists { push_all(cx, args[1], end, &args[2..])? } else { 0 });
    Ok(())
}

fn try_pushx<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    NoChange::Zero.if_missing(view, &args[1..2])
}

fn pop(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, end: End) -> Result {
    match args[2..] {
        [] => out.optional(take(cx, args[1], end, 1)?.and_then(|mut items| items.pop()).as_deref()),
        [count] => match take(cx, args[1], end, non_negative(count)?)? {
            Some(items) => out.bulks(items.iter().map(|item| &**item)),
            None => out.null_array(),
        },
        _ => return Err(Error::arity(&excerpt(args[0]).to_lowercase())),
    }
    Ok(())
}

fn try_pop<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    let reply = match args[2..] {
        [] => NoChange::Null,
        [count] if non_negative(count).is_ok() => NoChange::NullArray,
        _ => return None,
    };
    reply.if_missing(view, &args[1..2])
}

fn blocking_pop(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, end: End) -> Result {
    let (keys, timeout) = (&args[1..args.len() - 1], timeout_ms(args[args.len() - 1])?);
    if let Some(key) = first_existing::<List>(cx, keys)? {
        out.array(2);
        out.bulk(key);
        out.optional(take(cx, key, end, 1)?.and_then(|mut items| items.pop()).as_deref());
    } else if !cx.caller.block(Wait::List, keys, args, timeout) {
        out.null_array();
    }
    Ok(())
}

fn multi_pop(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, blocks: bool) -> Result {
    let MultiPop { keys, end, count } = MultiPop::parse(&args[1 + usize::from(blocks)..], ENDS)?;
    let timeout = blocks.then(|| timeout_ms(args[1])).transpose()?;
    if let Some(key) = first_existing::<List>(cx, keys)? {
        out.array(2);
        out.bulk(key);
        out.bulks(take(cx, key, end, count)?.unwrap_or_default().iter().map(|item| &**item));
    } else if !timeout.is_some_and(|timeout| cx.caller.block(Wait::List, keys, args, timeout)) {
        out.null_array();
    }
    Ok(())
}

fn lmove(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    transfer(cx, args, out, [parse_end(args[3], ENDS)?, parse_end(args[4], ENDS)?], args.get(5).copied())
}

fn transfer(
    cx: &mut Context<'_>,
    args: &[&[u8]],
    out: &mut Output,
    [from, to]: [End; 2],
    timeout: Option<&[u8]>,
) -> Result {
    let (source, destination, timeout) = (args[1], args[2], timeout.map(timeout_ms).transpose()?);
    let next = |list: &List| list.range(from.ranks(1, list.len())).next().map(|item| Blob::new(&item));
    let Some(item) = cx.get::<List>(source)?.and_then(next) else {
        if !timeout.is_some_and(|timeout| cx.caller.block(Wait::List, &[source], args, timeout)) {
            out.null();
        }
        return Ok(());
    };
    // Pushing first keeps the source if the destination has the wrong type, and keeps a rotated list from ever being empty.
    push_all(cx, destination, to, &[&item])?;
    take(cx, source, from, 1)?;
    out.bulk(&item);
    Ok(())
}

fn try_transfer<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    for end in &args[3..] {
        parse_end(end, ENDS).ok()?;
    }
    NoChange::Null.if_missing(view, &args[1..2])
}

fn llen(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.count(view.get::<List>(args[1])?.map_or(0, List::len));
    Ok(())
}

fn position(list: &List, index: i64) -> Option<usize> {
    usize::try_from(if index < 0 { index + list.len() as i64 } else { index })
        .ok()
        .filter(|at| *at < list.len())
}

fn lindex(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    match view.get::<List>(args[1])? {
        Some(list) => out.optional(
            position(list, integer(args[2])?).and_then(|at| list.range(at..at + 1).next()).as_deref(),
        ),
        None => out.null(),
    }
    Ok(())
}

fn lrange(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (start, stop) = (integer(args[2])?, integer(args[3])?);
    match view.get::<List>(args[1])? {
        Some(list) => out.bulks(list.range(rank_range(start, stop, list.len()))),
        None => out.array(0),
    }
    Ok(())
}

/// The first `count` positions of `item` among the first or last `depth` elements, starting from that end, and how many were compared.
fn positions(list: &List, item: &[u8], from: End, depth: usize, count: usize) -> (Vec<usize>, usize) {
    let mut items = list.compare_each(item).enumerate();
    let ordered = std::iter::from_fn(|| if from == Front { items.next() } else { items.next_back() });
    let found = ordered.take(depth).filter(|(_, is_equal)| *is_equal).map(|(at, _)| at).take(count).collect();
    (found, list.len() - items.len())
}

fn all_if_zero(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}

fn lpos(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (mut rank, mut count, mut depth, mut options) = (1, None, 0, Options(&args[3..]));
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "rank" => rank = options.integer()?,
            "count" => count = Some(at_least(options.bytes()?, 0, "COUNT can't be negative")?),
            "maxlen" => depth = at_least(options.bytes()?, 0, "MAXLEN can't be negative")?,
            _ => return Err(Error::SYNTAX),
        }
    }
    if rank == 0 {
        return Err(Error::new(
            "RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list",
        ));
    }
    let skipped = rank.checked_abs().ok_or(Error::OUT_OF_RANGE)? as usize - 1;
    let from = if rank > 0 { Front } else { Back };
    let (depth, wanted) = (all_if_zero(depth), skipped.saturating_add(count.map_or(1, all_if_zero)));
    let (mut found, compared) = view
        .get::<List>(args[1])?
        .map(|list| positions(list, args[2], from, depth, wanted))
        .unwrap_or_default();
    view.caller.spend(compared, COMPARISON_FUEL);
    found.drain(..skipped.min(found.len()));
    if count.is_some() {
        out.array(found.len());
        found.into_iter().for_each(|at| out.count(at));
    } else {
        out.optional_integer(found.first().map(|at| *at as i64));
    }
    Ok(())
}

fn lset(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let list = cx.edit::<List>(args[1])?.ok_or(Error::NO_SUCH_KEY)?;
    let at = position(list, integer(args[2])?).ok_or(Error::fixed("ERR index out of range"))?;
    list.set(at, args[3]);
    cx.changed(args[1], Class::List, "lset");
    out.ok();
    Ok(())
}

fn linsert(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let is_after = parse_end(args[2], ["before", "after"])? == Back;
    let Some(list) = cx.edit::<List>(args[1])? else {
        out.count(0);
        return Ok(());
    };
    let (pivot, compared) = positions(list, args[3], Front, usize::MAX, 1);
    match pivot.first() {
        Some(at) => {
            list.insert(at + usize::from(is_after), args[4]);
            out.count(list.len());
            cx.changed(args[1], Class::List, "linsert");
        }
        None => out.integer(-1),
    }
    cx.caller.spend(compared, COMPARISON_FUEL);
    Ok(())
}

fn lrem(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let count = integer(args[2])?;
    let mut found = Vec::new();
    if let Some(list) = cx.edit::<List>(args[1])? {
        let from = if count < 0 { Back } else { Front };
        let compared;
        (found, compared) =
            positions(list, args[3], from, usize::MAX, all_if_zero(count.unsigned_abs() as usize));
        found.sort_unstable();
        for run in found.chunk_by(|at, next| at + 1 == *next).rev() {
            list.remove(run[0]..run[0] + run.len());
        }
        cx.caller.spend(compared, COMPARISON_FUEL);
        cx.caller.spend(found.len(), LOOKUP_FUEL);
    }
    if !found.is_empty() {
        cx.changed(args[1], Class::List, "lrem");
        if cx.is_followed() {
            let count = if count < 0 { -1 } else { 1 } * found.len() as i64;
            cx.replicate(&[b"LREM", args[1], count.to_string().as_bytes(), args[3]]);
        }
    }
    out.count(found.len());
    Ok(())
}

/// It does not search a list that exists, since the log would mostly search it again.
fn try_lrem<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    integer(args[2]).ok()?;
    NoChange::Zero.if_missing(view, &args[1..2])
}

fn try_ltrim<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    integer(args[2]).ok()?;
    integer(args[3]).ok()?;
    NoChange::Ok.if_missing(view, &args[1..2])
}

fn ltrim(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (start, stop) = (integer(args[2])?, integer(args[3])?);
    if let Some(list) = cx.edit::<List>(args[1])? {
        let kept = rank_range(start, stop, list.len());
        let copy = copy_before_removal(list, list.len() - kept.len());
        list.remove(kept.end..list.len());
        list.remove(0..kept.start);
        cx.effects.garbage.add_copy(copy);
        cx.changed(args[1], Class::List, "ltrim");
    }
    out.ok();
    Ok(())
}
