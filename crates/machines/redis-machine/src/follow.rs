//! Applies the replication stream of another Redis, for `althing import --follow`.
//!
//! A shard that follows is read-only, and its time stands still: as on a replica of Redis, a key expires only when the source deletes it.
//! It evicts nothing. Uses of keys and deliveries of entries get the real time.
//! It keeps its position in each stream with the data, so a change applies once however often it is sent.

use std::sync::Arc;

use bytes::Bytes;
use state_machine::Feature;

use crate::commands::flush_database;
use crate::context::Context;
use crate::error::{self, Error, excerpt};
use crate::execute::execute;
use crate::limits::DATABASES;
use crate::output::Output;
use crate::request::Commands;
use crate::state::Libraries;
use crate::usage;

/// How far the shard's time is set back, so that it precedes the source's snapshot by the source's clock too.
const TIME_MARGIN_MS: i64 = 3_600_000;

pub(crate) const READ_ONLY: Error = Error::fixed(
    "READONLY this keyspace follows another server until `althing import --follow` finishes; FLUSHALL abandons that",
);

/// A place in the replication stream of one primary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// Names the primary, also after a failover: its slots in a Redis Cluster.
    pub source: String,
    /// The stream's replication id.
    pub stream: String,
    /// The bytes of the stream up to here.
    pub offset: u64,
    /// The database that is selected here.
    pub db: u8,
}

/// One command of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Where it ends.
    pub offset: u64,
    /// Its database.
    pub db: u8,
    /// The command.
    pub command: Commands,
}

/// What depends on the clock in one key, as the source has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyTimes {
    /// Its database.
    pub db: u8,
    /// Its name.
    pub key: Bytes,
    /// When it expires, in Unix milliseconds.
    pub expires_ms: Option<i64>,
    /// When it was last used, in Unix milliseconds, if the source evicts by that.
    pub used_ms: Option<i64>,
    /// Its access frequency, if the source evicts by that.
    pub frequency: Option<u8>,
}

/// A step of following.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Changes nothing.
    Inspect,
    /// Makes an empty shard follow, or empties one that does. Snapshots are imported next.
    Begin,
    /// Applies the changes that are new, which lead up to the position. The first for a source has none, and marks its snapshot.
    Advance(Position, Vec<Change>),
    /// Opens the shard for writes.
    Finish,
    /// Sets the times of those of these keys that exist. The shard need not follow. It needs `Feature::ExactImports`, as does the next.
    Adjust(Vec<KeyTimes>),
    /// Fails if keys would be evicted after [`Finish`](Step::Finish).
    CheckRoom,
}

/// The answer to a [`Step`].
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// `None` if the shard does not follow.
    pub positions: Option<Vec<Position>>,
    /// Why the step stopped.
    pub error: Option<String>,
}

types::wire_fields! {
    Position { source, stream, offset, db }
    Change { offset, db, command }
    Report { positions, error }
    KeyTimes { db, key, expires_ms, used_ms, frequency }
}

pub(crate) fn apply(cx: &mut Context<'_>, step: &Step) -> Report {
    let result = match step {
        Step::Inspect => Ok(()),
        Step::Begin => begin(cx),
        Step::Adjust(_) | Step::CheckRoom if !cx.at.has(Feature::ExactImports) => {
            Err(Error::new("a shard has not been upgraded yet"))
        }
        Step::Adjust(keys) => {
            keys.iter().filter(|times| usize::from(times.db) < DATABASES).for_each(|times| adjust(cx, times));
            Ok(())
        }
        Step::CheckRoom => cx.state.check_import_fits(),
        Step::Advance(end, changes) => advance(cx, end, changes),
        Step::Finish => {
            if let Some(positions) = cx.state.following.take().filter(|_| cx.at.has(Feature::RedisFallback)) {
                Arc::make_mut(&mut cx.state.fallback).imported = positions;
            }
            cx.state.advance_time(cx.at.wall.0);
            Ok(())
        }
    };
    Report { positions: cx.state.following.clone(), error: result.err().map(|error| error.0.into_owned()) }
}

fn begin(cx: &mut Context<'_>) -> error::Result {
    let has_keys = cx.state.databases.iter().any(|database| !database.entries().is_empty());
    if cx.state.following.is_none() && (has_keys || !cx.state.libraries().is_empty()) {
        return Err(Error::new("the keyspace is not empty"));
    }
    if cx.state.fallback.server.is_some() {
        return Err(Error::new("the keyspace has a fallback; run `althing fallback remove` first"));
    }
    cx.state.fallback = Arc::default();
    (0..DATABASES as u8).for_each(|db| flush_database(cx, db));
    cx.state.set_libraries(Libraries::new());
    (cx.state.following, cx.state.now_ms) = (Some(Vec::new()), cx.at.wall.0 - TIME_MARGIN_MS);
    Ok(())
}

fn adjust(cx: &mut Context<'_>, times: &KeyTimes) {
    let now_ms = cx.clock_ms();
    let idle_seconds =
        times.used_ms.map(|ms| (now_ms.saturating_sub(ms) / 1000).clamp(0, u32::MAX.into()) as u32);
    let usage = usage::given(&cx.state.settings, idle_seconds, times.frequency, now_ms);
    let database = &mut cx.state.databases[usize::from(times.db)];
    database.set_expiry(&times.key, times.expires_ms);
    if let Some((entry, usage)) = database.get_mut(&times.key).zip(usage) {
        entry.usage = usage;
    }
    cx.replicate_lifetime(times.db, &times.key);
}

fn advance(cx: &mut Context<'_>, end: &Position, changes: &[Change]) -> error::Result {
    let known =
        cx.state.following.as_ref().ok_or(Error::fixed("ERR the import was abandoned or has finished"))?;
    let mut reached = match known.iter().find(|position| position.source == end.source) {
        Some(position) => position.clone(),
        None if changes.is_empty() => end.clone(),
        None => return Err(Error::new("another import has begun")),
    };
    let applied = reached.offset;
    cx.caller.is_nested = true;
    let result = changes.iter().filter(|change| change.offset > applied).try_for_each(|change| {
        run(cx, change)?;
        (reached.offset, reached.db) = (change.offset, change.db);
        Ok(())
    });
    if result.is_ok() && end.offset >= applied {
        reached = end.clone();
    }
    let positions = cx.state.following.get_or_insert_default();
    positions.retain(|position| position.source != end.source);
    positions.push(reached);
    result
}

fn run(cx: &mut Context<'_>, change: &Change) -> error::Result {
    let mut args = Vec::new();
    if usize::from(change.db) >= DATABASES || !change.command.cursor().read(&mut args) {
        return Err(Error::new("DB index is out of range"));
    }
    let spec = cx.table.resolve(&args)?;
    if let Some(ownership) = &cx.state.ownership
        && spec.keys_of(&args).any(|key| ownership.check(crate::slot_of(key), false).is_err())
    {
        return Err(Error::new("the keyspace was resharded during the import"));
    }
    cx.state.check_room()?;
    cx.in_database(change.db, |cx| execute(cx, spec, &args, &mut Output::new(false))).map_err(|error| {
        let key = excerpt(spec.keys_of(&args).next().unwrap_or_default());
        Error(format!("{} (from {} on the key {key:?})", error.0, spec.name).into())
    })
}

types::wire_enum!(Step as "step of an import" {
    0 => Inspect,
    1 => Begin,
    2 => Advance(end, changes),
    3 => Finish,
    4 => Adjust(keys),
    5 => CheckRoom,
});
