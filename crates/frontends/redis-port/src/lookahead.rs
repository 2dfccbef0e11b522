//! Lets a batch of writes go on past a `SELECT`, or past a blocking command that may not have to wait.
//!
//! ```text
//!   input:  LPUSH  BRPOP │ LPUSH  BRPOP  SET  SELECT  SET │ GET …
//!           sealed here ─┘ taken ahead:    ▲              └─ the next batch
//!                                          └─ if this waits, the machine stops, and the input is read again from the next SET
//! ```
//!
//! Invariants:
//! - `UnrunStaysInInput`: commands are taken from a copy of the input, and leave the input only once they have run. So those behind a
//!   wait are checked again after it, against the rights of that time.
//! - `NothingEndangersAPop`: a batch's replies are discarded together if they are too long, or if a long script's outcome is unknown. So
//!   only writes with short replies are taken, and further pops only while all of the shard's data would fit into a reply.
//! - `SelectAlwaysHolds`: the front-end answers `SELECT`. A shard that refuses it, because it is a mirror or runs a long script, refuses
//!   every write behind it too. So no command runs in the wrong database.

use std::sync::atomic::Ordering;

use budget::memory::buffer_bytes_max;
use redis_machine::args::database_index;
use redis_machine::{Commands, Spec, flag, table};
use redis_store::Mode;
use sim_hooks::{planted, reached};

use crate::parser::Parser;
use crate::pipeline::Step;
use crate::pop_in_doubt::needs_answer;
use crate::session::{ReplyMode, Session};

/// These bound what is logged in vain when a command does wait.
const COMMANDS_MAX: usize = 64;
const BYTES_MAX: usize = 8 << 10;

/// Well below the machine's limit on a batch's replies.
const POPPED_BYTES_MAX: usize = 256 << 20;

/// What a step at the end of the pipeline means for the connection, if the machine reaches it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Taken {
    /// How much of the input it uses up.
    input_bytes: usize,
    /// The database that it selects.
    db: Option<u8>,
}

/// Seals the pipeline with an admitted `SELECT`. Returns `false` if that must run by itself.
pub(crate) fn end_with_select(session: &mut Session, spec: &'static Spec, args: &[&[u8]]) -> bool {
    is_allowed(session) && take(session, spec, args, 0)
}

/// Adds the first commands of `input` to a sealed pipeline, as far as they may follow its last step.
pub(crate) fn extend(session: &mut Session, input: &[u8]) {
    let may_go_on = |last: &Step| {
        last.spec.name == "select" || (last.spec.has(flag::BLOCKING) && !needs_answer(session, last.spec, 0))
    };
    if input.is_empty() || !session.pipeline.steps.last().is_some_and(may_go_on) || !is_allowed(session) {
        return;
    }
    // The parser unquotes inline commands in place.
    let mut copy = input[..input.len().min(BYTES_MAX)].to_vec();
    let mut parser = Parser::default();
    let mut start = 0;
    // The connection itself answers whatever is malformed or refused, when it comes to it.
    while session.taken_ahead.len() < COMMANDS_MAX
        && let Ok(Some(len)) = parser.parse(&mut copy[start..], session.client.limits.for_parser())
    {
        let args: Vec<_> = parser.arguments(&copy[start..]).collect();
        if !admitted(session, &args).is_some_and(|spec| take(session, spec, &args, len)) {
            break;
        }
        start += len;
    }
}

/// Removes the steps behind the first `run_count`, the last of which waits (`UnrunStaysInInput`).
pub(crate) fn give_back(session: &mut Session, run_count: usize) {
    let pipeline = &mut session.pipeline;
    let unrun_count = pipeline.steps.len() - run_count;
    if unrun_count == 0 {
        return;
    }
    reached!("commands behind a blocked one return to the input");
    pipeline.steps.truncate(run_count);
    if let Some(waiting) = pipeline.steps.last() {
        session.last_command.spec = Some(waiting.spec);
    }
    let all = std::mem::take(&mut pipeline.commands);
    let (mut cursor, mut args) = (all.cursor(), Vec::new());
    for _ in unrun_count..cursor.count() {
        cursor.read(&mut args);
        pipeline.commands.push(&args);
    }
    planted!(CommandsBehindWaitAreDropped => return);
    session.taken_ahead.truncate(session.taken_ahead.len() - unrun_count);
}

/// Call it once a sealed pipeline has run. Returns how many bytes of the input it has used up beyond its seal.
pub(crate) fn settle(session: &mut Session) -> usize {
    let taken = std::mem::take(&mut session.taken_ahead);
    session.db = taken.iter().rev().find_map(|step| step.db).unwrap_or(session.db);
    taken.iter().map(|step| step.input_bytes).sum()
}

/// Monitors and tracking hear of a command before it runs. With shards, a moving slot could hold up the reply to an earlier pop.
fn is_allowed(session: &Session) -> bool {
    session.pipeline.mode() == Mode::Log
        && session.reply_mode == ReplyMode::On
        && !session.is_muted
        && !session.has_left
        && !session.tracking.is_on
        && !session.hub.is_replaced()
        && !session.shards.is_cluster()
        && !session.hub.has_monitors.load(Ordering::Relaxed)
        && !session.hub.is_paused.load(Ordering::Relaxed)
}

/// The command of `args`, if it may be taken ahead (`NothingEndangersAPop`). The access log records none of these unless it is denied.
fn admitted(session: &Session, args: &[&[u8]]) -> Option<&'static Spec> {
    let spec = table().named(args.first()?).filter(|spec| spec.accepts(args.len()))?;
    let may_follow = match spec.name {
        "select" => true,
        "blpop" | "brpop" | "blmpop" | "bzpopmin" | "bzpopmax" | "bzmpop" => {
            let bytes_max = POPPED_BYTES_MAX.min(buffer_bytes_max() / 2) as u64;
            let shard = session.shards.link(0).local().filter(|_| !needs_answer(session, spec, 0));
            shard.is_some_and(|shard| shard.reader().used_memory() <= bytes_max)
        }
        _ => {
            let mut command = Commands::default();
            command.push(args);
            redis_store::are_plain_writes(&command)
        }
    };
    let is_admitted = may_follow
        && session.login.grant.check(spec, args).is_ok()
        && redis_store::admit_command(&session.hub.name, spec).is_ok();
    is_admitted.then_some(spec)
}

/// Returns `false` for a `SELECT` of a database that does not exist.
fn take(session: &mut Session, spec: &'static Spec, args: &[&[u8]], input_bytes: usize) -> bool {
    let Ok(db) = (spec.name == "select").then(|| database_index(args[1])).transpose() else { return false };
    session.pipeline.commands.push(args);
    let bytes = if input_bytes == 0 { session.last_command.bytes } else { input_bytes };
    session.pipeline.add_step(Step { spec, is_muted: db.is_some(), bytes });
    session.pipeline.is_sealed = true;
    session.taken_ahead.push(Taken { input_bytes, db });
    session.last_command.spec = Some(spec);
    if db.is_some() {
        session.reply(|out| {
            out.ok();
            Ok(())
        });
    }
    true
}
