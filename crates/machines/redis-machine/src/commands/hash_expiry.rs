//! Hash fields that expire, and the other commands that take `FIELDS`.

use super::string::Expiry;
use crate::args::{Options, at_least, integer};
use crate::context::{Class, Context};
use crate::error::{Error, Result, excerpt};
use crate::output::Output;
use crate::spec::flag::{BLIND, FAST, GROWS, MAY_GROW};
use crate::spec::{Keys, Spec};
use crate::store::{Hash, LiveFields};
use crate::view::View;

const EXPIRES: u16 = MAY_GROW | BLIND | FAST;

pub(super) const CURRENT: &[Spec] = &[
    Spec::write("hexpire", -6, Keys::ONE, EXPIRES, |cx, args, out| expire(cx, args, out, "ex")),
    Spec::write("hpexpire", -6, Keys::ONE, EXPIRES, |cx, args, out| expire(cx, args, out, "px")),
    Spec::write("hexpireat", -6, Keys::ONE, EXPIRES, |cx, args, out| expire(cx, args, out, "exat")),
    Spec::write("hpexpireat", -6, Keys::ONE, EXPIRES, |cx, args, out| expire(cx, args, out, "pxat")),
    Spec::read("httl", -5, Keys::ONE, FAST, |view, args, out| report(view, args, out, view.now_ms, 1000)),
    Spec::read("hpttl", -5, Keys::ONE, FAST, |view, args, out| report(view, args, out, view.now_ms, 1)),
    Spec::read("hexpiretime", -5, Keys::ONE, FAST, |view, args, out| report(view, args, out, 0, 1000)),
    Spec::read("hpexpiretime", -5, Keys::ONE, FAST, |view, args, out| report(view, args, out, 0, 1)),
    Spec::write("hpersist", -5, Keys::ONE, BLIND | FAST, hpersist),
    Spec::write("hgetdel", -5, Keys::ONE, FAST, hgetdel),
    Spec::write("hgetex", -5, Keys::ONE, MAY_GROW | FAST, hgetex),
    Spec::write("hsetex", -6, Keys::ONE, GROWS | BLIND | FAST, hsetex),
];

/// The latest time that Redis can hold for a field.
const TIME_MS_MAX: i64 = (1 << 46) - 1;

const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const DELETED: i64 = 2;

/// Reads `FIELDS`, a count and `width` arguments for each, and gives the words around them to `option`, which says whether it knows them.
fn parse<'a>(
    args: &'a [&'a [u8]],
    width: usize,
    mut option: impl FnMut(&str, &mut Options<'a>) -> Result<bool>,
) -> Result<&'a [&'a [u8]]> {
    const MISMATCH: Error = Error::fixed("ERR The `numfields` parameter must match the number of arguments");
    const MISSING: Error =
        Error::fixed("ERR Mandatory argument FIELDS is missing or not at the right position");
    let (mut options, mut fields) = (Options(args), None);
    while let Some(word) = options.keyword() {
        if word.as_str() == "fields" && fields.is_none() {
            let count = at_least(options.bytes()?, 1, "Parameter `numFields` should be greater than 0")?;
            fields = Some(options.0.split_off(..count.saturating_mul(width)).ok_or(MISMATCH)?);
        } else if !option(word.as_str(), &mut options)? {
            return Err(if fields.is_some() { MISMATCH } else { MISSING });
        }
    }
    fields.ok_or(MISSING)
}

fn parse_time(unit: &str, amount: &[u8], now_ms: i64, command: &[u8]) -> Result<i64> {
    let amount @ 0.. = integer(amount)? else { return Err(Error::new("invalid expire time, must be >= 0")) };
    let ms = if unit.starts_with('e') { amount.saturating_mul(1000) } else { amount };
    let time = Some(ms.saturating_add(if unit.ends_with("at") { 0 } else { now_ms }))
        .filter(|ms| *ms <= TIME_MS_MAX);
    time.ok_or_else(|| {
        Error::new(format_args!("invalid expire time in '{}' command", excerpt(command).to_lowercase()))
    })
}

/// Takes one of several options that exclude each other.
fn choose<T>(choice: &mut Option<T>, value: T) -> Result<bool> {
    choice.replace(value).map_or(Ok(true), |_| Err(Error::SYNTAX))
}

/// Changes the expiry time of a field that exists, and returns the event for that, if any.
fn change(hash: &mut Hash, field: &[u8], expiry: Expiry, now_ms: i64) -> Option<&'static str> {
    match expiry {
        Expiry::Keep => None,
        Expiry::Clear => hash.persist(field).then_some("hpersist"),
        Expiry::At(ms) if ms <= now_ms => hash.remove(field).then_some("hdel"),
        Expiry::At(ms) => {
            hash.expire_at(field, ms);
            Some("hexpire")
        }
    }
}

/// For each field, `answer` writes a reply and says whether it gets `expiry`. It is given the field's value and time, if it exists.
fn change_each(
    cx: &mut Context<'_>,
    key: &[u8],
    fields: &[&[u8]],
    expiry: Expiry,
    out: &mut Output,
    answer: impl Fn(Option<&[u8]>, Option<i64>, &mut Output) -> bool,
) -> Result {
    let (now_ms, mut event, mut missing) = (cx.now_ms(), None, Hash::default());
    let hash = cx.edit::<Hash>(key)?.unwrap_or(&mut missing);
    out.array(fields.len());
    for field in fields {
        if answer(hash.get(field).as_deref(), hash.expires_ms(field), out) {
            event = change(hash, field, expiry, now_ms).or(event);
        }
    }
    if let Some(event) = event {
        cx.changed(key, Class::Hash, event);
        cx.replicate_fields(key, fields.iter().copied());
    }
    Ok(())
}

fn expire(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, unit: &str) -> Result {
    type Condition = fn(Option<i64>, i64) -> bool;
    cx.get::<Hash>(args[1])?;
    let (time_ms, mut condition) = (parse_time(unit, args[2], cx.now_ms(), args[0])?, None::<Condition>);
    let fields = parse(&args[3..], 1, |word, _| match word {
        "nx" => choose(&mut condition, |old, _| old.is_none()),
        "xx" => choose(&mut condition, |old, _| old.is_some()),
        "gt" => choose(&mut condition, |old, new| old.is_some_and(|old| new > old)),
        "lt" => choose(&mut condition, |old, new| old.is_none_or(|old| new < old)),
        _ => Ok(false),
    })?;
    let is_past = time_ms <= cx.now_ms();
    change_each(cx, args[1], fields, Expiry::At(time_ms), out, |value, old, out| {
        let applies = value.is_some() && condition.is_none_or(|holds| holds(old, time_ms));
        out.integer(value.map_or(NO_FIELD, |_| if applies && is_past { DELETED } else { applies.into() }));
        applies
    })
}

fn report(view: View<'_>, args: &[&[u8]], out: &mut Output, since_ms: i64, unit_ms: u64) -> Result {
    let (hash, fields) = (view.hash(args[1])?, parse(&args[2..], 1, |_, _| Ok(false))?);
    out.array(fields.len());
    for field in fields {
        let time = |hash: LiveFields<'_>| {
            hash.stored
                .expires_ms(field)
                .map_or(NO_EXPIRY, |ms| ms.abs_diff(since_ms).div_ceil(unit_ms) as i64)
        };
        out.integer(hash.filter(|hash| hash.get(field).is_some()).map_or(NO_FIELD, time));
    }
    Ok(())
}

fn hpersist(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    change_each(
        cx,
        args[1],
        parse(&args[2..], 1, |_, _| Ok(false))?,
        Expiry::Clear,
        out,
        |value, old, out| {
            out.integer(value.map_or(NO_FIELD, |_| old.map_or(NO_EXPIRY, |_| 1)));
            old.is_some()
        },
    )
}

fn write_value(value: Option<&[u8]>, _: Option<i64>, out: &mut Output) -> bool {
    out.optional(value);
    value.is_some()
}

fn hgetdel(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    change_each(cx, args[1], parse(&args[2..], 1, |_, _| Ok(false))?, Expiry::At(i64::MIN), out, write_value)
}

fn hgetex(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (now_ms, mut expiry) = (cx.now_ms(), None);
    let fields = parse(&args[2..], 1, |word, options| match word {
        "persist" => choose(&mut expiry, Expiry::Clear),
        "ex" | "px" | "exat" | "pxat" => {
            choose(&mut expiry, Expiry::At(parse_time(word, options.bytes()?, now_ms, args[0])?))
        }
        _ => Ok(false),
    })?;
    change_each(cx, args[1], fields, expiry.unwrap_or(Expiry::Keep), out, write_value)
}

fn hsetex(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (key, now_ms) = (args[1], cx.now_ms());
    let (mut expiry, mut key_must_exist, mut fields_must_exist) = (None, None, None);
    let fields = parse(&args[2..], 2, |word, options| match word {
        "nx" | "xx" => choose(&mut key_must_exist, word == "xx"),
        "fnx" | "fxx" => choose(&mut fields_must_exist, word == "fxx"),
        "keepttl" => choose(&mut expiry, Expiry::Keep),
        "ex" | "px" | "exat" | "pxat" => {
            choose(&mut expiry, Expiry::At(parse_time(word, options.bytes()?, now_ms, args[0])?))
        }
        _ => Ok(false),
    })?;
    let (pairs, old) = (fields.as_chunks::<2>().0, cx.get::<Hash>(key)?);
    let exists = |field: &[u8]| old.is_some_and(|hash| hash.get(field).is_some());
    let applies = key_must_exist.is_none_or(|must| must == old.is_some())
        && fields_must_exist.is_none_or(|must| pairs.iter().all(|[field, _]| exists(field) == must));
    out.flag(applies);
    if !applies {
        return Ok(());
    }
    let (hash, mut event) = (cx.edit_or_create::<Hash>(key)?, None);
    for [field, value] in pairs {
        hash.insert(field, value);
        event = change(hash, field, expiry.unwrap_or(Expiry::Clear), now_ms);
    }
    cx.changed(key, Class::Hash, "hset");
    cx.replicate_fields(key, pairs.iter().map(|[field, _]| *field));
    if let Some(event) = event.filter(|_| expiry.is_some()) {
        cx.notify(Class::Hash, event, key);
    }
    Ok(())
}
