//! Adding, removing, popping and looking up single members.

use super::reply::write_members;
use crate::args::{Keyword, float, is, non_negative, timeout_ms};
use crate::clients::Wait;
use crate::commands::pop::{MultiPop, first_existing, try_multi_pop};
use crate::commands::scan::{Sample, ScanOptions};
use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::output::Output;
use crate::spec::flag::{BLIND, BLOCKING, FAST, GROWS};
use crate::spec::{Keys, Spec};
use crate::store::End::{self, Back, Front};
use crate::store::{Blob, SortedSet};
use crate::trial::NoChange;
use crate::view::View;

const ENDS: [&str; 2] = ["min", "max"];
const WAITS: u16 = BLOCKING | FAST;

pub(in crate::commands) const COMMANDS: &[Spec] = &[
    Spec::write("zadd", -4, Keys::ONE, GROWS | FAST, zadd).tried_by(try_zadd),
    Spec::write("zincrby", 4, Keys::ONE, GROWS | FAST, zincrby),
    Spec::write("zrem", -3, Keys::ONE, BLIND | FAST, zrem).tried_by(try_zrem),
    Spec::read("zcard", 2, Keys::ONE, FAST, zcard),
    Spec::read("zscore", 3, Keys::ONE, FAST, zscore),
    Spec::read("zmscore", -3, Keys::ONE, FAST, zmscore),
    Spec::read("zrank", 3, Keys::ONE, FAST, |view, args, out| zrank(view, args, out, Front)),
    Spec::read("zrevrank", 3, Keys::ONE, FAST, |view, args, out| zrank(view, args, out, Back)),
    Spec::read("zrandmember", -2, Keys::ONE, 0, zrandmember),
    Spec::read("zscan", -3, Keys::ONE, 0, zscan),
    Spec::write("zpopmin", -2, Keys::ONE, FAST, |cx, args, out| pop(cx, args, out, Front)).tried_by(try_pop),
    Spec::write("zpopmax", -2, Keys::ONE, FAST, |cx, args, out| pop(cx, args, out, Back)).tried_by(try_pop),
    Spec::write("bzpopmin", -3, Keys::Range(1, -2, 1), WAITS, |cx, args, out| {
        blocking_pop(cx, args, out, Front)
    }),
    Spec::write("bzpopmax", -3, Keys::Range(1, -2, 1), WAITS, |cx, args, out| {
        blocking_pop(cx, args, out, Back)
    }),
    Spec::write("zmpop", -4, Keys::Counted(1), 0, |cx, args, out| multi_pop(cx, args, out, false))
        .tried_by(|view, args| try_multi_pop(view, args, ENDS)),
    Spec::write("bzmpop", -5, Keys::Counted(2), BLOCKING, |cx, args, out| multi_pop(cx, args, out, true)),
];

pub(in crate::commands) const CURRENT: &[Spec] = &[
    Spec::read("zrank", -3, Keys::ONE, FAST, |view, args, out| zrank(view, args, out, Front)),
    Spec::read("zrevrank", -3, Keys::ONE, FAST, |view, args, out| zrank(view, args, out, Back)),
];

/// The options of `ZADD`.
#[derive(Clone, Copy, Default)]
pub(in crate::commands) struct AddOptions {
    pub(in crate::commands) only_new: bool,
    pub(in crate::commands) only_existing: bool,
    pub(in crate::commands) counts_changes: bool,
    only_greater: bool,
    only_less: bool,
    increments: bool,
}

impl AddOptions {
    /// Notes an option. Returns false if `word` is none.
    fn accept(&mut self, word: &[u8]) -> bool {
        match Keyword::new(word).as_str() {
            "nx" => self.only_new = true,
            "xx" => self.only_existing = true,
            "gt" => self.only_greater = true,
            "lt" => self.only_less = true,
            "ch" => self.counts_changes = true,
            "incr" => self.increments = true,
            _ => return false,
        }
        true
    }

    /// The score that a member gets; `None` if the options forbid the update.
    fn new_score(self, old: Option<f64>, given: f64) -> Result<Option<f64>> {
        let Some(old) = old else { return Ok((!self.only_existing).then_some(given)) };
        let new = if self.increments { old + given } else { given };
        if new.is_nan() && !self.only_new {
            return Err(Error::new("resulting score is not a number (NaN)"));
        }
        let is_forbidden =
            self.only_new || (self.only_greater && new <= old) || (self.only_less && new >= old);
        Ok((!is_forbidden).then_some(new))
    }
}

/// The options of `ZADD`, and its scores and members.
fn parse_zadd<'s, 'a>(args: &'s [&'a [u8]]) -> Result<(AddOptions, &'s [[&'a [u8]; 2]])> {
    let mut options = AddOptions::default();
    let option_count = args[2..].iter().take_while(|word| options.accept(word)).count();
    let (pairs @ [_, ..], []) = args[2 + option_count..].as_chunks() else { return Err(Error::SYNTAX) };
    if options.only_new && options.only_existing {
        return Err(Error::new("XX and NX options at the same time are not compatible"));
    }
    if [options.only_new, options.only_greater, options.only_less]
        .into_iter()
        .filter(|is_set| *is_set)
        .count()
        > 1
    {
        return Err(Error::new("GT, LT, and/or NX options at the same time are not compatible"));
    }
    if options.increments && pairs.len() > 1 {
        return Err(Error::new("INCR option supports a single increment-element pair"));
    }
    Ok((options, pairs))
}

fn try_zadd<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    let (options, pairs) = parse_zadd(args).ok()?;
    let set = view.get::<SortedSet>(args[1]).ok()?;
    if options.increments {
        return None;
    }
    for [score, member] in pairs {
        let old = set.and_then(|set| set.score(member));
        let new = options.new_score(old, parse_score(view, score).ok()?).ok()?;
        if new.is_some() && new != old {
            return None;
        }
    }
    Some(NoChange::Zero)
}

fn zadd(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (options, pairs) = parse_zadd(args)?;
    let members = pairs
        .iter()
        .map(|[score, member]| Ok((*member, parse_score(cx.view(), score)?)))
        .collect::<Result<Vec<_>>>()?;
    add_members(cx, args[1], &members, options, out)
}

/// From `Feature::Redis74Results` on, a number that is too small to tell from 0 is refused.
fn parse_score(view: View<'_>, text: &[u8]) -> Result<f64> {
    let score = float(text)?;
    let mut mantissa = text.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    if score == 0.0 && view.has_7_4_results() && mantissa.any(|byte| matches!(byte, b'1'..=b'9')) {
        return Err(Error::NOT_FLOAT);
    }
    Ok(score)
}

fn zincrby(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let increment = parse_score(cx.view(), args[2])?;
    add_members(
        cx,
        args[1],
        &[(args[3], increment)],
        AddOptions { increments: true, ..AddOptions::default() },
        out,
    )
}

pub(in crate::commands) fn add_members(
    cx: &mut Context<'_>,
    key: &[u8],
    members: &[(&[u8], f64)],
    options: AddOptions,
    out: &mut Output,
) -> Result {
    let set = if options.only_existing {
        cx.edit::<SortedSet>(key)?
    } else {
        Some(cx.edit_or_create::<SortedSet>(key)?)
    };
    let (mut added, mut changed, mut last_score) = (0, 0, Ok(None));
    if let Some(set) = set {
        set.update_all(members.iter().copied(), |old, given| {
            // Only an increment can fail or is answered with its score, and it has a single member.
            last_score = options.new_score(old, given);
            let score = last_score.clone().ok().flatten().filter(|score| Some(*score) != old)?;
            added += usize::from(old.is_none());
            changed += 1;
            Some(score)
        });
    }
    let last_score = last_score?;
    if changed > 0 {
        cx.changed(key, Class::SortedSet, if options.increments { "zincr" } else { "zadd" });
        cx.replicate_scores(key, members.iter().map(|(member, _)| *member));
    }
    if options.increments {
        out.optional_double(last_score);
    } else {
        out.count(if options.counts_changes { changed } else { added });
    }
    Ok(())
}

fn zrem(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let removed = cx.edit::<SortedSet>(args[1])?.map_or(0, |set| set.remove_all(&args[2..]));
    if removed > 0 {
        cx.changed(args[1], Class::SortedSet, "zrem");
    }
    out.count(removed);
    Ok(())
}

fn try_zrem<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    let Some(set) = view.get::<SortedSet>(args[1]).ok()? else { return Some(NoChange::Zero) };
    NoChange::Zero.when(args[2..].iter().all(|member| set.score(member).is_none()))
}

fn zcard(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.count(view.get::<SortedSet>(args[1])?.map_or(0, SortedSet::len));
    Ok(())
}

fn zscore(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.optional_double(view.get::<SortedSet>(args[1])?.and_then(|set| set.score(args[2])));
    Ok(())
}

fn zmscore(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.array(args.len() - 2);
    match view.get::<SortedSet>(args[1])? {
        Some(set) => set.scores(&args[2..]).into_iter().for_each(|score| out.optional_double(score)),
        None => args[2..].iter().for_each(|_| out.null()),
    }
    Ok(())
}

fn zrank(view: View<'_>, args: &[&[u8]], out: &mut Output, from: End) -> Result {
    let rank = |set: &SortedSet| {
        set.rank(args[2]).map(|rank| if from == Front { rank } else { set.len() - 1 - rank })
    };
    let with_score = match args[3..] {
        [] => false,
        [option] if is(option, "withscore") => true,
        _ => return Err(Error::SYNTAX),
    };
    let set = view.get::<SortedSet>(args[1])?;
    match set.and_then(rank) {
        rank if !with_score => out.optional_integer(rank.map(|rank| rank as i64)),
        None => out.null_array(),
        Some(rank) => {
            out.array(2);
            out.count(rank);
            out.optional_double(set.and_then(|set| set.score(args[2])));
        }
    }
    Ok(())
}

fn zrandmember(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let sample = (args.len() > 2).then(|| Sample::parse(&args[2..], Some("withscores"))).transpose()?;
    let set = view.get::<SortedSet>(args[1])?;
    let (len, at) =
        (set.map_or(0, SortedSet::len), |rank: usize| set.and_then(|set| set.range(rank..rank + 1).next()));
    match sample {
        Some(sample) => {
            let members: Vec<_> = sample.ranks(view.caller, len).into_iter().filter_map(at).collect();
            write_members(members.into_iter(), sample.with_values, out);
        }
        None => out.optional(at(view.caller.random(len)).map(|(member, _)| member).as_deref()),
    }
    Ok(())
}

fn zscan(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let options = ScanOptions::parse(&args[2..], view.has_current_commands().then_some("noscores"))?;

    let (next, mut members): (u64, Vec<_>) = match view.get::<SortedSet>(args[1])? {
        Some(set) if !options.is_one_step(set.len()) => set.scan(options.cursor, options.count),
        set => (0, set.into_iter().flat_map(SortedSet::iter).collect()),
    };
    members.retain(|(member, _)| options.matches(member));
    ScanOptions::start_reply(next, out);
    if options.has_only_names {
        out.bulks(members.iter().map(|(member, _)| *member));
        return Ok(());
    }
    out.array(members.len() * 2);
    for (member, score) in members {
        let score = out.notation.format(score);
        out.field_bytes(&member).text(&score);
    }
    Ok(())
}

fn take(cx: &mut Context<'_>, key: &[u8], end: End, count: usize) -> Result<Vec<(Blob, f64)>> {
    let Some(set) = cx.edit::<SortedSet>(key)? else { return Ok(Vec::new()) };
    let ranks = end.ranks(count, set.len());
    let mut members: Vec<_> =
        set.range(ranks.clone()).map(|(member, score)| (Blob::new(&member), score)).collect();
    set.remove_range(ranks);
    if end == Back {
        members.reverse();
    }
    if !members.is_empty() {
        cx.changed(key, Class::SortedSet, if end == Front { "zpopmin" } else { "zpopmax" });
        cx.replicate_numbers(&[if end == Front { b"ZPOPMIN" } else { b"ZPOPMAX" }, key], &[members.len()]);
    }
    Ok(members)
}

fn write_flat(members: &[(Blob, f64)], out: &mut Output) {
    members.iter().for_each(|(member, score)| out.field_bytes(member).double(*score));
}

fn pop(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, end: End) -> Result {
    match args[2..] {
        [] => {
            let members = take(cx, args[1], end, 1)?;
            out.array(members.len() * 2);
            write_flat(&members, out);
        }
        [count] => write_members(
            take(cx, args[1], end, non_negative(count)?)?.iter().map(|(member, score)| (&**member, *score)),
            true,
            out,
        ),
        _ => return Err(Error::SYNTAX),
    }
    Ok(())
}

fn try_pop<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    match args[2..] {
        [] => {}
        [count] if non_negative(count).is_ok() => {}
        _ => return None,
    }
    NoChange::EmptyArray.if_missing(view, &args[1..2])
}

fn blocking_pop(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, end: End) -> Result {
    let (keys, timeout) = (&args[1..args.len() - 1], timeout_ms(args[args.len() - 1])?);
    if let Some(key) = first_existing::<SortedSet>(cx, keys)? {
        out.array(3);
        out.bulk(key);
        write_flat(&take(cx, key, end, 1)?, out);
    } else if !cx.caller.block(Wait::SortedSet, keys, args, timeout) {
        out.null_array();
    }
    Ok(())
}

fn multi_pop(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, blocks: bool) -> Result {
    let MultiPop { keys, end, count } = MultiPop::parse(&args[1 + usize::from(blocks)..], ENDS)?;
    let timeout = blocks.then(|| timeout_ms(args[1])).transpose()?;
    if let Some(key) = first_existing::<SortedSet>(cx, keys)? {
        let members = take(cx, key, end, count)?;
        out.array(2);
        out.field_bytes(key).array(members.len());
        for member in members {
            out.array(2);
            write_flat(&[member], out);
        }
    } else if !timeout.is_some_and(|timeout| cx.caller.block(Wait::SortedSet, keys, args, timeout)) {
        out.null_array();
    }
    Ok(())
}
