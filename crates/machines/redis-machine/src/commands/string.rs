//! Strings and counters.

use state_machine::Feature;

use super::compare;
use crate::args::{Keyword, Options, at_least, float, integer};
use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::limits::STRING_BYTES_MAX;
use crate::number::add_decimals;
use crate::output::Output;
use crate::request::ClientId;
use crate::rights::Access;
use crate::spec::flag::{BLIND, FAST, GROWS};
use crate::spec::{Keys, Spec};
use crate::store::{Blob, Entry, Value};
use crate::trial::NoChange;
use crate::view::View;

pub(super) const COMMANDS: &[Spec] = &[
    Spec::read("get", 2, Keys::ONE, FAST, get),
    Spec::read("mget", -2, Keys::ALL, FAST, mget),
    Spec::read("strlen", 2, Keys::ONE, FAST, strlen),
    Spec::read("getrange", 4, Keys::ONE, 0, getrange),
    Spec::read("substr", 4, Keys::ONE, 0, getrange),
    Spec::write("set", -3, Keys::ONE, GROWS | BLIND, set).tried_by(try_set),
    Spec::write("setnx", 3, Keys::ONE, GROWS | BLIND | FAST, msetnx).tried_by(try_msetnx),
    Spec::write("setex", 4, Keys::ONE, GROWS | BLIND, |cx, args, out| setex(cx, args, out, "ex", "setex")),
    Spec::write("psetex", 4, Keys::ONE, GROWS | BLIND, |cx, args, out| setex(cx, args, out, "px", "psetex")),
    Spec::write("mset", -3, Keys::Range(1, -1, 2), GROWS | BLIND, mset),
    Spec::write("msetnx", -3, Keys::Range(1, -1, 2), GROWS | BLIND, msetnx).tried_by(try_msetnx),
    Spec::write("getset", 3, Keys::ONE, GROWS | FAST, getset),
    Spec::write("getdel", 2, Keys::ONE, FAST, getdel)
        .tried_by(|view, args| NoChange::Lookup(None).if_missing(view, &args[1..])),
    Spec::write("getex", -2, Keys::ONE, FAST, getex).tried_by(try_getex),
    Spec::write("append", 3, Keys::ONE, GROWS | BLIND | FAST, append),
    Spec::write("setrange", 4, Keys::ONE, GROWS | BLIND, setrange),
    Spec::write("incr", 2, Keys::ONE, GROWS | FAST, |cx, args, out| add(cx, args[1], 1, out)),
    Spec::write("decr", 2, Keys::ONE, GROWS | FAST, |cx, args, out| add(cx, args[1], -1, out)),
    Spec::write("incrby", 3, Keys::ONE, GROWS | FAST, |cx, args, out| {
        add(cx, args[1], integer(args[2])?, out)
    }),
    Spec::write("decrby", 3, Keys::ONE, GROWS | FAST, decrby),
    Spec::write("incrbyfloat", 3, Keys::ONE, GROWS | FAST, incrbyfloat),
];

pub(super) const CURRENT: &[Spec] = &[Spec::write("msetex", -4, Keys::CountedPairs, GROWS | BLIND, msetex)];

fn get(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.optional(view.get::<Blob>(args[1])?.map(|value| &**value));
    Ok(())
}

fn mget(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.array(args.len() - 1);
    for key in &args[1..] {
        out.optional(view.get::<Blob>(key).unwrap_or(None).map(|value| &**value));
    }
    Ok(())
}

fn strlen(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.count(view.get::<Blob>(args[1])?.map_or(0, |value| value.len()));
    Ok(())
}

fn getrange(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (start, end) = (integer(args[2])?, integer(args[3])?);
    let value = view.get::<Blob>(args[1])?.map_or(&[][..], |value| value);
    out.bulk(
        clamp_span(start, end, value.len() as i64)
            .map_or(&[], |(start, end)| &value[start as usize..=end as usize]),
    );
    Ok(())
}

/// Resolves inclusive offsets into a string. Unlike with lists, an end before the string means its first position.
pub(super) fn clamp_span(start: i64, end: i64, len: i64) -> Option<(i64, i64)> {
    if start < 0 && end < 0 && start > end {
        return None;
    }
    let from_end = |offset: i64| if offset < 0 { (offset + len).max(0) } else { offset };
    let (start, end) = (from_end(start), from_end(end).min(len - 1));
    (start <= end).then_some((start, end))
}

/// What `SET` or `GETEX` does with the key's expiry time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Expiry {
    Keep,
    Clear,
    At(i64),
}

/// Reads the value of `EX`, `PX`, `EXAT` or `PXAT`.
fn expiry_time(unit: &str, amount: &[u8], now_ms: i64, command: &str) -> Result<i64> {
    let amount = integer(amount)?;
    let ms = if unit.starts_with('e') { amount.checked_mul(1000) } else { Some(amount) };
    let base = if unit.ends_with("at") { 0 } else { now_ms };
    let time = ms.filter(|ms| *ms > 0).and_then(|ms| ms.checked_add(base));
    time.ok_or_else(|| Error::new(format_args!("invalid expire time in '{command}' command")))
}

fn assign(cx: &mut Context<'_>, key: &[u8], value: &[u8], expiry: Expiry) {
    let expires_ms = match expiry {
        Expiry::Keep => cx.entry(key).and_then(Entry::expires_ms),
        Expiry::Clear => None,
        Expiry::At(ms) => Some(ms),
    };
    cx.put(key, Value::string(value), expires_ms);
    cx.changed(key, Class::String, "set");
    if let Expiry::At(_) = expiry {
        cx.notify(Class::Generic, "expire", key);
    }
}

/// The options of `SET` and `MSETEX`.
struct SetOptions<'a> {
    must_exist: Option<bool>,
    comparison: Option<(Keyword, &'a [u8])>,
    returns_old: bool,
    expiry: Expiry,
}

impl<'a> SetOptions<'a> {
    fn parse(mut options: Options<'a>, view: View<'_>, command: &str) -> Result<SetOptions<'a>> {
        let (mut must_exist, mut comparison, mut returns_old, mut keeps_ttl) = (None, None, false, false);
        let mut lifetime: Option<(Keyword, &[u8])> = None;
        while let Some(word) = options.keyword() {
            let repeats_unit = lifetime.is_none_or(|(unit, _)| unit.as_str() == word.as_str());
            let may_compare = command == "set"
                && must_exist.is_none()
                && comparison.is_none()
                && view.has_current_commands();
            match word.as_str() {
                "nx" if must_exist != Some(true) && comparison.is_none() => must_exist = Some(false),
                "xx" if must_exist != Some(false) && comparison.is_none() => must_exist = Some(true),
                "ifeq" | "ifne" | "ifdeq" | "ifdne" if may_compare => {
                    comparison = Some((word, options.bytes()?))
                }
                "get" if command == "set" => returns_old = true,
                "keepttl" if lifetime.is_none() => keeps_ttl = true,
                "ex" | "px" | "exat" | "pxat" if !keeps_ttl && repeats_unit => {
                    lifetime = Some((word, options.bytes()?))
                }
                _ => return Err(Error::SYNTAX),
            }
        }
        let expiry = match lifetime {
            Some((unit, amount)) => Expiry::At(expiry_time(unit.as_str(), amount, view.now_ms, command)?),
            None if keeps_ttl => Expiry::Keep,
            None => Expiry::Clear,
        };
        Ok(SetOptions { must_exist, comparison, returns_old, expiry })
    }
}

fn msetex(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let len = at_least(args[1], 1, "invalid numkeys value")?.saturating_mul(2);
    let (pairs, options) =
        args[2..].split_at_checked(len).ok_or(Error::fixed("ERR wrong number of key-value pairs"))?;
    let (pairs, options) =
        (pairs.as_chunks::<2>().0, SetOptions::parse(Options(options), cx.view(), "msetex")?);
    let applies =
        options.must_exist.is_none_or(|must| pairs.iter().all(|[key, _]| must == cx.entry(key).is_some()));
    if applies {
        pairs.iter().for_each(|[key, value]| assign(cx, key, value, options.expiry));
    }
    out.flag(applies);
    Ok(())
}

fn set(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let key = args[1];
    let SetOptions { must_exist, comparison, returns_old, expiry } =
        SetOptions::parse(Options(&args[3..]), cx.view(), "set")?;
    let applies = match comparison {
        Some((condition, operand)) => {
            cx.caller.check_key(Access::Read, key)?;
            compare::holds(condition.as_str(), operand, cx.get(key)?)?
        }
        None => must_exist.is_none_or(|must_exist| must_exist == cx.entry(key).is_some()),
    };
    if returns_old {
        cx.caller.check_key(Access::Read, key)?;
        get(cx.view(), args, out)?;
    } else if applies {
        out.ok();
    } else {
        out.null();
    }
    if applies {
        assign(cx, key, args[2], expiry);
    }
    Ok(())
}

fn try_set<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    let key = args[1];
    let options = SetOptions::parse(Options(&args[3..]), view, "set").ok()?;
    if options.returns_old || options.comparison.is_some() {
        view.caller.check_key(Access::Read, key).ok()?;
    }
    let applies = match options.comparison {
        Some((condition, operand)) => {
            compare::holds(condition.as_str(), operand, view.get(key).ok()?).ok()?
        }
        None => options.must_exist? == view.entry(key).is_some(),
    };
    if applies {
        return None;
    }
    if !options.returns_old {
        return Some(NoChange::Null);
    }
    let old = view.get::<Blob>(key).ok()?;
    Some(NoChange::Lookup(old.map(|old| &**old)))
}

fn setex(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, unit: &str, command: &str) -> Result {
    let time = expiry_time(unit, args[2], cx.now_ms(), command)?;
    assign(cx, args[1], args[3], Expiry::At(time));
    out.ok();
    Ok(())
}

fn mset(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (pairs, []) = args[1..].as_chunks() else { return Err(Error::arity("mset")) };
    pairs.iter().for_each(|[key, value]| assign(cx, key, value, Expiry::Clear));
    out.ok();
    Ok(())
}

fn msetnx(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (pairs, []) = args[1..].as_chunks() else { return Err(Error::arity("msetnx")) };
    let are_all_new = pairs.iter().all(|[key, _]| cx.entry(key).is_none());
    if are_all_new {
        pairs.iter().for_each(|[key, value]| assign(cx, key, value, Expiry::Clear));
    }
    out.flag(are_all_new);
    Ok(())
}

fn try_msetnx<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    let (pairs, []) = args[1..].as_chunks() else { return None };
    NoChange::Zero.when(pairs.iter().any(|[key, _]| view.entry(key).is_some()))
}

fn getset(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    get(cx.view(), args, out)?;
    assign(cx, args[1], args[2], Expiry::Clear);
    Ok(())
}

fn getdel(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    get(cx.view(), args, out)?;
    cx.delete(args[1]);
    Ok(())
}

fn parse_getex(view: View<'_>, args: &[&[u8]]) -> Result<Expiry> {
    let mut options = Options(&args[2..]);
    let expiry = match options.keyword().as_ref().map(|word| word.as_str()) {
        None => Expiry::Keep,
        Some("persist") => Expiry::Clear,
        Some(unit @ ("ex" | "px" | "exat" | "pxat")) => {
            Expiry::At(expiry_time(unit, options.bytes()?, view.now_ms, "getex")?)
        }
        Some(_) => return Err(Error::SYNTAX),
    };
    options.finish()?;
    Ok(expiry)
}

fn try_getex<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    parse_getex(view, args).ok()?;
    NoChange::Lookup(None).if_missing(view, &args[1..2])
}

fn getex(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let key = args[1];
    let expiry = parse_getex(cx.view(), args)?;
    get(cx.view(), args, out)?;
    match expiry {
        Expiry::Keep => cx.touch(key),
        Expiry::Clear => drop(cx.persist(key)),
        Expiry::At(ms) => cx.expire_at(key, ms),
    }
    Ok(())
}

fn append(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let end = cx.get::<Blob>(args[1])?.map_or(0, |value| value.len());
    overwrite(cx, args[1], end, args[2], "append", out)
}

fn setrange(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let offset = usize::try_from(integer(args[2])?).map_err(|_| Error::new("offset is out of range"))?;
    if args[3].is_empty() {
        return strlen(cx.view(), args, out);
    }
    overwrite(cx, args[1], offset, args[3], "setrange", out)
}

fn overwrite(
    cx: &mut Context<'_>,
    key: &[u8],
    offset: usize,
    bytes: &[u8],
    event: &str,
    out: &mut Output,
) -> Result {
    let end = offset.saturating_add(bytes.len());
    let value = grow(cx, key, end)?;
    value[offset..end].copy_from_slice(bytes);
    out.count(value.len());
    cx.changed(key, Class::String, event);
    Ok(())
}

/// A key's string for editing, created or padded with zeros to at least `len` bytes.
pub(super) fn grow<'a>(cx: &'a mut Context<'_>, key: &[u8], len: usize) -> Result<&'a mut Vec<u8>> {
    // As in Redis, the writes of a server that is being followed are exempt. They have no client.
    let is_limited = cx.at.has(Feature::BoundedStrings) && cx.caller.client != ClientId::default();
    if len > cx.state.settings.string_bytes_max.filter(|_| is_limited).unwrap_or(STRING_BYTES_MAX) {
        return Err(Error::STRING_TOO_LONG);
    }
    let value = cx.edit_or_create::<Blob>(key)?.to_mut();
    if value.len() < len {
        value.resize(len, 0);
    }
    Ok(value)
}

fn add(cx: &mut Context<'_>, key: &[u8], amount: i64, out: &mut Output) -> Result {
    let mut sum = 0;
    cx.update_string(key, |old| {
        sum = old.map_or(Ok(0), |old| integer(old))?.checked_add(amount).ok_or(Error::OVERFLOW)?;
        Ok(Blob::new(itoa::Buffer::new().format(sum).as_bytes()))
    })?;
    cx.changed(key, Class::String, "incrby");
    out.integer(sum);
    Ok(())
}

fn decrby(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let amount = integer(args[2])?.checked_neg().ok_or(Error::fixed("ERR decrement would overflow"))?;
    add(cx, args[1], amount, out)
}

fn incrbyfloat(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let old = cx.get::<Blob>(args[1])?.map_or(&b"0"[..], |value| value);
    float(old)?;
    float(args[2])?;
    let sum = add_decimals(old, args[2], out.notation).ok_or(Error::NOT_FINITE)?;
    *cx.edit_or_create(args[1])? = Blob::new(sum.as_bytes());
    cx.changed(args[1], Class::String, "incrbyfloat");
    out.text(&sum);
    Ok(())
}
