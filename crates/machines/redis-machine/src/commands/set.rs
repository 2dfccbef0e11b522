//! Sets.

use super::scan::{Sample, ScanOptions};
use crate::args::{Options, at_least, non_negative};
use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::long_script::LOOKUP_FUEL;
use crate::output::Output;
use crate::spec::flag::{BLIND, FAST, GROWS, MAY_GROW, STORE};
use crate::spec::{Keys, Spec};
use crate::store::{CHUNK_LEN_MAX, Element, Kind, Set, chunks};
use crate::trial::NoChange;
use crate::view::{Caller, View};

pub(super) const COMMANDS: &[Spec] = &[
    Spec::write("sadd", -3, Keys::ONE, GROWS | BLIND | FAST, sadd).tried_by(try_sadd),
    Spec::write("srem", -3, Keys::ONE, BLIND | FAST, srem).tried_by(try_srem),
    Spec::write("smove", 4, Keys::TWO, MAY_GROW | FAST, smove),
    Spec::write("spop", -2, Keys::ONE, FAST, spop).tried_by(try_spop),
    Spec::read("scard", 2, Keys::ONE, FAST, scard),
    Spec::read("sismember", 3, Keys::ONE, FAST, sismember),
    Spec::read("smismember", -3, Keys::ONE, FAST, smismember),
    Spec::read("smembers", 2, Keys::ONE, 0, smembers),
    Spec::read("srandmember", -2, Keys::ONE, 0, srandmember),
    Spec::read("sscan", -3, Keys::ONE, 0, sscan),
    Spec::read("sinter", -2, Keys::ALL, 0, |view, args, out| reply_with(view, args, out, intersection)),
    Spec::read("sunion", -2, Keys::ALL, 0, |view, args, out| reply_with(view, args, out, union)),
    Spec::read("sdiff", -2, Keys::ALL, 0, |view, args, out| reply_with(view, args, out, difference)),
    Spec::read("sintercard", -3, Keys::Counted(1), 0, sintercard),
    Spec::write("sinterstore", -3, Keys::ALL, GROWS | STORE, |cx, args, out| {
        store(cx, args, out, intersection, "sinterstore")
    }),
    Spec::write("sunionstore", -3, Keys::ALL, GROWS | STORE, |cx, args, out| {
        store(cx, args, out, union, "sunionstore")
    }),
    Spec::write("sdiffstore", -3, Keys::ALL, GROWS | STORE, |cx, args, out| {
        store(cx, args, out, difference, "sdiffstore")
    }),
];

fn add_members(cx: &mut Context<'_>, key: &[u8], members: &[&[u8]]) -> Result<usize> {
    let set = cx.edit_or_create::<Set>(key)?;
    let added = set.insert_all(members.iter());
    if added > 0 {
        cx.changed(key, Class::Set, "sadd");
    }
    Ok(added)
}

fn remove_members(cx: &mut Context<'_>, key: &[u8], members: &[&[u8]]) -> Result<usize> {
    let removed = cx.edit::<Set>(key)?.map_or(0, |set| set.remove_all(members));
    if removed > 0 {
        cx.changed(key, Class::Set, "srem");
    }
    Ok(removed)
}

fn sadd(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.count(add_members(cx, args[1], &args[2..])?);
    Ok(())
}

fn srem(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.count(remove_members(cx, args[1], &args[2..])?);
    Ok(())
}

fn try_sadd<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    let set = view.get::<Set>(args[1]).ok()??;
    NoChange::Zero.when(args[2..].iter().all(|member| set.contains(member)))
}

fn try_srem<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    let Some(set) = view.get::<Set>(args[1]).ok()? else { return Some(NoChange::Zero) };
    NoChange::Zero.when(!args[2..].iter().any(|member| set.contains(member)))
}

fn smove(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (source, destination) = (args[1], args[2]);
    let mut is_member = false;
    if let Some(set) = cx.get::<Set>(source)? {
        cx.get::<Set>(destination)?;
        is_member = set.contains(args[3]);
    }
    if is_member && source != destination {
        remove_members(cx, source, &args[3..])?;
        cx.settle();
        add_members(cx, destination, &args[3..])?;
    }
    out.flag(is_member);
    Ok(())
}

fn spop(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let count = match args[2..] {
        [] => None,
        [count] => Some(non_negative(count)?),
        _ => return Err(Error::SYNTAX),
    };
    let len = cx.get::<Set>(args[1])?.map_or(0, Set::len);
    let ranks: Vec<_> = (0..len.min(count.unwrap_or(1))).map(|taken| cx.caller.random(len - taken)).collect();
    let members = cx
        .edit::<Set>(args[1])?
        .map_or_else(Vec::new, |set| ranks.iter().map(|rank| set.remove_at(*rank)).collect());
    if !members.is_empty() {
        cx.changed(args[1], Class::Set, "spop");
        cx.replicate_with(&[b"SREM", args[1]], members.iter());
    }
    match count {
        Some(_) => write_set(members, out),
        None => out.optional(members.first().map(|member| &**member)),
    }
    Ok(())
}

fn try_spop<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    let reply = match args[2..] {
        [] => NoChange::Null,
        [count] if non_negative(count).is_ok() => NoChange::EmptySet,
        _ => return None,
    };
    reply.if_missing(view, &args[1..2])
}

fn write_set(members: Vec<impl AsRef<[u8]>>, out: &mut Output) {
    out.set(members.len());
    members.into_iter().for_each(|member| out.bulk(member.as_ref()));
}

fn scard(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.count(view.get::<Set>(args[1])?.map_or(0, Set::len));
    Ok(())
}

fn sismember(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.flag(view.get::<Set>(args[1])?.is_some_and(|set| set.contains(args[2])));
    Ok(())
}

fn smismember(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.array(args.len() - 2);
    match view.get::<Set>(args[1])? {
        Some(set) => set.contains_each(&args[2..]).into_iter().for_each(|flag| out.flag(flag)),
        None => args[2..].iter().for_each(|_| out.flag(false)),
    }
    Ok(())
}

fn smembers(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    write_set(view.get::<Set>(args[1])?.map_or_else(Vec::new, Set::listing), out);
    Ok(())
}

fn srandmember(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let sample = (args.len() > 2).then(|| Sample::parse(&args[2..], None)).transpose()?;
    let set = view.get::<Set>(args[1])?;
    let (len, at) =
        (set.map_or(0, Set::len), |rank: usize| set.and_then(|set| set.range(rank..rank + 1).next()));
    match sample {
        Some(sample) => {
            out.bulks(sample.ranks(view.caller, len).into_iter().map(|rank| at(rank).unwrap_or_default()))
        }
        None => out.optional(at(view.caller.random(len)).as_deref()),
    }
    Ok(())
}

fn sscan(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let options = ScanOptions::parse(&args[2..], None)?;

    let (next, mut members) = match view.get::<Set>(args[1])? {
        Some(set) if !options.is_one_step(set.len()) => set.scan(options.cursor, options.count),
        set => (0, set.map_or_else(Vec::new, Set::listing)),
    };
    members.retain(|member| options.matches(member));
    ScanOptions::start_reply(next, out);
    out.bulks(members.into_iter());
    Ok(())
}

type Operation = fn(&[Option<&Set>], &Caller<'_>) -> Set;

fn operands<'a>(view: View<'a>, keys: &[&[u8]]) -> Result<Vec<Option<&'a Set>>> {
    keys.iter().map(|key| view.get::<Set>(key)).collect()
}

/// Keeps the members that are in `set`, or those that are not.
fn filter(members: &mut Vec<Element<'_>>, set: &Set, keeps_common: bool) {
    let mut flags = set.contains_each(members).into_iter();
    members.retain(|_| flags.next() == Some(keeps_common));
}

/// The first `limit` of `elements` that `filter` leaves in the lists that it gets. It takes no element beyond the last of those.
pub(super) fn first_passing<T>(
    mut elements: impl Iterator<Item = T>,
    mut limit: usize,
    mut filter: impl FnMut(&mut Vec<T>),
) -> impl Iterator<Item = T> {
    let lists = std::iter::from_fn(move || {
        let mut list = Vec::from_iter(elements.by_ref().take(limit.min(CHUNK_LEN_MAX)));
        (!list.is_empty()).then(|| {
            filter(&mut list);
            limit -= list.len();
            list
        })
    });
    lists.flatten()
}

fn common_members<'a>(
    sets: &[Option<&'a Set>],
    limit: usize,
    caller: &Caller<'_>,
) -> impl Iterator<Item = Element<'a>> {
    let smallest = sets.iter().copied().min_by_key(|set| set.map(Set::len)).flatten();
    let is_other = move |set: &&&Set| smallest.is_some_and(|smallest| !std::ptr::eq(**set, smallest));
    first_passing(smallest.into_iter().flat_map(Set::iter), limit, move |members| {
        caller.spend(members.len() * sets.len(), LOOKUP_FUEL);
        sets.iter().flatten().filter(is_other).for_each(|set| filter(members, set, true));
    })
}

fn intersection(sets: &[Option<&Set>], caller: &Caller<'_>) -> Set {
    common_members(sets, usize::MAX, caller).collect()
}

fn union(sets: &[Option<&Set>], caller: &Caller<'_>) -> Set {
    // The result shares the blocks of the largest.
    let mut sets: Vec<_> = sets.iter().flatten().collect();
    sets.sort_by_key(|set| set.len());
    let mut all = sets.pop().map(|set| Set::clone(set)).unwrap_or_default();
    caller.spend(sets.iter().map(|set| set.len()).sum(), LOOKUP_FUEL);
    all.insert_all(sets.iter().flat_map(|set| set.iter()));
    all
}

fn difference(sets: &[Option<&Set>], caller: &Caller<'_>) -> Set {
    let (mut first, others) = (sets[0].cloned().unwrap_or_default(), sets[1..].iter().flatten());
    // Whichever takes fewer lookups.
    let (to_keep, to_remove) =
        (first.len() * others.clone().count(), others.clone().map(|set| set.len()).sum());
    caller.spend(to_keep.min(to_remove), LOOKUP_FUEL);
    if to_keep < to_remove {
        let is_own = |members: &mut Vec<_>| others.clone().for_each(|set| filter(members, set, false));
        return first_passing(first.iter(), usize::MAX, is_own).collect();
    }
    for members in chunks(others.flat_map(|set| set.iter()), |member| member.len()) {
        first.remove_all(&members);
    }
    first
}

fn reply_with(view: View<'_>, args: &[&[u8]], out: &mut Output, operation: Operation) -> Result {
    write_set(operation(&operands(view, &args[1..])?, view.caller).listing(), out);
    Ok(())
}

fn store(
    cx: &mut Context<'_>,
    args: &[&[u8]],
    out: &mut Output,
    operation: Operation,
    event: &str,
) -> Result {
    let result = operation(&operands(cx.view(), &args[2..])?, &cx.caller);
    out.count(result.len());
    cx.store(args[1], result.into_value(), Class::Set, event)
}

fn sintercard(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let key_count = at_least(args[1], 1, "numkeys should be greater than 0")?;
    let (keys, rest) = args[2..]
        .split_at_checked(key_count)
        .ok_or(Error::fixed("ERR Number of keys can't be greater than number of args"))?;
    let limit = cardinality_limit(Options(rest))?;
    out.count(common_members(&operands(view, keys)?, limit, view.caller).count());
    Ok(())
}

/// Reads `[LIMIT count]`, where 0 is no limit.
pub(super) fn cardinality_limit(mut options: Options<'_>) -> Result<usize> {
    let mut limit = 0;
    while options.accept("limit") {
        limit = at_least(options.bytes()?, 0, "LIMIT can't be negative")?;
    }
    options.finish()?;
    Ok(if limit == 0 { usize::MAX } else { limit })
}
