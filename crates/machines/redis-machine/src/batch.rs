//! Runs a client's batch in the log: single commands and transactions.

use state_machine::Feature;

use crate::args::is;
use crate::blocking::serve_ready_keys;
use crate::clients::Blocked;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::eviction::make_room;
use crate::execute::execute;
use crate::expiry::expire_key;
use crate::limits::TRANSACTION_GROWTH_MAX;
use crate::long_script::{answer_while_held, begin_hold, is_script_call, run_or_undo};
use crate::output::Output;
use crate::request::{Batch, Cursor, Outcome, Refusal};
use crate::spec::{Route, Spec, flag};
use crate::store::PREFETCH_MAX;

const TRANSACTION_TOO_LARGE: Error = Error::fixed("OOM the transaction has added more data than one may");

/// How much room for unread replies is kept between requests.
const UNREAD_BYTES_MAX: usize = 1 << 10;

/// Few commands have more arguments.
const USUAL_ARGUMENTS: usize = 8;

/// Fills in an empty `outcome`. Without `reply_bytes_max` nobody waits for it, and it stays incomplete.
pub(crate) fn run_batch(
    cx: &mut Context<'_>,
    batch: &Batch,
    reply_bytes_max: Option<usize>,
    outcome: &mut Outcome,
) {
    let mut out = Output::within(batch.is_resp3, reply_bytes_max.unwrap_or(0));
    if reply_bytes_max.is_none() {
        out.bytes = std::mem::take(&mut cx.effects.unread_replies);
        run_steps(cx, batch, &mut out, outcome, None);
        out.bytes.clear();
        out.bytes.shrink_to(UNREAD_BYTES_MAX);
        cx.effects.unread_replies = out.bytes;
        return;
    }
    let mut ends = Vec::with_capacity(batch.commands.likely_steps());
    out.bytes = Vec::with_capacity(8 * ends.capacity());
    run_steps(cx, batch, &mut out, outcome, Some(&mut ends));
    // An error in place of a reply would claim that the command had no effect.
    outcome.is_discarded = out.is_cut;
    outcome.replies = out.bytes;
    outcome.ends = ends;
    outcome.db = cx.caller.db;
    outcome.subscriptions = cx.state.clients.subscription_counts(batch.client);
    outcome.hits = cx.caller.hits.get();
    outcome.misses = cx.caller.misses.get();
    outcome.script_reads = cx.caller.script_reads.take();
    outcome.script_calls = cx.caller.script_calls.take();
}

/// Runs steps until one blocks or is refused, and notes in `ends` where each reply ends.
fn run_steps(
    cx: &mut Context<'_>,
    batch: &Batch,
    out: &mut Output,
    outcome: &mut Outcome,
    mut ends: Option<&mut Vec<usize>>,
) {
    let mut end_reply = |out: &Output| ends.iter_mut().for_each(|ends| ends.push(out.bytes.len()));
    let (mut cursor, mut watches) = (batch.commands.cursor(), batch.watches);
    let mut args = Vec::with_capacity(USUAL_ARGUMENTS);
    for position in 0_usize.. {
        if outcome.blocked_ms.is_some() {
            break;
        }
        if position.is_multiple_of(PREFETCH_MAX) {
            cx.database().prefetch(cursor.likely_keys());
        }
        let step = cursor.take_step();
        let mut queued = step;
        if !queued.read(&mut args) {
            break;
        }
        let expected_watches = if is(args[0], "multi") { std::mem::take(&mut watches) } else { 0 };
        if cx.state.hold.is_some() {
            if !answer_while_held(cx, &args, out) {
                outcome.refusal = Some(Refusal::Held);
                break;
            }
            end_reply(out);
            continue;
        }
        if let Err(refusal) = check_step(cx, &args, queued) {
            outcome.refusal = Some(refusal);
            break;
        }
        cx.caller.room = make_room(cx);
        cx.end_replicated_step();
        let (reply_start, gap_count) = (out.bytes.len(), outcome.gaps.len());
        let mut run =
            |cx: &mut Context<'_>| run_step(cx, &args, queued, expected_watches, out, &mut outcome.gaps);
        if !(is_script_call(args[0]) || queued.has_script()) || !cx.at.has(Feature::LongScripts) {
            run(cx);
        } else if !run_or_undo(cx, run) {
            out.bytes.truncate(reply_start);
            outcome.gaps.truncate(gap_count);
            outcome.refusal = Some(begin_hold(cx, batch, step));
            break;
        }
        if let Some(blocked) = cx.caller.blocked.take() {
            outcome.blocked_ms = Some(blocked.timeout_ms);
            cx.state.clients.block(batch.client, batch.is_resp3, blocked);
        }
        end_reply(out);
        cx.end_replicated_step();
        serve_ready_keys(cx, Some(batch.client.origin));
    }
}

/// Runs the command `first`, or the transaction that it begins and `queued` continues.
pub(crate) fn run_step(
    cx: &mut Context<'_>,
    first: &[&[u8]],
    mut queued: Cursor<'_>,
    watches: u32,
    out: &mut Output,
    gaps: &mut Vec<usize>,
) {
    if is(first[0], "multi") {
        run_transaction(cx, &mut queued, watches, out, gaps);
    } else {
        out.reply(|out| run_command(cx, first, out));
    }
}

/// Fails unless this shard may run the command `first`, or the whole transaction that it begins.
fn check_step(cx: &Context<'_>, first: &[&[u8]], mut rest: Cursor<'_>) -> std::result::Result<(), Refusal> {
    if cx.state.ownership.is_none() {
        return Ok(());
    }
    let check = |args: &[&[u8]]| {
        cx.table.resolve(args).map_or(Ok(()), |spec| cx.state.check_routing(cx.caller.shard, spec, args))
    };
    check(first)?;
    let mut queued = Vec::new();
    while is(first[0], "multi") && rest.read(&mut queued) && !is(queued[0], "exec") {
        check(&queued)?;
    }
    Ok(())
}

fn run_command(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let spec = cx.table.resolve(args)?;
    if spec.has(flag::GROWS) {
        cx.caller.room.clone()?;
    }
    execute(cx, spec, args, out)?;
    let Some(size) = cx.caller.blocked.get_mut().as_ref().map(Blocked::size) else { return Ok(()) };
    cx.state.check_client_room(cx.caller.client, size).inspect_err(|_| *cx.caller.blocked.get_mut() = None)
}

/// Runs the commands up to `EXEC`, unless a watched key has changed.
fn run_transaction(
    cx: &mut Context<'_>,
    cursor: &mut Cursor<'_>,
    watches: u32,
    out: &mut Output,
    gaps: &mut Vec<usize>,
) {
    let (mut queued, mut args) = (*cursor, Vec::new());
    let (mut count, mut grows, room) = (0, false, cx.caller.room.clone());
    while cursor.read(&mut args) && !is(args[0], "exec") {
        count += 1;
        grows |= room.is_err() && cx.table.resolve(&args).is_ok_and(|spec| spec.has(flag::GROWS));
    }
    let watches_hold = finish_watching(cx, watches);
    if let (true, Err(error)) = (grows, room) {
        return out.error(&Error::with_code(
            "EXECABORT",
            format_args!("Transaction discarded because of: {}", error.0),
        ));
    }
    if !watches_hold {
        return out.null_array();
    }
    out.array(count);
    cx.caller.is_nested = true;
    let memory_max = cx.state.used_memory() + TRANSACTION_GROWTH_MAX;
    for _ in 0..count {
        if cx.effects.script.failure.is_some() {
            break;
        }
        queued.read(&mut args);
        match cx.table.resolve(&args) {
            Ok(spec) if spec.route() == Route::FrontEnd => gaps.push(out.bytes.len()),
            Ok(spec) if cx.state.used_memory() > memory_max && may_grow(spec) => {
                out.error(&TRANSACTION_TOO_LARGE);
            }
            Ok(spec) => drop(out.reply(|out| execute(cx, spec, &args, out))),
            Err(error) => out.error(&error),
        }
    }
    cx.caller.is_nested = false;
}

fn may_grow(spec: &Spec) -> bool {
    spec.has(flag::GROWS) || (spec.group == "scripting" && !spec.has(flag::READ))
}

/// Ends the caller's watches, and returns whether all of them are remembered and none of their keys has changed or expired.
fn finish_watching(cx: &mut Context<'_>, watches: u32) -> bool {
    let client = cx.caller.client;
    for watched in cx.state.clients.watched_by(client) {
        cx.in_database(watched.db, |cx| expire_key(cx, &watched.key));
    }
    let session = cx.state.clients.sessions().get(&client);
    // A reshard can leave watches here that the client has ended in another shard.
    let holds =
        watches == 0 || session.is_some_and(|session| session.watches >= watches && !session.has_conflict);
    cx.state.clients.unwatch(client);
    holds
}
