//! Union, intersection and difference of sorted sets. A plain set counts as one whose scores are all 1.

use super::reply::write_members;
use crate::args::{Options, integer};
use crate::commands::set::{cardinality_limit, first_passing};
use crate::context::{Class, Context};
use crate::error::{Error, Result, excerpt};
use crate::long_script::LOOKUP_FUEL;
use crate::number::parse_f64;
use crate::output::Output;
use crate::spec::flag::{GROWS, STORE};
use crate::spec::{Keys, Spec};
use crate::store::{Element, Kind, Set, SortedSet, Value, chunks};
use crate::view::View;

const STORED: Keys = Keys::DestinationAndCounted;

pub(in crate::commands) const COMMANDS: &[Spec] = &[
    Spec::read("zunion", -3, Keys::Counted(1), 0, |view, args, out| list(view, args, out, Operation::Union)),
    Spec::read("zinter", -3, Keys::Counted(1), 0, |view, args, out| {
        list(view, args, out, Operation::Intersection)
    }),
    Spec::read("zdiff", -3, Keys::Counted(1), 0, |view, args, out| {
        list(view, args, out, Operation::Difference)
    }),
    Spec::read("zintercard", -3, Keys::Counted(1), 0, zintercard),
    Spec::write("zunionstore", -4, STORED, GROWS | STORE, |cx, args, out| {
        store(cx, args, out, Operation::Union)
    }),
    Spec::write("zinterstore", -4, STORED, GROWS | STORE, |cx, args, out| {
        store(cx, args, out, Operation::Intersection)
    }),
    Spec::write("zdiffstore", -4, STORED, GROWS | STORE, |cx, args, out| {
        store(cx, args, out, Operation::Difference)
    }),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Union,
    Intersection,
    Difference,
}

#[derive(Clone, Copy)]
struct Operand<'a> {
    plain: Option<&'a Set>,
    sorted: Option<&'a SortedSet>,
    weight: f64,
}

/// Infinity times zero, and the sum of both infinities, count as zero.
fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

impl<'a> Operand<'a> {
    fn len(&self) -> usize {
        self.plain.map_or(0, Set::len) + self.sorted.map_or(0, SortedSet::len)
    }

    /// The weighted score of each of `members` that it has. It may be NaN.
    fn scores(&self, members: &[(Element<'_>, f64)]) -> Vec<Option<f64>> {
        let names = Vec::from_iter(members.iter().map(|(member, _)| &**member));
        let mut scores = match (self.plain, self.sorted) {
            (Some(set), _) => set.contains_each(&names).into_iter().map(|has| has.then_some(1.0)).collect(),
            (_, Some(set)) => set.scores(&names),
            _ => vec![None; names.len()],
        };
        scores.iter_mut().flatten().for_each(|score| *score *= self.weight);
        scores
    }

    fn members(self) -> impl Iterator<Item = (Element<'a>, f64)> {
        let plain = self.plain.into_iter().flat_map(Set::iter).map(|member| (member, 1.0));
        let members = plain.chain(self.sorted.into_iter().flat_map(SortedSet::iter));
        members.map(move |(member, score)| (member, or_zero(score * self.weight)))
    }
}

/// Reads the number of keys at `args[at]` and the keys, and returns the options after them.
fn operands<'a, 'b>(
    view: View<'a>,
    args: &'b [&'b [u8]],
    at: usize,
) -> Result<(Vec<Operand<'a>>, Options<'b>)> {
    let count = usize::try_from(integer(args[at])?).unwrap_or(0);
    if count == 0 {
        return Err(Error::new(format_args!(
            "at least 1 input key is needed for '{}' command",
            excerpt(args[0]).to_lowercase()
        )));
    }
    let (keys, rest) = args[at + 1..].split_at_checked(count).ok_or(Error::SYNTAX)?;
    let operand = |key: &&[u8]| match view.entry(key).map(|entry| &entry.value) {
        value @ (None | Some(Value::Set(_) | Value::SortedSet(_))) => {
            Ok(Operand { plain: value.and_then(Set::of), sorted: value.and_then(SortedSet::of), weight: 1.0 })
        }
        Some(_) => Err(Error::WRONG_TYPE),
    };
    Ok((keys.iter().map(operand).collect::<Result<_>>()?, Options(rest)))
}

type Aggregate = fn(f64, f64) -> f64;

const SUM: Aggregate = |left, right| or_zero(left + right);

/// Computes the result, and says whether `WITHSCORES` was given.
fn combine(view: View<'_>, args: &[&[u8]], at: usize, operation: Operation) -> Result<(SortedSet, bool)> {
    let (mut operands, mut options) = operands(view, args, at)?;
    let (mut aggregate, mut with_scores) = (SUM, false);
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "withscores" => with_scores = true,
            "weights" if operation != Operation::Difference => {
                for operand in &mut operands {
                    operand.weight =
                        parse_f64(options.bytes()?).ok_or(Error::fixed("ERR weight value is not a float"))?;
                }
            }
            "aggregate" if operation != Operation::Difference => {
                aggregate = match options.keyword().ok_or(Error::SYNTAX)?.as_str() {
                    "sum" => SUM,
                    "min" => |left, right| if right < left { right } else { left },
                    "max" => |left, right| if right > left { right } else { left },
                    _ => return Err(Error::SYNTAX),
                }
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    let result = match operation {
        Operation::Union => union(view, &mut operands, aggregate),
        Operation::Intersection => {
            SortedSet::of_distinct(intersect(view, &mut operands, aggregate, usize::MAX))
        }
        Operation::Difference => difference(view, &operands),
    };
    Ok((result, with_scores))
}

fn union(view: View<'_>, operands: &mut [Operand<'_>], aggregate: Aggregate) -> SortedSet {
    // Redis adds up the smallest set first, which matters among infinities.
    if view.is_redis_7_4() {
        operands.sort_by_key(Operand::len);
    }
    view.caller.spend(operands.iter().map(Operand::len).sum(), LOOKUP_FUEL);
    let mut result = SortedSet::default();
    result.update_all(operands.iter().flat_map(|operand| operand.members()), |old, score| {
        Some(old.map_or(score, |old| aggregate(old, score)))
    });
    result
}

/// The first `limit` common members.
fn intersect<'a>(
    view: View<'a>,
    operands: &mut [Operand<'a>],
    aggregate: Aggregate,
    limit: usize,
) -> impl Iterator<Item = (Element<'a>, f64)> {
    operands.sort_by_key(Operand::len);
    let is_redis_7_4 = view.is_redis_7_4();
    first_passing(operands[0].members(), limit, move |members| {
        view.caller.spend(members.len(), LOOKUP_FUEL);
        for other in &operands[1..] {
            view.caller.spend(members.len(), LOOKUP_FUEL);
            let mut scores = other.scores(members).into_iter();
            members.retain_mut(|(_, total)| {
                let Some(score) = scores.next().flatten() else { return false };
                *total = aggregate(*total, if is_redis_7_4 { score } else { or_zero(score) });
                true
            });
        }
    })
}

fn difference(view: View<'_>, operands: &[Operand<'_>]) -> SortedSet {
    let (first, others) = (operands[0], &operands[1..]);
    let total_len = operands.iter().map(Operand::len).sum::<usize>();
    // A script pays for reading all operands where that takes fewer lookups than searching them would.
    view.caller.spend(
        if total_len < first.len() * (operands.len() / 2) { total_len } else { first.len() },
        LOOKUP_FUEL,
    );
    let is_read = |other: &&Operand<'_>| other.len() < first.len() / 2;
    let searched = Vec::from_iter(others.iter().filter(|other| !is_read(other)));
    let mut result = match first.sorted.filter(|_| searched.is_empty()) {
        // The result shares its blocks.
        Some(set) => set.clone(),
        None => SortedSet::of_distinct(first_passing(first.members(), usize::MAX, |members| {
            for other in &searched {
                let mut scores = other.scores(members).into_iter();
                members.retain(|_| scores.next().flatten().is_none());
            }
        })),
    };
    let removed = others.iter().filter(is_read).flat_map(|other| other.members()).map(|(member, _)| member);
    for members in chunks(removed, |member| member.len()) {
        result.remove_all(&members);
    }
    result
}

fn list(view: View<'_>, args: &[&[u8]], out: &mut Output, operation: Operation) -> Result {
    let (result, with_scores) = combine(view, args, 1, operation)?;
    write_members(result.iter(), with_scores, out);
    Ok(())
}

fn store(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, operation: Operation) -> Result {
    let (result, false) = combine(cx.view(), args, 2, operation)? else { return Err(Error::SYNTAX) };
    out.count(result.len());
    cx.store(args[1], result.into_value(), Class::SortedSet, &excerpt(args[0]).to_lowercase())
}

fn zintercard(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (mut operands, options) = operands(view, args, 1)?;
    out.count(intersect(view, &mut operands, SUM, cardinality_limit(options)?).count());
    Ok(())
}
