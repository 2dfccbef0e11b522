//! Ranges of a sorted set: by rank, by score, or by member among equal scores.

use std::ops::Range;

use super::reply::write_members;
use crate::args::{Options, integer, rank_range};
use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::garbage::copy_before_removal;
use crate::long_script::LOOKUP_FUEL;
use crate::number::parse_f64;
use crate::output::Output;
use crate::spec::flag::{BLIND, FAST, GROWS, STORE};
use crate::spec::{Keys, Spec};
use crate::store::{Kind, SortedSet};
use crate::trial::NoChange;
use crate::view::View;

pub(in crate::commands) const COMMANDS: &[Spec] = &[
    Spec::read("zrange", -4, Keys::ONE, 0, |view, args, out| list(view, args, out, None)),
    Spec::read("zrevrange", -4, Keys::ONE, 0, |view, args, out| {
        list(view, args, out, Some((By::Rank, true)))
    }),
    Spec::read("zrangebyscore", -4, Keys::ONE, 0, |view, args, out| {
        list(view, args, out, Some((By::Score, false)))
    }),
    Spec::read("zrevrangebyscore", -4, Keys::ONE, 0, |view, args, out| {
        list(view, args, out, Some((By::Score, true)))
    }),
    Spec::read("zrangebylex", -4, Keys::ONE, 0, |view, args, out| {
        list(view, args, out, Some((By::Member, false)))
    }),
    Spec::read("zrevrangebylex", -4, Keys::ONE, 0, |view, args, out| {
        list(view, args, out, Some((By::Member, true)))
    }),
    Spec::write("zrangestore", -5, Keys::TWO, GROWS | STORE, zrangestore),
    Spec::read("zcount", 4, Keys::ONE, FAST, |view, args, out| count(view, args, out, By::Score)),
    Spec::read("zlexcount", 4, Keys::ONE, FAST, |view, args, out| count(view, args, out, By::Member)),
    Spec::write("zremrangebyrank", 4, Keys::ONE, BLIND, |cx, args, out| {
        remove(cx, args, out, By::Rank, "zremrangebyrank")
    })
    .tried_by(|view, args| try_remove(view, args, By::Rank)),
    Spec::write("zremrangebyscore", 4, Keys::ONE, BLIND, |cx, args, out| {
        remove(cx, args, out, By::Score, "zremrangebyscore")
    })
    .tried_by(|view, args| try_remove(view, args, By::Score)),
    Spec::write("zremrangebylex", 4, Keys::ONE, BLIND, |cx, args, out| {
        remove(cx, args, out, By::Member, "zremrangebylex")
    })
    .tried_by(|view, args| try_remove(view, args, By::Member)),
];

/// A longer range is no more work to remove.
const CHARGED_REMOVALS_MAX: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Member,
}

/// A place between members.
#[derive(Clone, Copy)]
enum Cut<'a> {
    Start,
    End,
    Score { score: f64, is_after: bool },
    Member { member: &'a [u8], is_after: bool },
}

impl<'a> Cut<'a> {
    fn parse(by: By, text: &'a [u8], is_upper: bool) -> Result<Cut<'a>> {
        if by == By::Score {
            let exclusive = text.strip_prefix(b"(");
            let score =
                parse_f64(exclusive.unwrap_or(text)).ok_or(Error::fixed("ERR min or max is not a float"))?;
            return Ok(Cut::Score { score, is_after: exclusive.is_some() != is_upper });
        }
        match text {
            b"-" => Ok(Cut::Start),
            b"+" => Ok(Cut::End),
            [b'[', member @ ..] => Ok(Cut::Member { member, is_after: is_upper }),
            [b'(', member @ ..] => Ok(Cut::Member { member, is_after: !is_upper }),
            _ => Err(Error::new("min or max not valid string range item")),
        }
    }

    fn rank_in(self, set: &SortedSet) -> usize {
        match self {
            Cut::Start => 0,
            Cut::End => set.len(),
            Cut::Score { score, is_after } => set.count_below(score, is_after),
            // Among unequal scores members are not in order, and a search would depend on the tree's shape. One over ranks does not.
            Cut::Member { member, is_after } => {
                let is_before = |rank: usize| {
                    set.range(rank..rank + 1)
                        .any(|(other, _)| *other < *member || (is_after && *other == *member))
                };
                let mut ranks = 0..set.len();
                while !ranks.is_empty() {
                    let middle = ranks.start.midpoint(ranks.end);
                    ranks = if is_before(middle) { middle + 1..ranks.end } else { ranks.start..middle };
                }
                ranks.start
            }
        }
    }
}

enum Bounds<'a> {
    Ranks(i64, i64),
    Cuts(Cut<'a>, Cut<'a>),
}

impl<'a> Bounds<'a> {
    fn parse(by: By, lower: &'a [u8], upper: &'a [u8]) -> Result<Bounds<'a>> {
        Ok(match by {
            By::Rank => Bounds::Ranks(integer(lower)?, integer(upper)?),
            _ => Bounds::Cuts(Cut::parse(by, lower, false)?, Cut::parse(by, upper, true)?),
        })
    }

    fn ranks_in(&self, set: &SortedSet) -> Range<usize> {
        match self {
            Bounds::Ranks(start, stop) => rank_range(*start, *stop, set.len()),
            Bounds::Cuts(lower, upper) => {
                let start = lower.rank_in(set);
                start..upper.rank_in(set).max(start)
            }
        }
    }
}

struct Query<'a> {
    bounds: Bounds<'a>,
    is_reversed: bool,
    with_scores: bool,
    /// An offset and a count.
    limit: Option<(i64, i64)>,
}

impl<'a> Query<'a> {
    /// Reads the bounds and what follows them. `fixed` is the kind and direction that the command's name implies.
    fn parse(args: &'a [&'a [u8]], fixed: Option<(By, bool)>) -> Result<Query<'a>> {
        let (mut by, mut is_reversed) = fixed.unwrap_or((By::Rank, false));
        let (mut with_scores, mut limit, mut options) = (false, None, Options(&args[2..]));
        while let Some(word) = options.keyword() {
            match word.as_str() {
                "withscores" => with_scores = true,
                "limit" => limit = Some((options.integer()?, options.integer()?)),
                "rev" if fixed.is_none() && !is_reversed => is_reversed = true,
                "byscore" if fixed.is_none() && by == By::Rank => by = By::Score,
                "bylex" if fixed.is_none() && by == By::Rank => by = By::Member,
                _ => return Err(Error::SYNTAX),
            }
        }
        if by == By::Rank && limit.take().is_some_and(|(_, count)| count != -1) {
            return Err(Error::new(
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if by == By::Member && with_scores {
            return Err(Error::new("syntax error, WITHSCORES not supported in combination with BYLEX"));
        }
        let (lower, upper) =
            if is_reversed && by != By::Rank { (args[1], args[0]) } else { (args[0], args[1]) };
        Ok(Query { bounds: Bounds::parse(by, lower, upper)?, is_reversed, with_scores, limit })
    }

    /// The selected ranks, counted from the lowest member.
    fn ranks_in(&self, set: &SortedSet) -> Range<usize> {
        let mut ranks = self.bounds.ranks_in(set);
        if self.is_reversed && matches!(self.bounds, Bounds::Ranks(..)) {
            ranks = set.len() - ranks.end..set.len() - ranks.start;
        }
        let (offset, count) = self.limit.unwrap_or((0, -1));
        let offset = usize::try_from(offset).unwrap_or(usize::MAX).min(ranks.len());
        let count = usize::try_from(count).unwrap_or(usize::MAX).min(ranks.len() - offset);
        let start = if self.is_reversed { ranks.end - offset - count } else { ranks.start + offset };
        start..start + count
    }
}

fn list(view: View<'_>, args: &[&[u8]], out: &mut Output, fixed: Option<(By, bool)>) -> Result {
    let query = Query::parse(&args[2..], fixed)?;
    match view.get::<SortedSet>(args[1])?.map(|set| set.range(query.ranks_in(set))) {
        Some(members) if query.is_reversed => write_members(members.rev(), query.with_scores, out),
        Some(members) => write_members(members, query.with_scores, out),
        None => out.array(0),
    }
    Ok(())
}

fn zrangestore(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let query = Query::parse(&args[3..], None)?;
    if query.with_scores {
        return Err(Error::SYNTAX);
    }
    let source = cx.get::<SortedSet>(args[2])?;
    let result = source.map(|set| SortedSet::of_distinct(set.range(query.ranks_in(set)))).unwrap_or_default();
    cx.caller.spend(result.len(), LOOKUP_FUEL);
    out.count(result.len());
    cx.store(args[1], result.into_value(), Class::SortedSet, "zrangestore")
}

fn count(view: View<'_>, args: &[&[u8]], out: &mut Output, by: By) -> Result {
    let bounds = Bounds::parse(by, args[2], args[3])?;
    out.count(view.get::<SortedSet>(args[1])?.map_or(0, |set| bounds.ranks_in(set).len()));
    Ok(())
}

fn try_remove<'a>(view: View<'a>, args: &[&[u8]], by: By) -> Option<NoChange<'a>> {
    let bounds = Bounds::parse(by, args[2], args[3]).ok()?;
    let set = view.get::<SortedSet>(args[1]).ok()?;
    NoChange::Zero.when(set.is_none_or(|set| bounds.ranks_in(set).is_empty()))
}

fn remove(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, by: By, event: &str) -> Result {
    let bounds = Bounds::parse(by, args[2], args[3])?;
    let mut ranks = 0..0;
    if let Some(set) = cx.edit::<SortedSet>(args[1])? {
        ranks = bounds.ranks_in(set);
        let copy = copy_before_removal(set, ranks.len());
        set.remove_range(ranks.clone());
        cx.effects.garbage.add_copy(copy);
        cx.caller.spend(ranks.len().min(CHARGED_REMOVALS_MAX), LOOKUP_FUEL);
    }
    if !ranks.is_empty() {
        cx.changed(args[1], Class::SortedSet, event);
        cx.replicate_numbers(&[b"ZREMRANGEBYRANK", args[1]], &[ranks.start, ranks.end - 1]);
    }
    out.count(ranks.len());
    Ok(())
}
