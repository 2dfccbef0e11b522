//! Redis Cluster: finds a command's shard, redirects clients, and runs the commands that concern several shards.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use redis_machine::args::is;
use redis_machine::{Commands, Error, Outcome, Output, Result, Route, Spec, flag, parse_i64, slot_of};
use redis_store::{Mode, Replies};
use serving::lifecycle::RoundTime;
use sim_hooks::knob;

use crate::batches::{Failure, execute};
use crate::commands::config;
use crate::delivery::{deliver_invalidations, fail, fail_traced};
use crate::moves::{PAUSE_MAX, WAIT_MAX, follow_layout};
use crate::pipeline::{is_subscription, may_write};
use crate::session::Session;
use crate::shards::Shards;
use crate::{listings, recording};

pub(crate) const CROSS_SLOT: Error = Error::fixed("CROSSSLOT Keys in request don't hash to the same slot");

knob! {
    /// A command for up to this many shards runs on one after the other.
    const SEQUENTIAL_SHARDS_MAX: usize = 16, simulated: 1..=2;
}

/// A command for more shards runs on this many at a time.
const SHARDS_AT_ONCE: usize = 32;

/// How a command that concerns several shards ended.
pub(crate) enum Attempt {
    Answered,
    /// It has to wait for a newer layout.
    Outdated,
}

/// The slot of a command's first key. The others must be in it too, unless there is only one shard: plain clients know no slots. That
/// is safe while shards are being added, because the machine checks the slot of every key.
pub(crate) fn slot_of_keys(shards: &Shards, spec: &Spec, args: &[&[u8]]) -> Result<Option<usize>> {
    let mut slots = spec.keys_of(args).map(slot_of);
    let first = slots.next();
    if shards.count() > 1 && slots.any(|other| Some(other) != first) {
        return Err(CROSS_SLOT);
    }
    Ok(first)
}

/// The slot of a command's keys, if it has any and this member should run it.
pub(crate) fn route(session: &Session, spec: &Spec, args: &[&[u8]]) -> Result<Option<usize>> {
    if !session.shards.layout.is_cluster() {
        refuse_other_databases(spec, args)?;
    }
    let Some(slot) = slot_of_keys(&session.shards, spec, args)? else { return Ok(None) };
    let Session { hub, shards, .. } = session;
    let (shard, leads) = (shards.of_slot(slot), |shard| shards.is_led_by(shard, hub.member()));
    // The leader of a slot's destination never redirects: the client may come from a member that already knows of the move.
    let is_served = leads(shard) || shards.count() == 1 || leads(shards.layout.destination(slot));
    if is_served || (session.reads_any_shard && spec.has(flag::READ)) {
        return Ok(Some(slot));
    }
    match hub.primary(shards, shard).filter(|primary| primary.member != hub.member()) {
        Some(primary) => {
            Err(Error::with_code("MOVED", format_args!("{slot} {}:{}", primary.host, primary.port)))
        }
        None => Ok(Some(slot)),
    }
}

/// With `cluster-enabled=yes`, the machine would move keys to where no client can select them.
fn refuse_other_databases(spec: &Spec, args: &[&[u8]]) -> Result {
    let names_another = |pair: &[&[u8]]| is(pair[0], "db") && pair[1] != b"0";
    match spec.name {
        "swapdb" => Err(Error::fixed("ERR SWAPDB is not allowed in cluster mode")),
        "move" => Err(Error::fixed("ERR MOVE is not allowed in cluster mode")),
        "copy" if args.windows(2).skip(3).any(names_another) => {
            Err(Error::fixed("ERR Using another database is not allowed in cluster mode"))
        }
        _ => Ok(()),
    }
}

/// Whether a command without keys concerns more than the first shard.
pub(crate) fn spans_shards(spec: &Spec) -> bool {
    spec.has(flag::ALL_SHARDS)
        || is_subscription(spec)
        || matches!(spec.name, "dbsize" | "keys" | "scan" | "randomkey" | "script|kill" | "function|kill")
}

/// Runs such a command. Cluster clients send those about data to every primary, so each runs them on the shards that it is primary of.
pub(crate) async fn run(session: &mut Session, spec: &Spec, args: &[&[u8]]) {
    let (mut out, started) = (Output::new(session.out.is_resp3), Instant::now());
    let mut span = recording::span_of(spec);
    let result = loop {
        let attempted = span.scope(pin!(attempt(session, spec, args, &mut out))).await;
        match attempted {
            Ok(Attempt::Outdated) if started.elapsed() < WAIT_MAX => {
                tokio::time::sleep(PAUSE_MAX).await;
                follow_layout(session).await;
            }
            Ok(Attempt::Outdated) if session.is_muted && may_write(spec) => {
                break Err(Failure::Refused(Error::RESHARDING));
            }
            Ok(Attempt::Outdated) => {
                out.error(&Error::RESHARDING);
                break Ok(());
            }
            result => break result.map(drop),
        }
    };
    if let Err(failure) = result {
        return fail_traced(session, failure, span, None);
    }
    recording::record_alone(session, spec, args, &out.bytes, span);
    if spec.has(flag::ADMIN) {
        session.hub.refresh_settings().await;
    }
    deliver_invalidations(session);
    if !session.is_muted {
        session.out.bytes.append(&mut out.bytes);
    }
}

/// Runs a pipeline of subscriptions on every shard. The client gets the first shard's replies, or a shard's errors.
pub(crate) async fn run_subscriptions(session: &mut Session) {
    let commands = std::mem::take(&mut session.pipeline.commands);
    let mut chosen = Outcome::default();
    let replies_of = |outcome: &Outcome| {
        Vec::from_iter([0].iter().chain(&outcome.ends).zip(&outcome.ends).map(|(start, end)| *start..*end))
    };
    let shards: Vec<_> = (0..session.shards.count()).collect();
    for round in rounds(&shards) {
        for (shard, outcome) in round.iter().zip(run_round(session, round, &commands, Mode::Log).await) {
            let outcome = match outcome {
                Ok(outcome) if outcome.refusal.is_none() => outcome,
                Ok(_) => return fail(session, Failure::Unknown),
                Err(failure) => return fail(session, failure),
            };
            session.subscriptions = outcome.subscriptions;
            if *shard == 0
                || replies_of(&outcome).into_iter().any(|reply| outcome.replies[reply].starts_with(b"-"))
            {
                chosen = outcome;
            }
        }
    }
    session.pipeline.commands = commands;
    recording::record_batch(session, Replies::of(&chosen), RoundTime::now(), None);
    let pipeline = std::mem::take(&mut session.pipeline);
    for (count, reply) in (1..=pipeline.steps.len()).zip(replies_of(&chosen)) {
        session.out.bytes.extend_from_slice(&chosen.replies[reply]);
        let interjections = pipeline.interjections.iter().filter(|(steps, _)| *steps == count);
        interjections.for_each(|(_, reply)| session.out.bytes.extend_from_slice(reply));
    }
}

/// The shards in the order in which a command reaches them. The first has a round of its own, so a command that it refuses runs nowhere.
pub(crate) fn rounds(shards: &[usize]) -> Vec<&[usize]> {
    let (first, others) = shards.split_at(shards.len().min(1));
    let at_once = if shards.len() > SEQUENTIAL_SHARDS_MAX.get() { SHARDS_AT_ONCE } else { 1 };
    first.chunks(1).chain(others.chunks(at_once)).collect()
}

/// Runs `commands` on all shards of a round at once.
pub(crate) async fn run_round(
    session: &Session,
    round: &[usize],
    commands: &Commands,
    mode: Mode,
) -> Vec<std::result::Result<Outcome, Failure>> {
    let mut runs = Vec::new();
    for &shard in round {
        runs.push(async move { execute(session, shard, &mut commands.clone(), mode).await });
    }
    join_all(runs).await
}

async fn attempt(
    session: &mut Session,
    spec: &Spec,
    args: &[&[u8]],
    out: &mut Output,
) -> std::result::Result<Attempt, Failure> {
    // Each primary would act at another moment, and the client may not know all of them.
    if spec.has(flag::WRITE) && session.shards.layout.is_moving() {
        return Ok(Attempt::Outdated);
    }
    match spec.name {
        "scan" => return listings::scan(session, args, out).await,
        "keys" => return listings::keys(session, args, out).await,
        _ => {}
    }
    let is_everywhere = !spec.has(flag::READ | flag::WRITE) || session.shards.count() == 1;
    let flushed =
        matches!(spec.name, "flushall" | "flushdb").then(|| listings::covered_slots(session, Duration::ZERO));
    let has_flushed_slots = |shard: usize| {
        let slots = session.shards.layout.map.slots_of(shard);
        flushed.as_ref().is_some_and(|flushed| !slots.intersection(flushed).is_empty())
    };
    let is_chosen = |shard: &usize| {
        is_everywhere || session.hub.is_primary(&session.shards, *shard) || has_flushed_slots(*shard)
    };
    let shards: Vec<_> = (0..session.shards.count()).filter(is_chosen).collect();
    gather(session, spec, args, &shards, out).await
}

fn mode_of(spec: &Spec) -> Mode {
    if spec.route() == Route::Read { Mode::Read } else { Mode::Log }
}

/// Splits off a reply's first line, and reads the number in it.
pub(crate) fn split_header(reply: &[u8]) -> (i64, &[u8]) {
    let end = reply.iter().position(|byte| *byte == b'\r').unwrap_or(0);
    (reply.get(1..end).and_then(parse_i64).unwrap_or(0), reply.get(end + 2..).unwrap_or_default())
}

async fn gather(
    session: &mut Session,
    spec: &Spec,
    args: &[&[u8]],
    shards: &[usize],
    out: &mut Output,
) -> std::result::Result<Attempt, Failure> {
    let (mut commands, mut replies) = (Commands::default(), Vec::new());
    commands.push(&config::for_shards(spec, args));
    for round in rounds(shards) {
        for (shard, outcome) in round.iter().zip(run_round(session, round, &commands, mode_of(spec)).await) {
            let outcome = outcome?;
            if outcome.refusal.is_some() {
                return Ok(Attempt::Outdated);
            }
            session.subscriptions = outcome.subscriptions;
            // One shard that had a script to kill is enough.
            if outcome.replies.starts_with(b"-NOTBUSY")
                && (Some(shard) != shards.last() || !replies.is_empty())
            {
                continue;
            }
            if outcome.replies.starts_with(b"-") {
                out.bytes = outcome.replies;
                return Ok(Attempt::Answered);
            }
            replies.push(outcome.replies);
        }
    }
    match spec.name {
        "dbsize" => out.integer(replies.iter().map(|reply| split_header(reply).0).sum::<i64>()),
        "randomkey" => {
            replies.retain(|reply| !split_header(reply).1.is_empty());
            match (session.hub.next_seed() as usize).checked_rem(replies.len()) {
                Some(chosen) => out.bytes = replies.swap_remove(chosen),
                None => out.null(),
            }
        }
        _ if replies.is_empty() => out.ok(),
        _ => out.bytes = replies.swap_remove(0),
    }
    Ok(Attempt::Answered)
}
