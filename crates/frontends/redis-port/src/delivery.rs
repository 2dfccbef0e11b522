//! Runs a connection's pipeline on a shard, and delivers replies and mail in the right order.

use std::pin::pin;
use std::time::Duration;

use redis_machine::{Commands, Error, LargeValues, Outcome, Output, Request, ScriptReads, flag, slot_of};
use redis_store::{Answer, Mode, Replies, RunError};
use serving::lifecycle::RoundTime;
use sim_hooks::{knob, reached};
use trace_spans::{Span, TraceId};

use crate::batches::{Failure, execute, is_unobserved, propose};
use crate::chunks::BatchChunks;
use crate::client::Mail;
use crate::meter::Ending;
use crate::pipeline::Step;
use crate::recording::{self, record_batch, record_wait};
use crate::session::{Blocked, Session, WaitPlace, Watches};
use crate::unsent_pop::{self, Source, Undo, UnsentPop};
use crate::{commands, invalidations, local_reads, lookahead, moves, pop_in_doubt, sentinel};

/// Longer timeouts are the same as none.
const TIMEOUT_MS_MAX: u64 = 100 * 365 * 24 * 3_600_000;

/// Once the front-end's commands in one transaction have answered this much, the rest of them are not run.
const DEFERRED_REPLY_BYTES_MAX: usize = 64 << 20;

knob! {
    /// Longer replies become the output buffer instead of being copied into it.
    const COPIED_BYTES_MAX: usize = 256 << 10, simulated: 0..=64;
}

/// Runs all of `commands`, on `shard` or wherever their slots have moved. Returns the shard of the last one too.
async fn run(
    session: &mut Session,
    shard: usize,
    commands: &mut Commands,
    mode: Mode,
) -> Result<(usize, Outcome), Failure> {
    let outcome = execute(session, shard, commands, mode).await?;
    if outcome.refusal.is_none() {
        return Ok((shard, outcome));
    }
    // Outcomes with large values cannot be joined.
    let mode = if mode == Mode::ReadByReference { Mode::Read } else { mode };
    Box::pin(moves::finish_refused(session, shard, commands, mode, outcome)).await
}

/// Runs the pipeline, and writes its replies.
pub(crate) async fn flush(session: &mut Session) {
    if session.pipeline.steps.is_empty() {
        return;
    }
    if session.pipeline.has_subscriptions && session.shards.is_cluster() {
        return Box::pin(crate::sharded::run_subscriptions(session)).await;
    }
    let shard = session.pipeline.shard.unwrap_or(0);
    let mode = session.pipeline.mode();
    let mut span = recording::span_of_batch(&session.pipeline.steps);
    let pipeline = &session.pipeline;
    let has_pop = pipeline.is_sealed && pipeline.steps.iter().any(|step| unsent_pop::is_pop(step.spec));
    // A client that has turned its replies off has asked to lose the element.
    let is_muted =
        has_pop && pipeline.steps.iter().any(|step| step.is_muted && unsent_pop::is_pop(step.spec));
    if has_pop {
        pop_in_doubt::begin(session, shard, is_muted);
    }
    let mut commands = std::mem::take(&mut session.pipeline.commands);
    let result = span.scope(pin!(run(session, shard, &mut commands, mode))).await;
    session.pipeline.commands = commands;
    match result {
        Ok((shard, mut outcome)) => {
            if has_pop {
                pop_in_doubt::end(session, shard);
            }
            if session.pipeline.is_sealed {
                Box::pin(finish_last_step(session, shard, &mut outcome)).await;
            }
            let trace = recording::end_span(session, &mut span, Replies::of(&outcome));
            let undoings =
                if has_pop && !is_muted { undoings_of_slow_pops(session, &outcome) } else { Vec::new() };
            let start = session.out.bytes.len();
            deliver(session, shard, outcome, trace);
            if !undoings.is_empty() {
                let replies = start..session.out.bytes.len();
                session.unsent_pop = Some(UnsentPop { source: Source::Batch(undoings), replies });
            }
        }
        Err(failure) => fail_traced(session, failure, span, None),
    }
    session.pipeline.clear();
}

/// What would undo the pipeline's pops, if their client has had time to leave, and their replies can be withheld.
fn undoings_of_slow_pops(session: &Session, outcome: &Outcome) -> Vec<Undo> {
    let is_prompt = RoundTime::now().since(session.round) < unsent_pop::PROMPT_MAX;
    // Values that are sent by reference do not lie in the output.
    if is_prompt || outcome.large_values.is_some() {
        return Vec::new();
    }
    pop_in_doubt::undoings(&session.pipeline.commands, session.db, outcome, None)
}

/// Runs a pipeline that changes nothing and writes its replies, without waiting. Returns `false` if it needs [`flush`] instead.
pub(crate) fn flush_locally(session: &mut Session) -> bool {
    let Some(outcome) = local_reads::run_pipeline(session) else { return false };
    deliver(session, session.pipeline.shard.unwrap_or(0), outcome, None);
    session.pipeline.clear();
    true
}

/// Writes the replies to a pipeline that was merged with others. Returns `false` if it needs [`finish_merged`] instead.
pub(crate) fn deliver_merged(session: &mut Session, answer: Answer<'_>) -> bool {
    let Some(replies) = answer.replies() else { return false };
    if session.tracking.is_on {
        // Scripts are never merged.
        invalidations::place_among_replies(session, &ScriptReads::default());
    }
    write_replies(session, replies, false);
    record_batch(session, replies, answer.at(), answer.trace());
    session.pipeline.clear();
    true
}

/// Runs those commands of a merged pipeline that have not run, unless that is unknown, and writes all replies.
pub(crate) async fn finish_merged(session: &mut Session, answer: Answer<'_>) {
    let result = match answer.outcome() {
        Ok(None) => return flush(session).await,
        Err(RunError::Unavailable(_)) if is_unobserved(session) => {
            return flush(session).await;
        }
        Ok(Some(outcome)) => {
            let shard = session.pipeline.shard.unwrap_or(0);
            let commands = session.pipeline.commands.clone();
            moves::finish_refused(session, shard, &commands, Mode::Log, outcome).await
        }
        Err(error) => Err(error.into()),
    };
    match result {
        Ok((shard, outcome)) => deliver(session, shard, outcome, answer.trace()),
        Err(failure) => fail_traced(session, failure, Span::default(), answer.trace()),
    }
    session.pipeline.clear();
}

/// Ends the connection. An error reply would claim that a command had no effect, so only a refused one gets it.
pub(crate) fn fail(session: &mut Session, failure: Failure) {
    fail_traced(session, failure, Span::default(), None);
}

/// The same for commands that have a `span` of their own, or share a `trace` with others.
pub(crate) fn fail_traced(session: &mut Session, failure: Failure, span: Span, trace: Option<TraceId>) {
    session.is_closing = true;
    match failure {
        Failure::Refused(error) => {
            tracing::debug!(address = %session.client.address, "closing a Redis connection: {}", error.0);
            recording::record_unfinished(session, Ending::Refused(error.0.as_bytes()), span, trace);
            session.out.error(&error);
        }
        Failure::Unknown => {
            recording::record_unfinished(
                session,
                Ending::Unanswered(Some(crate::failures::IN_DOUBT)),
                span,
                trace,
            );
            session.is_in_doubt = true;
        }
    }
}

/// Applies what the last step of a sealed batch means for the connection.
async fn finish_last_step(session: &mut Session, shard: usize, outcome: &mut Outcome) {
    if outcome.blocked_ms.is_some() {
        lookahead::give_back(session, outcome.ends.len());
    }
    let Some(Step { spec, is_muted, .. }) = session.pipeline.steps.last().copied() else { return };
    let start = outcome.ends.iter().nth_back(1).copied().unwrap_or(0);
    if let Some(timeout_ms) = outcome.blocked_ms {
        let deadline = (1..TIMEOUT_MS_MAX)
            .contains(&timeout_ms)
            .then(|| tokio::time::Instant::now() + Duration::from_millis(timeout_ms));
        session.blocked = Some(Blocked {
            place: WaitPlace::Shard(shard),
            command: last_command(&session.pipeline.commands),
            spec,
            deadline,
            is_muted,
            is_tracked: session.pipeline.tracked.as_ref().is_some_and(|tracked| tracked.ends_with_wait),
        });
    }
    match spec.name {
        "watch" if outcome.replies.get(start) == Some(&b'+') => note_watch(session, shard),
        "config|resetstat" => session.hub.statistics.reset(),
        "config|set" => session.hub.refresh_settings().await,
        "exec" => fill_gaps(session, outcome).await,
        _ => {}
    }
}

fn note_watch(session: &mut Session, shard: usize) {
    let (command, mut args) = (last_command(&session.pipeline.commands), Vec::new());
    command.cursor().read(&mut args);
    let slot = args.get(1).filter(|_| session.shards.is_cluster()).map(|key| slot_of(key));
    let watches = session.watches.get_or_insert(Watches { count: 0, shard, slot });
    watches.count = if watches.shard == shard { watches.count.saturating_add(1) } else { Watches::LOST };
    session.is_in_doubt |= watches.shard != shard;
}

fn last_command(commands: &Commands) -> Commands {
    let (mut cursor, mut args, mut last) = (commands.cursor(), Vec::new(), Commands::default());
    while cursor.read(&mut args) {
        last.clear();
        last.push(&args);
    }
    last
}

/// Runs the commands of a transaction that concern the front-end, and puts their replies in place.
async fn fill_gaps(session: &mut Session, outcome: &mut Outcome) {
    let deferred = std::mem::take(&mut session.pipeline.deferred);
    let (mut cursor, mut args) = (deferred.cursor(), Vec::new());
    let (mut replies, mut copied) = (Vec::new(), 0);
    for gap in &outcome.gaps {
        replies.extend_from_slice(&outcome.replies[copied..*gap]);
        copied = *gap;
        let mut out = Output::new(session.out.is_resp3);
        if replies.len() - copied > DEFERRED_REPLY_BYTES_MAX {
            out.error(&Error::new("the reply exceeds the size limit"));
        } else if cursor.read(&mut args) {
            commands::run(session, &args, &mut out).await;
        }
        replies.append(&mut out.bytes);
    }
    if !outcome.gaps.is_empty() {
        replies.extend_from_slice(&outcome.replies[copied..]);
        outcome.ends.pop();
        outcome.ends.push(replies.len());
        outcome.replies = replies;
    }
    session.refresh_recorded_name();
    session.hub.refresh_settings().await;
}

fn deliver(session: &mut Session, shard: usize, outcome: Outcome, trace: Option<TraceId>) {
    if session.is_subscriber() {
        // Messages that were published before this batch come before its replies: after UNSUBSCRIBE they would be unexpected.
        deliver_messages(session, |from, sequence| from != shard || sequence < outcome.sequence);
    }
    if session.tracking.is_on {
        invalidations::place_among_replies(session, &outcome.script_reads);
    }
    session.hub.feed_script_calls(&outcome.script_calls);
    let pipeline = &session.pipeline;
    let is_moved = outcome.replies.len() > COPIED_BYTES_MAX.get()
        && outcome.large_values.is_none()
        && session.out.bytes.is_empty()
        && pipeline.interjections.is_empty()
        && pipeline.steps.iter().all(|step| !step.is_muted);
    match &outcome.large_values {
        None => write_replies(session, Replies::of(&outcome), is_moved),
        Some(values) => write_by_reference(session, shard, Replies::of(&outcome), values),
    }
    record_batch(session, Replies::of(&outcome), RoundTime::now(), trace);
    if is_moved {
        session.out.bytes = outcome.replies;
    }
    if !session.skips_touch {
        session.shards.links[shard].note_used(outcome.used);
    }
    (session.db, session.subscriptions) = (outcome.db, outcome.subscriptions);
}

/// Writes the published messages that `is_due` selects by their shard and sequence number.
pub(crate) fn deliver_messages(session: &mut Session, is_due: impl Fn(usize, u64) -> bool) {
    let is_due =
        |mail: &Mail| matches!(mail, Mail::Message { shard, sequence, .. } if is_due(*shard, *sequence));
    session.client.take_mail(is_due).into_iter().for_each(|mail| write_push(session, mail));
}

/// Writes the invalidations that must leave with the reply to a command that ran outside the pipeline.
pub(crate) fn deliver_invalidations(session: &mut Session) {
    if session.tracking.is_on {
        session
            .client
            .take_mail(Mail::is_invalidation)
            .into_iter()
            .for_each(|mail| write_push(session, mail));
    }
}

/// Logs the denials among the replies, and copies the replies to the output unless their buffer `is_moved` there.
#[inline]
fn write_replies(session: &mut Session, replies: Replies<'_>, is_moved: bool) {
    let Session { hub, shards, pipeline, out, login, .. } = session;
    let (mut start, mut interjections) = (replies.start, pipeline.interjections.iter().peekable());
    for (count, (step, end)) in (1..).zip(pipeline.steps.iter().zip(replies.ends)) {
        let reply = &replies.bytes[start..*end];
        // What a script touches is known only once it has run.
        if reply.starts_with(b"-NOPERM") || reply.starts_with(b"-ERR ACL failure in script") {
            hub.host.users().access_log().denied(login.as_logged(), "redis", step.spec.name);
        }
        if !step.is_muted && !is_moved {
            let replica = || shards.links.get(pipeline.shard.unwrap_or(0))?.link.local();
            let corrected =
                if reply.starts_with(b"-") { redis_store::name_true_limit(reply, replica) } else { None };
            out.bytes.extend_from_slice(corrected.as_ref().map_or(reply, String::as_bytes));
        }
        while let Some((_, reply)) = interjections.next_if(|(steps, _)| *steps == count) {
            out.bytes.extend_from_slice(reply);
        }
        start = *end;
    }
}

/// As [`write_replies`], with `values` in their places.
#[cold]
fn write_by_reference(session: &mut Session, shard: usize, replies: Replies<'_>, values: &LargeValues) {
    reached!("large values are sent without a copy", if !values.0.is_empty());
    let mut interjections = std::mem::take(&mut session.pipeline.interjections).into_iter().peekable();
    write_replies(session, replies, true); // only logs the denials
    let Session { pipeline, out, chunks, shards, .. } = session;
    let mut batch = BatchChunks::default();
    let mut values = values.0.iter().peekable();
    let mut start = replies.start;
    for (position, (step, end)) in pipeline.steps.iter().zip(replies.ends).enumerate() {
        while let Some(value) = values.next_if(|value| value.step == position) {
            if !step.is_muted {
                out.bytes.extend_from_slice(&replies.bytes[start..value.offset]);
                batch.push_bulk(&mut out.bytes, value.bytes.clone());
                start = value.offset;
            }
        }
        if !step.is_muted {
            out.bytes.extend_from_slice(&replies.bytes[start..*end]);
        }
        while let Some((_, reply)) = interjections.next_if(|(steps, _)| *steps == position + 1) {
            out.bytes.extend_from_slice(&reply);
        }
        start = *end;
    }
    chunks.push(batch, shards.link(shard).local().map(|replica| replica.node().churn()));
}

/// Acts on all mail.
pub(crate) async fn read_mail(session: &mut Session) {
    let mut unblockings = Vec::new();
    let mut suspensions = Vec::new();
    for mail in session.client.take_mail(|_| true) {
        match mail {
            Mail::Served(reply) => finish_wait(session, &reply),
            Mail::Requeue(command) => Box::pin(requeue(session, command)).await,
            Mail::Gap(shard) => {
                let waits_there = session.blocked.as_ref().and_then(Blocked::shard) == Some(shard);
                session.is_closing |= waits_there || session.is_subscriber();
            }
            Mail::Sentinel(events) => Box::pin(sentinel::events::deliver(session, &events)).await,
            // It came after the connection had checked its rights.
            Mail::CheckRights(pending) if session.login.is_outdated() => {
                session.client.send(Mail::CheckRights(pending))
            }
            Mail::Replaced => session.is_closing |= session.client.profile().is_subscriber(),
            Mail::Unblock { with_error, pending } => unblockings.push((with_error, pending)),
            Mail::SuspendPop { until, pending } => suspensions.push((until, pending)),
            push => write_push(session, push),
        }
    }
    // Last, so that a reply that has arrived is not thrown away.
    for (with_error, _pending) in unblockings {
        Box::pin(stop_waiting(session, with_error)).await;
    }
    for (until, _pending) in suspensions {
        Box::pin(suspend_pop(session, until)).await;
    }
}

fn write_push(session: &mut Session, mail: Mail) {
    let (is_subscriber, out) = (session.is_subscriber(), &mut session.out);
    let length_before = out.bytes.len();
    match mail {
        Mail::Message { parts, .. } if is_subscriber || out.is_resp3 => {
            out.push(parts.len());
            parts.iter().for_each(|part| out.bulk(part));
        }
        Mail::Invalidate(keys) if is_subscriber || out.is_resp3 => {
            invalidations::encode(out, keys.as_deref())
        }
        Mail::RedirectBroken(id) if out.is_resp3 => {
            out.push(2);
            out.field("tracking-redir-broken").count(id as usize);
        }
        Mail::Monitor(line) => out.status(&line),
        _ => {}
    }
    session.pushed_bytes += out.bytes.len() - length_before;
}

pub(crate) fn finish_wait(session: &mut Session, reply: &[u8]) {
    let Some(blocked) = session.blocked.take() else { return };
    record_wait(session, reply.strip_prefix(b"-").map_or(Ending::Succeeded, Ending::Failed), reply.len());
    let start = session.out.bytes.len();
    if !blocked.is_muted {
        session.out.bytes.extend_from_slice(reply);
    }
    if blocked.is_tracked {
        invalidations::repeat_after_wait(session, &blocked);
    }
    if !blocked.is_muted && unsent_pop::is_pop(blocked.spec) {
        let replies = start..start + reply.len();
        session.unsent_pop = Some(UnsentPop { source: Source::Wait(blocked.command), replies });
    }
    if session.tracking.is_on {
        session.hub.await_invalidations();
    }
    deliver_invalidations(session);
    session.client.profile().is_blocked = false;
    session.published = None;
}

/// Sends the blocked command again, or `replacement`, and keeps its deadline.
async fn requeue(session: &mut Session, replacement: Option<Commands>) {
    let is_closing = session.is_closing || session.client.is_closed();
    let Some(mut blocked) = session.blocked.take_if(|_| !is_closing) else { return };
    blocked.command = replacement.unwrap_or(blocked.command);
    match moves::run_blocked(session, &mut blocked).await {
        Ok(None) => {
            reached!("a blocked command waits in its connection for a slot that moves");
            session.blocked = Some(Blocked { place: blocked.place.deferred(), ..blocked });
        }
        Ok(Some((shard, outcome))) => {
            session.blocked = Some(Blocked { place: WaitPlace::Shard(shard), ..blocked });
            if outcome.blocked_ms.is_none() {
                finish_wait(session, &outcome.replies);
            }
        }
        Err(failure) => fail(session, failure),
    }
}

/// Acts on the blocked command at its [`Blocked::wake_time`].
pub(crate) async fn wake_blocked(session: &mut Session) {
    let deadline = session.blocked.as_ref().and_then(|blocked| blocked.deadline);
    if deadline.is_some_and(|deadline| deadline <= tokio::time::Instant::now()) {
        stop_waiting(session, false).await;
    } else {
        requeue(session, None).await;
    }
}

async fn stop_waiting(session: &mut Session, with_error: bool) {
    if !leave_shard(session).await {
        return;
    }
    let mut out = Output::new(session.out.is_resp3);
    if with_error {
        out.error(&Error::fixed("UNBLOCKED client unblocked via CLIENT UNBLOCK"));
    } else {
        out.null_array();
    }
    finish_wait(session, &out.bytes);
}

/// Keeps a blocked write in the connection, and has it sent again at `until`.
async fn suspend_pop(session: &mut Session, until: tokio::time::Instant) {
    let since = tokio::time::Instant::now();
    let writes = session.blocked.as_ref().is_some_and(|blocked| blocked.spec.has(flag::WRITE));
    if writes
        && since < until
        && leave_shard(session).await
        && let Some(blocked) = &mut session.blocked
    {
        reached!("a deposed master suspends a blocked pop");
        blocked.place = WaitPlace::Connection { since, retry_at: until };
    }
}

/// Withdraws a wait through the log, since the machine may be serving it at this moment. Returns whether it is known to have had no effect.
async fn leave_shard(session: &mut Session) -> bool {
    let Some(shard) = session.blocked.as_ref().map(Blocked::shard) else { return false };
    if let Some(shard) = shard
        && propose(session, shard, Request::Unblock(session.id())).await.is_err()
    {
        fail(session, Failure::Unknown);
        return false;
    }
    let is_gap = |mail: &Mail| matches!(mail, Mail::Gap(of) if Some(*of) == shard);
    let mut mail =
        session.client.take_mail(|mail| matches!(mail, Mail::Served(_) | Mail::Requeue(_)) || is_gap(mail));
    session.is_closing |= mail.extract_if(.., |mail| is_gap(mail)).count() > 0;
    if let Some(Mail::Served(reply)) = mail.pop() {
        reached!("a blocked client is served just as its time is up");
        finish_wait(session, &reply);
        return false;
    }
    // The reply may have been lost in a gap.
    !session.is_closing && !session.client.is_closed()
}
