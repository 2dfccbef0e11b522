//! Commands on keys of any type: existence, expiry, renaming and listing.

use super::scan::ScanOptions;
use crate::args::{Keyword, Options, database_index, integer};
use crate::context::{Class, Context};
use crate::error::{Error, Result, excerpt};
use crate::expiry::expire_key;
use crate::glob::Glob;
use crate::output::Output;
use crate::spec::flag::{ALL_KEYS, BLIND, FAST, GROWS, MAY_GROW, NO_TOUCH, READ};
use crate::spec::{Keys, Spec};
use crate::store::{Entry, PREFETCH_MAX};
use crate::trial::NoChange;
use crate::view::View;

pub(super) const COMMANDS: &[Spec] = &[
    Spec::write("del", -2, Keys::ALL, BLIND, del).tried_by(try_del),
    Spec::write("unlink", -2, Keys::ALL, BLIND | FAST, del).tried_by(try_del),
    Spec::read("exists", -2, Keys::ALL, FAST | NO_TOUCH, exists),
    Spec::logged("touch", -2, Keys::ALL, READ | FAST, touch),
    Spec::read("type", 2, Keys::ONE, FAST | NO_TOUCH, type_of),
    Spec::write("rename", 3, Keys::TWO, MAY_GROW, rename),
    Spec::write("renamenx", 3, Keys::TWO, MAY_GROW | FAST, renamenx),
    Spec::write("copy", -3, Keys::TWO, GROWS, copy),
    Spec::write("move", 3, Keys::ONE, FAST, move_key),
    Spec::read("keys", 2, Keys::None, ALL_KEYS, keys),
    Spec::read("scan", -2, Keys::None, ALL_KEYS, scan),
    Spec::read("randomkey", 1, Keys::None, ALL_KEYS, randomkey),
    Spec::write("expire", -3, Keys::ONE, BLIND | FAST, |cx, args, out| {
        expire(cx, args, out, 1000, cx.now_ms())
    })
    .tried_by(|view, args| try_expire(view, args, 1000, view.now_ms)),
    Spec::write("pexpire", -3, Keys::ONE, BLIND | FAST, |cx, args, out| {
        expire(cx, args, out, 1, cx.now_ms())
    })
    .tried_by(|view, args| try_expire(view, args, 1, view.now_ms)),
    Spec::write("expireat", -3, Keys::ONE, BLIND | FAST, |cx, args, out| expire(cx, args, out, 1000, 0))
        .tried_by(|view, args| try_expire(view, args, 1000, 0)),
    Spec::write("pexpireat", -3, Keys::ONE, BLIND | FAST, |cx, args, out| expire(cx, args, out, 1, 0))
        .tried_by(|view, args| try_expire(view, args, 1, 0)),
    Spec::write("persist", 2, Keys::ONE, BLIND | FAST, persist).tried_by(try_persist),
    Spec::read("ttl", 2, Keys::ONE, FAST | NO_TOUCH, |view, args, out| {
        ttl(view, args, out, 1000, view.now_ms)
    }),
    Spec::read("pttl", 2, Keys::ONE, FAST | NO_TOUCH, |view, args, out| ttl(view, args, out, 1, view.now_ms)),
    Spec::read("expiretime", 2, Keys::ONE, FAST | NO_TOUCH, |view, args, out| ttl(view, args, out, 1000, 0)),
    Spec::read("pexpiretime", 2, Keys::ONE, FAST | NO_TOUCH, |view, args, out| ttl(view, args, out, 1, 0)),
];

const SAME_OBJECT: Error = Error::fixed("ERR source and destination objects are the same");

fn del(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let mut deleted = 0;
    for keys in args[1..].chunks(PREFETCH_MAX) {
        cx.state.databases[usize::from(cx.caller.db)].prefetch(keys.iter().copied());
        deleted += keys.iter().filter(|key| cx.delete(key)).count();
    }
    out.count(deleted);
    Ok(())
}

fn try_del<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    NoChange::Zero.if_missing(view, &args[1..])
}

fn exists(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.count(args[1..].iter().filter_map(|key| view.entry(key)).count());
    Ok(())
}

fn touch(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    args[1..].iter().for_each(|key| cx.touch(key));
    exists(cx.view(), args, out)
}

fn type_of(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.status(view.entry(args[1]).map_or("none", |entry| entry.value.type_name()));
    Ok(())
}

fn put_entry(cx: &mut Context<'_>, key: &[u8], entry: Entry) {
    let expires_ms = entry.expires_ms();
    cx.put_new(key, entry.value, expires_ms);
}

fn rename(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (from, to) = (args[1], args[2]);
    cx.entry(from).ok_or(Error::NO_SUCH_KEY)?;
    if from != to
        && let Some(entry) = cx.take(from)
    {
        put_entry(cx, to, entry);
        cx.changed(from, Class::Generic, "rename_from");
        cx.changed(to, Class::Generic, "rename_to");
    }
    out.ok();
    Ok(())
}

fn renamenx(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    cx.entry(args[1]).ok_or(Error::NO_SUCH_KEY)?;
    let is_free = cx.entry(args[2]).is_none();
    if is_free {
        rename(cx, args, &mut Output::default())?;
    }
    out.flag(is_free);
    Ok(())
}

/// Copies a key of the selected database to `to` in `db`, without reporting it. Returns whether it did.
fn copy_to(cx: &mut Context<'_>, from: &[u8], db: u8, to: &[u8], replaces: bool) -> Result<bool> {
    if db == cx.caller.db && from == to {
        return Err(SAME_OBJECT);
    }
    if db != cx.caller.db {
        cx.caller.refuse_in_cluster("Using another database")?;
    }
    let Some(entry) = cx.entry(from).cloned() else { return Ok(false) };
    Ok(cx.in_database(db, |cx| {
        expire_key(cx, to);
        let may_write = replaces || cx.entry(to).is_none();
        if may_write {
            put_entry(cx, to, entry);
        }
        may_write
    }))
}

fn copy(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (mut db, mut replaces, mut options) = (cx.caller.db, false, Options(&args[3..]));
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "db" => db = database_index(options.bytes()?)?,
            "replace" => replaces = true,
            _ => return Err(Error::SYNTAX),
        }
    }
    let was_copied = copy_to(cx, args[1], db, args[2], replaces)?;
    if was_copied {
        cx.in_database(db, |cx| cx.changed(args[2], Class::Generic, "copy_to"));
    }
    out.flag(was_copied);
    Ok(())
}

fn move_key(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (key, db) = (args[1], database_index(args[2])?);
    let was_moved = copy_to(cx, key, db, key, false)?;
    if was_moved {
        cx.take(key);
        cx.changed(key, Class::Generic, "move_from");
        cx.in_database(db, |cx| cx.changed(key, Class::Generic, "move_to"));
    }
    out.flag(was_moved);
    Ok(())
}

fn is_listed(view: View<'_>, key: &[u8]) -> bool {
    view.caller.rights.is_none_or(|rights| rights.lists(key))
}

fn keys(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let pattern = Glob::new(args[1])?;
    let matching = view
        .database()
        .entries()
        .iter()
        .filter(|(key, entry)| pattern.matches(key) && is_listed(view, key) && view.is_live(entry));
    out.bulks(matching.map(|(key, _)| key).collect::<Vec<_>>().into_iter());
    Ok(())
}

fn scan(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let options = ScanOptions::parse(&args[1..], Some("type"))?;
    let (next, found) = view.database().entries().scan(options.cursor, options.count);
    let found = found.filter(|(key, entry)| {
        options.matches(key)
            && is_listed(view, key)
            && options.accepts_type(&entry.value)
            && view.is_live(entry)
    });
    ScanOptions::start_reply(next, out);
    out.bulks(found.map(|(key, _)| key).collect::<Vec<_>>().into_iter());
    Ok(())
}

fn randomkey(view: View<'_>, _: &[&[u8]], out: &mut Output) -> Result {
    let entries = view.database().entries();
    let start = view.caller.random(entries.len());
    let mut candidates = entries.range(start..entries.len()).chain(entries.range(0..start));
    out.optional(
        candidates.find(|(key, entry)| is_listed(view, key) && view.is_live(entry)).map(|(key, _)| key),
    );
    Ok(())
}

/// The options of `EXPIRE`.
#[derive(Default)]
struct Conditions {
    has_none: bool,
    has_one: bool,
    is_later: bool,
    is_earlier: bool,
}

impl Conditions {
    fn parse(words: &[&[u8]]) -> Result<Conditions> {
        let mut conditions = Conditions::default();
        for word in words {
            match Keyword::new(word).as_str() {
                "nx" => conditions.has_none = true,
                "xx" => conditions.has_one = true,
                "gt" => conditions.is_later = true,
                "lt" => conditions.is_earlier = true,
                _ => return Err(Error::new(format_args!("Unsupported option {}", excerpt(word)))),
            }
        }
        if conditions.has_none && (conditions.has_one || conditions.is_later || conditions.is_earlier) {
            return Err(Error::new("NX and XX, GT or LT options at the same time are not compatible"));
        }
        if conditions.is_later && conditions.is_earlier {
            return Err(Error::new("GT and LT options at the same time are not compatible"));
        }
        Ok(conditions)
    }

    fn hold(&self, old_ms: Option<i64>, new_ms: i64) -> bool {
        match old_ms {
            None => !self.has_one && !self.is_later,
            Some(old_ms) => {
                !self.has_none && (!self.is_later || new_ms > old_ms) && (!self.is_earlier || new_ms < old_ms)
            }
        }
    }
}

/// The options of the `EXPIRE` family, and the time that it names.
fn parse_expire(args: &[&[u8]], unit_ms: i64, base_ms: i64) -> Result<(Conditions, i64)> {
    let conditions = Conditions::parse(&args[3..])?;
    let time_ms = integer(args[2])?.checked_mul(unit_ms).and_then(|ms| ms.checked_add(base_ms));
    let time_ms = time_ms.ok_or_else(|| {
        Error::new(format_args!("invalid expire time in '{}' command", excerpt(args[0]).to_lowercase()))
    })?;
    Ok((conditions, time_ms))
}

fn try_expire<'a>(view: View<'a>, args: &[&[u8]], unit_ms: i64, base_ms: i64) -> Option<NoChange<'a>> {
    let (conditions, time_ms) = parse_expire(args, unit_ms, base_ms).ok()?;
    NoChange::Zero.when(view.entry(args[1]).is_none_or(|entry| !conditions.hold(entry.expires_ms(), time_ms)))
}

fn expire(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, unit_ms: i64, base_ms: i64) -> Result {
    let (conditions, time_ms) = parse_expire(args, unit_ms, base_ms)?;
    let applies = cx.entry(args[1]).is_some_and(|entry| conditions.hold(entry.expires_ms(), time_ms));
    if applies {
        cx.expire_at(args[1], time_ms);
    }
    out.flag(applies);
    Ok(())
}

fn persist(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.flag(cx.persist(args[1]));
    Ok(())
}

fn try_persist<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    NoChange::Zero.when(view.entry(args[1]).and_then(Entry::expires_ms).is_none())
}

fn ttl(view: View<'_>, args: &[&[u8]], out: &mut Output, unit_ms: i64, base_ms: i64) -> Result {
    out.integer(match view.entry(args[1]).map(Entry::expires_ms) {
        None => -2,
        Some(None) => -1,
        Some(Some(ms)) => ms.saturating_sub(base_ms).saturating_add(unit_ms / 2) / unit_ms,
    });
    Ok(())
}
