//! Decides what becomes of each command: it is refused, queued in a transaction, added to the pipeline, or run by the front-end.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use redis_machine::args::is;
use redis_machine::{Commands, Error, Output, Request, Result, Route, Spec, flag, table};
use serving::lifecycle::{RoundTime, WRITE_DROPPED, count_abandoned_writes};
use trace_spans::Span;

use crate::batches::propose;
use crate::client_limits::ClientLimits;
use crate::commands::config;
use crate::delivery::{deliver_messages, fail, flush};
use crate::meter::{Call, Ending};
use crate::pipeline::{Step, Transaction, is_subscription, may_write};
use crate::request_cost::{self, SMALL_COMMAND_BYTES};
use crate::session::{Blocked, ReadTracking, ReplyMode, Session, Watches};
use crate::sharded::{self, CROSS_SLOT};
use crate::slow_log::{as_sent, redacted};
use crate::{
    commands, invalidations, local_reads, lookahead, pop_in_doubt, recording, replacement, sentinel,
    subscriber_counts,
};

/// A command that has passed all checks.
#[derive(Clone, Copy)]
pub(crate) struct Admitted {
    spec: &'static Spec,
    /// With shards, the slot of its keys.
    slot: Option<usize>,
}

/// Handles a command as far as that needs no waiting. Returns it if it needs [`finish`]. It `is_last` if no input follows it.
pub(crate) fn begin(session: &mut Session, args: &[&[u8]], size: usize, is_last: bool) -> Option<Admitted> {
    session.last_command.bytes = size;
    if let Some(spec) = session.pipeline.repeatable
        && is(args[0], spec.name)
        && spec.accepts(args.len())
        && size <= SMALL_COMMAND_BYTES
        && redis_store::admit_command(&session.hub.name, spec).is_ok()
    {
        session.hub.feed_monitors(&session.client, session.db, args);
        session.pipeline.commands.push(args);
        session.pipeline.repeat_step(Step { spec, is_muted: false, bytes: size });
        return None;
    }
    session.pipeline.repeatable = None;
    let asks_for_reply = session.reply_mode == ReplyMode::On;
    session.is_muted = !asks_for_reply || session.has_dropped_write;
    if session.reply_mode == ReplyMode::SkipNext {
        session.reply_mode = ReplyMode::On;
    }
    let spec = match identify(session, args) {
        Ok(spec) => spec,
        Err(error) => {
            session.is_closing |= crate::parser::is_from_browser(args[0]);
            session.hub.statistics.commands.unknown.note(&session.hub.name, args[0]);
            session.refuse(None, error);
            return None;
        }
    };
    session.last_command.spec = Some(spec);
    let is_given_up = session.has_left && asks_for_reply;
    let admitted = if is_given_up { admit_after_leaving(session, spec) } else { Ok(()) };
    let command = match admitted.and_then(|()| admit(session, spec, args)) {
        Ok(command) => command,
        Err(error)
            if spec.name == "exec"
                && (session.transaction.is_some()
                    || is_in_subscriber_mode(session)
                    || !spec.accepts(args.len())) =>
        {
            session.transaction = None;
            unwatch(session);
            let cause = error.0.trim_start_matches("ERR ");
            let error =
                Error::with_code("EXECABORT", format_args!("Transaction discarded because of: {cause}"));
            session.refuse(Some(spec), error);
            return None;
        }
        Err(error) => {
            session.refuse(Some(spec), error);
            return None;
        }
    };
    if session.transaction.is_some() && !matches!(spec.name, "exec" | "discard" | "multi" | "quit" | "reset")
    {
        queue(session, command, args).unwrap_or_else(|error| session.refuse(Some(spec), error));
        return None;
    }
    if needs_attention(session, command)
        || (session.tracking.is_on && invalidations::must_run_before(session, spec, args))
    {
        return Some(command);
    }
    if is_last && local_reads::answer_alone(session, spec, shard_of(session, command.slot).unwrap_or(0), args)
    {
        return None;
    }
    match enqueue(session, command, args) {
        Ok(()) => session.pipeline.repeatable = (!is_last && is_repeatable(session, spec)).then_some(spec),
        Err(error) => session.refuse(Some(spec), error),
    }
    None
}

/// The command that `args` call. A client mostly sends the same one again, which needs no look-up.
#[inline]
fn identify(session: &mut Session, args: &[&[u8]]) -> Result<&'static Spec> {
    if let Some(spec) = session.recent_spec.filter(|spec| is(args[0], spec.name)) {
        return Ok(spec);
    }
    let spec = table().identify(args)?;
    // A command with subcommands would have been resolved to one of those, whose name is longer.
    if args.len() > 1 && spec.name.len() == args[0].len() {
        session.recent_spec = Some(spec);
    }
    Ok(spec)
}

/// Whether the same command can follow in this pipeline with only its number of arguments and the member's memory checked. Pipelines
/// mostly repeat one command.
fn is_repeatable(session: &Session, spec: &Spec) -> bool {
    let has_subcommands = spec.name == "command" || spec.name.bytes().any(|byte| byte == b'|');
    !(has_subcommands || session.is_muted || session.tracking.is_on || session.shards.is_cluster())
        && session.reply_mode == ReplyMode::On
        && !session.pipeline.has_subscriptions
        && session.login.is_unobserved(spec)
}

fn admit(session: &Session, spec: &'static Spec, args: &[&[u8]]) -> Result<Admitted> {
    if !spec.accepts(args.len()) {
        return Err(Error::arity(spec.name));
    }
    if session.sentinel.is_some() {
        sentinel::port::admit(spec)?;
    } else if session.hub.is_replaced() {
        replacement::admit(spec, args)?;
    }
    let checked = sentinel::port::checked_args(session, spec, args);
    session.login.authorise(session.hub.host.users().access_log(), spec, checked)?;
    if is_in_subscriber_mode(session)
        && !is_subscription(spec)
        && !matches!(spec.name, "ping" | "quit" | "reset")
    {
        return Err(Error::new(format_args!(
            "Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
            spec.name
        )));
    }
    if spec.route() != Route::FrontEnd {
        budget::withdrawal::admit().map_err(|withdrawn| Error::with_code("CLUSTERDOWN", withdrawn))?;
    }
    redis_store::admit_command(&session.hub.name, spec).map_err(|cause| Error::with_code("OOM", cause))?;
    if spec.name == "config|set" {
        config::admit_set(session, args)?;
    }
    if matches!(spec.name, "flushall" | "flushdb") {
        redis_store::note_flush(session.id(), &session.login.user());
    }
    if matches!(spec.name, "subscribe" | "psubscribe") {
        session.client.profile().follows_sentinel |=
            session.sentinel.is_some() || args[1..].iter().any(|name| sentinel::may_name_event(name));
    }
    Ok(Admitted {
        spec,
        slot: if session.shards.is_cluster() { sharded::route(session, spec, args)? } else { None },
    })
}

/// Refuses a write whose client had asked for a reply. That client may since have written a newer value at another member.
///
/// Nothing is answered from here on. ioredis closes only its sending side in a failover. It sends the unanswered commands to the new master,
/// but would pass an error to the application.
#[cold]
fn admit_after_leaving(session: &mut Session, spec: &Spec) -> Result {
    let writes = match &session.transaction {
        Some(transaction) if spec.name == "exec" => transaction.specs.iter().any(|queued| may_write(queued)),
        _ => spec.name != "exec" && may_write(spec),
    };
    if writes {
        session.has_dropped_write = true;
        session.is_muted = true;
        count_abandoned_writes(1);
        return Err(Error::new(WRITE_DROPPED));
    }
    Ok(())
}

/// Whether the client's close gives up on `command` and the pipeline before it: they write, and each write asks for a reply.
pub(crate) fn can_be_abandoned(session: &Session, command: Admitted) -> bool {
    let writes = may_write(command.spec);
    let has_muted_write = session.pipeline.has_muted_write() || (writes && session.is_muted);
    (writes || session.pipeline.logs_write()) && !has_muted_write && !session.has_left
}

fn is_in_subscriber_mode(session: &Session) -> bool {
    session.is_subscriber() && !session.out.is_resp3
}

fn shard_of(session: &Session, slot: Option<usize>) -> Option<usize> {
    slot.map(|slot| session.shards.of_slot(slot))
}

/// Whether `slot` belongs to another shard than the watched keys do.
fn is_apart_from_watches(session: &Session, slot: Option<usize>) -> bool {
    let watched = shard_of(session, session.watches.and_then(|watches| watches.slot));
    watched.zip(shard_of(session, slot)).is_some_and(|(watched, shard)| watched != shard)
}

/// Whether a command cannot simply join the pipeline.
fn needs_attention(session: &Session, Admitted { spec, slot }: Admitted) -> bool {
    if session.sentinel.is_some() {
        return true;
    }
    if is_subscription(spec) && !session.hub.is_paused.load(Ordering::Relaxed) {
        return false;
    }
    spec.route() == Route::FrontEnd
        || spec.group == "transactions"
        || spec.name == "select"
        || subscriber_counts::is_count(spec)
        || is_in_subscriber_mode(session)
        || session.hub.is_paused.load(Ordering::Relaxed)
        || (!session.pipeline.steps.is_empty()
            && pop_in_doubt::needs_answer(session, spec, session.pipeline.shard.unwrap_or(0)))
        || (session.shards.is_cluster()
            && (slot.is_none()
                || session.pipeline.shard.is_some_and(|shard| Some(shard) != shard_of(session, slot))))
}

fn enqueue(session: &mut Session, Admitted { spec, slot }: Admitted, args: &[&[u8]]) -> Result {
    if session.last_command.bytes > SMALL_COMMAND_BYTES {
        request_cost::reserve(&mut session.pipeline.memory, args, "a Redis request")?;
    }
    if session.tracking.is_on {
        invalidations::note_keys(session, spec, args);
    }
    session.tracking.next = None;
    session.hub.feed_monitors(&session.client, session.db, args);
    session.pipeline.shard = Some(shard_of(session, slot).unwrap_or(0));
    session.pipeline.commands.push(&config::for_shards(spec, args));
    session.pipeline.is_known_to_write |= spec.always_needs_log(args);
    // A subscription's confirmation is a push, which `CLIENT REPLY` does not withhold.
    let is_muted = session.is_muted && (session.has_dropped_write || !is_subscription(spec));
    session.pipeline.add_step(Step { spec, is_muted, bytes: session.last_command.bytes });
    Ok(())
}

fn queue(session: &mut Session, Admitted { spec, slot }: Admitted, args: &[&[u8]]) -> Result {
    if spec.has(flag::GROWS)
        && (session.shards.is_cluster() || session.hub.is_full.load(Ordering::Relaxed))
        && let Some(shard) = session.shards.link(shard_of(session, slot).unwrap_or(0)).local()
    {
        shard.check_room()?;
    }
    let spans_shards = session.shards.is_cluster() && sharded::spans_shards(spec);
    let Some(transaction) = &mut session.transaction else { return Ok(()) };
    if spec.name == "watch" {
        let error = Error::new("WATCH inside MULTI is not allowed");
        session.record(
            &Call::new(Some(spec), session.last_command.bytes, Ending::Failed(error.0.as_bytes())),
            None,
        );
        session.reply(|_| Err(error));
        return Ok(());
    }
    if spans_shards || matches!(spec.name, "save" | "sync" | "psync" | "monitor" | "hello" | "client|reply") {
        return Err(Error::new("Command not allowed inside a transaction"));
    }
    if slot.is_some_and(|slot| *transaction.slot.get_or_insert(slot) != slot) && session.shards.count() > 1 {
        return Err(CROSS_SLOT);
    }
    // As in Redis, a transaction that will be discarded keeps no more commands.
    if !transaction.has_failed {
        if let Err(error) = make_room(transaction, args, &session.client.limits) {
            *transaction = Transaction { slot: transaction.slot, ..Transaction::default() };
            return Err(error);
        }
        add_to(transaction, spec, args, session.last_command.bytes);
    }
    session.reply(|out| {
        out.status("QUEUED");
        Ok(())
    });
    Ok(())
}

/// Admits one more command to a transaction.
fn make_room(transaction: &mut Transaction, args: &[&[u8]], limits: &ClientLimits) -> Result {
    if transaction.commands.size() + Commands::size_of(args) > limits.request_bytes() {
        return Err(limits.request_too_large("transaction"));
    }
    request_cost::reserve(&mut transaction.memory, args, "a Redis transaction")
}

fn add_to(transaction: &mut Transaction, spec: &'static Spec, args: &[&[u8]], sent_bytes: usize) {
    transaction.specs.push(spec);
    transaction.sizes.push(sent_bytes);
    if spec.route() == Route::FrontEnd && !config::is_answered_by_shard(spec, args) {
        // The machine only leaves a gap for its reply, so no password needs to enter the log.
        if ["acl|", "cluster|", "config|", "memory|", "module|", "sentinel|", "client|no-touch"]
            .iter()
            .any(|it| spec.name.starts_with(it))
        {
            // The machine lacks some of these, at least in older versions, or answers them itself, and would leave no gap.
            transaction.commands.push(&[&b"acl"[..], &b"whoami"[..]][..]);
        } else {
            transaction.commands.push(&redacted(args));
        }
        transaction.deferred.push(args);
    } else {
        transaction.commands.push(&config::for_shards(spec, args));
    }
}

/// Handles a command that [`begin`] returned.
pub(crate) async fn finish(session: &mut Session, command: Admitted, args: &[&[u8]]) {
    let spec = command.spec;
    if spec.name == "select" && lookahead::end_with_select(session, spec, args) {
        return;
    }
    let uses_written_key = session.tracking.is_on && invalidations::must_run_before_exec(session);
    let joins_pipeline = spec.group == "transactions"
        && !session.shards.is_cluster()
        && !session.hub.is_paused.load(Ordering::Relaxed)
        && !uses_written_key;
    if !joins_pipeline {
        flush(session).await;
        if wait_while_paused(session, spec).await {
            session.round = RoundTime::now();
        }
    }
    if session.is_closing {
        return;
    }
    match spec.name {
        "multi" | "discard" | "unwatch" => control_transaction(session, spec, args),
        "exec" => exec(session, spec, args),
        "watch" if is_apart_from_watches(session, command.slot) => session.refuse(Some(spec), CROSS_SLOT),
        "reset" => reset(session, spec, args).await,
        "ping" if is_in_subscriber_mode(session) && args.len() <= 2 => {
            session.record(&Call::new(Some(spec), session.last_command.bytes, Ending::Succeeded), None);
            session.reply(|out| {
                out.bulks([&b"pong"[..], args.get(1).copied().unwrap_or_default()].into_iter());
                Ok(())
            })
        }
        _ if spec.route() == Route::FrontEnd || spec.name == "select" || session.sentinel.is_some() => {
            run_in_front_end(session, spec, args).await
        }
        _ if subscriber_counts::is_count(spec) && subscriber_counts::answer(session, spec, args).await => {}
        _ if session.shards.is_cluster() && sharded::spans_shards(spec) && !is_subscription(spec) => {
            sharded::run(session, spec, args).await;
        }
        _ => enqueue(session, command, args).unwrap_or_else(|error| session.refuse(Some(spec), error)),
    }
    // As in Redis, `CLIENT CACHING` outlasts only `MULTI` and other `CLIENT` commands.
    if session.tracking.next.is_some() && session.transaction.is_none() && !spec.name.starts_with("client|") {
        session.tracking.next = None;
    }
}

async fn run_in_front_end(session: &mut Session, spec: &Spec, args: &[&[u8]]) {
    session.publish_profile();
    if !spec.has(flag::ADMIN) {
        session.hub.feed_monitors(&session.client, session.db, args);
    }
    let mut out = Output::new(session.out.is_resp3);
    let mut span = recording::span_of(spec);
    span.scope(pin!(commands::run(session, args, &mut out))).await;
    session.refresh_recorded_name();
    recording::record_alone(session, spec, args, &out.bytes, span);
    if !session.is_muted {
        session.out.bytes.append(&mut out.bytes);
    }
}

/// `CLIENT PAUSE`. Returns whether it has waited.
async fn wait_while_paused(session: &Session, spec: &Spec) -> bool {
    let may_write = |spec: &Spec| {
        let is_script = spec.name.starts_with("eval") || spec.name.starts_with("fcall");
        spec.has(flag::WRITE) || spec.name.ends_with("publish") || (is_script && !spec.has(flag::READ))
    };
    let queued = session.transaction.iter().flat_map(|transaction| &transaction.specs);
    let writes = may_write(spec) || (spec.name == "exec" && queued.copied().any(may_write));
    let mut pauses = session.hub.pause.subscribe();
    let mut has_waited = false;
    loop {
        let pause = pauses.borrow_and_update().filter(|pause| pause.until > tokio::time::Instant::now());
        let pause = pause.filter(|pause| writes || (pause.includes_reads && spec.name != "client|unpause"));
        session.client.profile().is_paused = pause.is_some();
        let Some(pause) = pause else { return has_waited };
        has_waited = true;
        tokio::time::timeout_at(pause.until, pauses.changed()).await.ok();
    }
}

fn control_transaction(session: &mut Session, spec: &'static Spec, args: &[&[u8]]) {
    let result = match (spec.name, session.transaction.is_some()) {
        ("multi", true) => Err(Error::new("MULTI calls can not be nested")),
        ("discard", false) => Err(Error::new("DISCARD without MULTI")),
        _ => Ok(()),
    };
    let bytes = session.last_command.bytes;
    let call = match &result {
        Ok(()) => Call::answered(spec, bytes, b"+OK\r\n", Duration::ZERO),
        Err(error) => Call::new(Some(spec), bytes, Ending::Failed(error.0.as_bytes())),
    };
    session.record(&call, None);
    session.hub.feed_monitors(&session.client, session.db, args);
    if result.is_ok() {
        session.transaction = (spec.name == "multi").then(Transaction::default);
        if spec.name != "multi" {
            unwatch(session);
        }
    }
    session.reply(|out| result.map(|()| out.ok()));
}

fn unwatch(session: &mut Session) {
    if let Some((Watches { shard, .. }, spec)) = session.watches.take().zip(table().named(b"unwatch")) {
        session.pipeline.shard = Some(shard);
        session.pipeline.commands.push(&[b"unwatch"]);
        session.pipeline.add_step(Step { spec, is_muted: true, bytes: 0 });
    }
}

fn exec(session: &mut Session, spec: &'static Spec, args: &[&[u8]]) {
    let Some(transaction) = session.transaction.take() else {
        return session.refuse(Some(spec), Error::new("EXEC without MULTI"));
    };
    let is_split = is_apart_from_watches(session, transaction.slot);
    if transaction.has_failed || is_split {
        session.hub.feed_monitors(&session.client, session.db, args);
        unwatch(session);
        let error = if is_split {
            CROSS_SLOT
        } else {
            Error::fixed("EXECABORT Transaction discarded because of previous errors.")
        };
        return session.refuse(Some(spec), error);
    }
    let (mut cursor, mut queued) = (transaction.commands.cursor(), Vec::new());
    session.pipeline.queued.reserve(transaction.specs.len() + 1);
    for (spec, bytes) in transaction.specs.iter().zip(&transaction.sizes) {
        cursor.read(&mut queued);
        if session.tracking.is_on {
            invalidations::note_keys(session, spec, &queued);
        }
        session.hub.feed_monitors(&session.client, session.db, &as_sent(spec, &queued));
        session.pipeline.queued.push(Step { spec, is_muted: true, bytes: *bytes });
    }
    session.pipeline.queued.push(Step { spec, is_muted: true, bytes: 0 });
    session.hub.feed_monitors(&session.client, session.db, args);
    session.tracking.next = None;
    let watches = session.watches.take();
    let shard = shard_of_transaction(session, transaction.slot, watches);
    let count =
        watches.map_or(0, |watches| if watches.shard == shard { watches.count } else { Watches::LOST });
    session.is_in_doubt |= count == Watches::LOST;
    let pipeline = &mut session.pipeline;
    pipeline.shard = Some(shard);
    // WATCH ends a batch, so only the first transaction of one can have watches.
    pipeline.watches = pipeline.watches.max(count);
    pipeline.commands.push_transaction(&transaction.commands);
    pipeline.memory.merge(transaction.memory);
    pipeline.deferred = transaction.deferred;
    pipeline.is_sealed |= transaction
        .specs
        .iter()
        .any(|spec| spec.route() == Route::FrontEnd || spec.has(flag::ADMIN) || is_subscription(spec));
    pipeline.add_step(Step { spec, is_muted: session.is_muted, bytes: session.last_command.bytes });
}

/// Where a transaction is sent first. The shard that took the watches of its slot comes before the layout, which lags behind a reshard.
fn shard_of_transaction(session: &Session, slot: Option<usize>, watches: Option<Watches>) -> usize {
    match watches {
        Some(watches) if slot.is_none() => watches.shard,
        Some(watches) if slot == watches.slot && watches.count != Watches::LOST => watches.shard,
        _ => shard_of(session, slot).unwrap_or(0),
    }
}

/// The shards that may remember something of this client.
pub(crate) fn shards_with_state(session: &Session) -> Vec<usize> {
    let own =
        [session.watches.map(|watches| watches.shard), session.blocked.as_ref().and_then(Blocked::shard)];
    (0..session.shards.count())
        .filter(|shard| session.is_in_doubt || session.is_subscriber() || own.contains(&Some(*shard)))
        .collect()
}

async fn reset(session: &mut Session, spec: &Spec, args: &[&[u8]]) {
    for shard in shards_with_state(session) {
        if let Err(failure) = propose(session, shard, Request::Disconnect(session.id())).await {
            return fail(session, failure);
        }
    }
    session.hub.stop_tracking(session.client.id);
    session.hub.set_monitor(&session.client, false);
    deliver_messages(session, |_, _| true);
    session.client.take_mail(|_| true);
    session.login.reset(&session.hub);
    session.client.profile().user = session.login.user();
    session.client.profile().name.clear();
    (session.transaction, session.watches, session.subscriptions) = (None, None, [0; 3]);
    (session.db, session.tracking, session.reply_mode) = (0, ReadTracking::default(), ReplyMode::On);
    (session.out.is_resp3, session.reads_any_shard, session.skips_touch) = (false, false, false);
    session.out.status("RESET");
    session.refresh_recorded_name();
    recording::record_alone(session, spec, args, b"+RESET\r\n", Span::default());
}
