//! Commands on whole databases and on settings, and those that concern the connection but may run in a transaction or script.

use std::collections::BTreeSet;

use state_machine::Feature;

use crate::args::{Options, database_index};
use crate::clients::size_of_names;
use crate::context::Context;
use crate::error::{Error, Result, excerpt};
use crate::glob::Glob;
use crate::limits::DATABASES;
use crate::number::parse_i64;
use crate::output::Output;
use crate::request::{DbKey, EventKind};
use crate::settings::Settings;
use crate::spec::flag::{ADMIN, ALL_KEYS, ALL_SHARDS, BLIND, FAST, NO_SCRIPT};
use crate::spec::{Keys, Spec};
use crate::state::Counters;
use crate::store::Database;
use crate::view::View;

const CONFIGURES: u16 = ADMIN | NO_SCRIPT | ALL_SHARDS;

pub(super) const SERVER: &[Spec] = &[
    Spec::read("dbsize", 1, Keys::None, FAST, dbsize),
    Spec::write("flushdb", -1, Keys::None, ALL_KEYS | ALL_SHARDS | BLIND, |cx, args, out| {
        flush(cx, args, out, &[cx.caller.db])
    }),
    Spec::write("flushall", -1, Keys::None, ALL_KEYS | ALL_SHARDS | BLIND, flushall),
    Spec::write("swapdb", 3, Keys::None, ALL_KEYS | FAST, swapdb),
    Spec::query("time", 1, FAST, time),
    Spec::subcommands("config"),
    Spec::query("config|get", -3, NO_SCRIPT, config_get),
    Spec::logged("config|set", -4, Keys::None, CONFIGURES, config_set),
    Spec::logged("config|resetstat", 2, Keys::None, CONFIGURES, config_resetstat),
];

pub(super) const CONNECTION: &[Spec] = &[
    Spec::query("ping", -1, FAST, ping),
    Spec::query("echo", 2, FAST, |_, args, out| {
        out.bulk(args[1]);
        Ok(())
    }),
    Spec::logged("select", 2, Keys::None, FAST, select),
];

pub(super) const TRANSACTIONS: &[Spec] = &[
    Spec::front_end("multi", 1, FAST),
    Spec::front_end("exec", 1, 0),
    Spec::front_end("discard", 1, FAST),
    Spec::logged("watch", -2, Keys::ALL, NO_SCRIPT | FAST, watch),
    Spec::logged("unwatch", 1, Keys::None, NO_SCRIPT | FAST, unwatch),
];

fn dbsize(view: View<'_>, _: &[&[u8]], out: &mut Output) -> Result {
    let database = view.database();
    let expired = database.count_expired(view.now_ms);
    if expired != database.count_expired(view.state.now_ms) {
        view.caller.needs_log.set(true);
    }
    out.count(database.entries().len() - expired);
    Ok(())
}

/// Reads `[SYNC|ASYNC]`, which makes no difference here: memory is always freed in the background.
pub(super) fn accept_flush_mode(args: &[&[u8]]) -> Result {
    let mut options = Options(args);
    if !options.accept("sync") {
        options.accept("async");
    }
    options.finish()
}

/// Puts `contents` in the place of a database, and tells those who watch or wait for a key that was or now is there.
fn replace_database(cx: &mut Context<'_>, db: u8, contents: Database) {
    let old = std::mem::replace(&mut cx.state.databases[usize::from(db)], contents);
    let (new, now_ms) = (&cx.state.databases[usize::from(db)], cx.now_ms());
    let is_in = |database: &Database, key: &DbKey| {
        database.get(&key.key).is_some_and(|entry| !entry.is_expired(now_ms))
    };
    let was_there = |key: &DbKey| old.get(&key.key).is_some();
    let affected =
        cx.state.clients.observed_keys().filter(|key| key.db == db && (was_there(key) || is_in(new, key)));
    for key in affected.cloned().collect::<Vec<_>>() {
        cx.state.clients.invalidate(&key);
        cx.mark_ready(key);
    }
    cx.state.counters.changes += old.entries().len() as u64;
    let bytes = old.memory(cx.at.version);
    cx.effects.garbage.add(old, bytes);
}

pub(crate) fn flush_database(cx: &mut Context<'_>, db: u8) {
    empty_database(cx, db);
    report_flush(cx);
}

fn empty_database(cx: &mut Context<'_>, db: u8) {
    // A follower may still have a key whose removal is not recorded yet.
    cx.replicate_touched();
    if !cx.state.databases[usize::from(db)].entries().is_empty() {
        cx.effects.recorder.flush(db);
    }
    replace_database(cx, db, Database::default());
}

fn report_flush(cx: &mut Context<'_>) {
    if cx.effects.reports_changes {
        cx.effects.outbox.push(EventKind::Flushed);
    }
}

fn flush(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, databases: &[u8]) -> Result {
    accept_flush_mode(&args[1..])?;
    // The copy in the other shard would bring the keys back.
    if cx.state.ownership.as_ref().is_some_and(|ownership| ownership.outgoing.is_some()) {
        return Err(Error::RESHARDING);
    }
    databases.iter().for_each(|db| empty_database(cx, *db));
    report_flush(cx);
    out.ok();
    Ok(())
}

fn flushall(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    flush(cx, args, out, &Vec::from_iter(0..DATABASES as u8))
}

fn swapdb(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    cx.caller.refuse_in_cluster("SWAPDB")?;
    parse_i64(args[1]).ok_or(Error::fixed("ERR invalid first DB index"))?;
    parse_i64(args[2]).ok_or(Error::fixed("ERR invalid second DB index"))?;
    let (first, second) = (database_index(args[1])?, database_index(args[2])?);
    if first != second {
        let [for_second, for_first] = [first, second].map(|db| cx.state.databases[usize::from(db)].clone());
        replace_database(cx, first, for_first);
        replace_database(cx, second, for_second);
        cx.replicate(args);
        report_flush(cx);
    }
    out.ok();
    Ok(())
}

fn time(view: View<'_>, _: &[&[u8]], out: &mut Output) -> Result {
    out.array(2);
    out.text(&(view.now_ms / 1000).to_string());
    out.text(&(view.now_ms % 1000 * 1000).to_string());
    Ok(())
}

fn config_get(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let mut names = BTreeSet::new();
    for pattern in &args[2..] {
        let pattern = Glob::new(&pattern.to_ascii_lowercase())?;
        names.extend(Settings::names(view.state.version()).filter(|name| pattern.matches(name.as_bytes())));
    }
    out.map(names.len());
    names
        .into_iter()
        .for_each(|name| out.field(name).text(view.state.settings.text_in(view.state.version(), name)));
    Ok(())
}

fn config_set(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (pairs, []) = args[2..].as_chunks() else { return Err(Error::SYNTAX) };
    let (mut settings, mut seen) = (Settings::clone(&cx.state.settings), BTreeSet::new());
    for [name, value] in pairs {
        let name = excerpt(name).to_lowercase();
        if !Settings::names(cx.at.version).any(|known| known == name) {
            return Err(Error::new(format_args!(
                "Unknown option or number of arguments for CONFIG SET - '{name}'"
            )));
        }
        let result = if seen.insert(name.clone()) {
            // Earlier versions read only the start of a long value.
            let is_whole = cx.at.has(Feature::LargeRedisRequests);
            let value = if is_whole { String::from_utf8_lossy(value) } else { excerpt(value) };
            Settings::check_offered(cx.at.version, &name, &value)
                .and_then(|()| settings.set_in(cx.at.version, &name, &value))
        } else {
            Err("duplicate parameter".into())
        };
        result.map_err(|reason| {
            Error::new(format_args!("CONFIG SET failed (possibly related to argument '{name}') - {reason}"))
        })?;
    }
    cx.state.set_settings(settings);
    out.ok();
    Ok(())
}

fn config_resetstat(cx: &mut Context<'_>, _: &[&[u8]], out: &mut Output) -> Result {
    cx.state.counters = Counters { changes: cx.state.counters.changes, ..Counters::default() };
    (cx.state.peak_bytes, cx.state.expired_fields, cx.state.scripts.evicted) = (0, 0, 0);
    out.ok();
    Ok(())
}

fn ping(_: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    match args {
        [_] => out.status("PONG"),
        [_, message] => out.bulk(message),
        _ => return Err(Error::arity("ping")),
    }
    Ok(())
}

fn select(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let db = database_index(args[1])?;
    if db != 0 {
        cx.caller.refuse_in_cluster("SELECT")?;
    }
    cx.caller.db = db;
    out.ok();
    Ok(())
}

fn watch(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    cx.state.check_client_room(cx.caller.client, size_of_names(args[1..].iter().copied()))?;
    cx.state.clients.watch(cx.caller.client, args[1..].iter().map(|key| DbKey::new(cx.caller.db, key)));
    out.ok();
    Ok(())
}

fn unwatch(cx: &mut Context<'_>, _: &[&[u8]], out: &mut Output) -> Result {
    cx.state.clients.unwatch(cx.caller.client);
    out.ok();
    Ok(())
}
