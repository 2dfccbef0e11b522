//! The state machine: applies requests, and takes and restores snapshots.

use std::sync::Arc;

use state_machine::mirror::MirrorChange;
use state_machine::{
    EntryContext, Fatal, Feature, Header, InstallError, Record, Records, ReplyBudget, StateMachine, Version,
};
use types::{Rng, Wire};

use crate::batch::run_batch;
use crate::blocking::{forget_unresponsive, note_alive, reopen_offers, serve_ready_keys, wake_claimers};
use crate::commands::table_of;
use crate::context::{Context, Effects};
use crate::eviction::{EvictionBudget, make_room};
use crate::expiry::expire_keys;
use crate::garbage::Garbage;
use crate::limits::DATABASES;
use crate::limits::parts::{self, Assembled};
use crate::long_script::{apply_step, end_if_abandoned};
use crate::lua::{Engine, Mode};
use crate::reader::Reader;
use crate::replication::{Backlog, Mark};
use crate::request::{Batch, ClientId, Event, Outcome, Refusal, Request};
use crate::snapshot::{Loader, Snapshot};
use crate::state::State;
use crate::store::PREFETCH_MAX;
use crate::unsharing::Unsharing;
use crate::view::Caller;
use crate::{memcached, rdb, reshard};

/// Bounds the pause that one tick causes. The leader proposes more ticks while expired keys are left.
const EXPIRIES_PER_TICK: usize = 2_000;

/// Takes about a millisecond.
const PRUNED_ROWS_PER_STEP: usize = 400;

/// An import counts as running for this long after its last entry, so that a tick between two of its entries does not end it.
const IMPORT_PAUSE_MS: u64 = 2_000;

/// One replica of a Redis keyspace, or of one of its shards.
#[derive(Debug, Default)]
pub struct Machine {
    shared: Reader,
    engine: Engine,
    effects: Effects,
    replies: ReplyBudget,
    has_stale_indexes: bool,
    unsharing: Unsharing,
    /// The state's version, if this batch has set it.
    batch_version: Option<Version>,
    /// The time of the last entry of an import that is running.
    imported_at_ms: Option<i64>,
}

impl Machine {
    /// The large values that the last batch removed, so that the caller can free them elsewhere. Otherwise the next batch frees them.
    pub fn take_garbage(&mut self) -> Garbage {
        std::mem::take(&mut self.effects.garbage)
    }

    /// Its reader, without the cost of a clone.
    pub fn as_reader(&self) -> &Reader {
        &self.shared
    }

    /// Whether an import was running at the last entry. It is not part of the replicated state.
    pub fn is_importing(&self) -> bool {
        self.imported_at_ms.is_some()
    }

    /// Whether [`clean_up`](Self::clean_up) has work.
    pub fn needs_cleanup(&self) -> bool {
        self.unsharing.is_running() || self.has_stale_indexes
    }

    /// A short step towards freeing the removed members of sorted sets, and the keys of an old snapshot. The replicated state stays as it is.
    /// `has_room` says whether there is memory for a second copy of the keys.
    pub fn clean_up(&mut self, has_room: bool) {
        let mut state = self.shared.write();
        if let Some(db) = state.databases.first_with_stale_indexes() {
            state.databases[db].prune_indexes(PRUNED_ROWS_PER_STEP);
        }
        self.has_stale_indexes = state.databases.first_with_stale_indexes().is_some();
        self.unsharing.step(&mut state, has_room, &mut self.effects.garbage);
    }
}

impl StateMachine for Machine {
    type Command = Request;
    type Reply = Outcome;
    type Changes = Vec<Event>;
    type Reader = Reader;
    type Snapshot = Snapshot;

    fn begin(&mut self, _: &mut Header) -> Result<(), Fatal> {
        self.effects.garbage = Garbage::for_batch(self.shared.used_memory());
        Ok(())
    }

    fn apply(
        &mut self,
        at: &EntryContext,
        requests: Vec<Option<Request>>,
        replies: &mut Vec<Outcome>,
    ) -> Result<(), Fatal> {
        let mut state = self.shared.write();
        // Read under the lock: a client that starts tracking and then reads either sees this entry or is told of it.
        self.effects.reports_changes = self.shared.reports_changes();
        state.advance_time(at.wall.0);
        state.set_version(at.version);
        self.batch_version = Some(at.version);
        self.engine.set_mode(if at.has(Feature::LongScripts) { Mode::Inline } else { Mode::Legacy });
        self.engine.set_version(at.version);
        self.effects.evictions = EvictionBudget::for_entry(&state);
        self.imported_at_ms.take_if(|ms| at.wall.0.abs_diff(*ms) > IMPORT_PAUSE_MS);
        let backlog = self.shared.backlog();
        start_recording(backlog, &mut self.effects, &state);
        for (position, request) in (0..).zip(&requests) {
            if (position as usize).is_multiple_of(PREFETCH_MAX) {
                prefetch(&state, &requests[position as usize..]);
            }
            if let Some(Request::Import { .. }) = request {
                self.imported_at_ms = Some(at.wall.0);
            }
            let rng = Rng::keyed(at.seed, &[position]);
            let caller = match request {
                Some(Request::Batch(batch) | Request::Assembled(Assembled { batch, .. })) => {
                    Caller::of_batch(batch, rng)
                }
                _ => Caller::new(ClientId::default(), 0, None, rng),
            };
            self.effects.outbox.start_request();
            let mut cx = Context {
                at,
                state: &mut state,
                caller,
                effects: &mut self.effects,
                engine: &mut self.engine,
                table: table_of(at.version),
            };
            let bytes_max = self.replies.bytes_max(position as usize);
            // An outcome is large, so it is built in its place.
            replies.push(Outcome::default());
            let outcome = replies.last_mut().expect("one was just added");
            match request {
                Some(Request::Mark(mark)) => apply_mark(&mut cx, mark, backlog),
                Some(request) => run(&mut cx, request, bytes_max, outcome),
                None => {}
            }
            cx.end_replicated_step();
            if bytes_max.is_none() {
                // Every replica needs to know whom a hold has turned away.
                *outcome = Outcome { refusal: outcome.refusal.take(), ..Outcome::default() };
            }
            self.replies.spend(outcome.replies.len());
            self.effects.outbox.finish_request(outcome);
        }
        finish_recording(backlog, &mut self.effects);
        state.peak_bytes = state.peak_bytes.max(state.used_memory());
        self.shared.publish_sequence(self.effects.outbox.sequence());
        self.shared.publish_used_memory(&state);
        self.unsharing.after_writes(&state);
        self.has_stale_indexes = state.databases.first_with_stale_indexes().is_some();
        Ok(())
    }

    fn reset_time(&mut self, wall: types::WallTime) {
        let mut state = self.shared.write();
        // A long script has seen the old time.
        (state.now_ms, state.hold) = (wall.0, None);
    }

    fn reply_budget(&mut self) -> Option<&mut ReplyBudget> {
        Some(&mut self.replies)
    }

    fn commit(&mut self, header: &Header) -> Result<Vec<Event>, Fatal> {
        // Reads must see a raise that no command has followed yet.
        let version = self.batch_version.take().unwrap_or_else(|| self.shared.lock().0.version());
        if version != header.data_version() {
            self.shared.write().set_version(header.data_version());
        }
        Ok(self.effects.outbox.take())
    }

    fn reader(&self) -> Reader {
        self.shared.clone()
    }

    fn snapshot(&self, header: &Header) -> Result<Snapshot, Fatal> {
        let state = Arc::new(self.shared.lock().0.clone());
        self.unsharing.watch(&state);
        Ok(Snapshot::new(header.to_record(), state))
    }

    /// The old keys are freed first. Readers wait for the lock meanwhile, and the published size stays as it was.
    fn restore(&mut self, records: &mut Records<'_>) -> Result<Header, InstallError> {
        let mut state = self.shared.write();
        self.shared.backlog().interrupt();
        self.unsharing = Unsharing::default();
        state.drop_keys();
        let mut loader = Loader::default();
        while let Some(chunk) = records.next_chunk()? {
            chunk.iter().try_for_each(|record| loader.load(record))?;
        }
        let (header, loaded) = loader.finish()?;
        *state = loaded;
        self.shared.publish_used_memory(&state);
        Ok(header)
    }

    fn is_readable(record: &Record) -> bool {
        Loader::is_readable(record)
    }

    /// A mirror has its own followers, and records nothing for those of its source.
    fn is_local(request: &Request) -> bool {
        matches!(request, Request::Mark(_))
    }

    /// No counter needs a bump: stream ids and memcached's CAS values follow the clock.
    fn mirror(&mut self, change: MirrorChange<'_>) -> Result<bool, Fatal> {
        let mut state = self.shared.write();
        self.batch_version = None;
        let is_taken = match change {
            MirrorChange::Clear => {
                self.shared.backlog().interrupt();
                *state = State::default();
                true
            }
            MirrorChange::Load { records, source } => {
                self.shared.backlog().interrupt();
                Loader::extend(&mut state, records, source)
            }
            MirrorChange::Loaded | MirrorChange::Open { .. } => true,
        };
        self.shared.publish_used_memory(&state);
        Ok(is_taken)
    }
}

/// Prefetches the first keys of the next requests: clients that do not pipeline have only one each.
fn prefetch(state: &State, requests: &[Option<Request>]) {
    state.databases[0].prefetch(requests.iter().take(PREFETCH_MAX).filter_map(|request| match request {
        Some(Request::Batch(batch)) if batch.db == 0 => batch.commands.cursor().likely_keys().next(),
        Some(Request::Memcached(batch)) => batch.operations.first().map(|operation| &operation.key[..]),
        _ => None,
    }));
}

fn start_recording(backlog: &Backlog, effects: &mut Effects, state: &State) {
    if let Some(bytes_max) = backlog.room(state.settings.output_limits().replica.hard_bytes()) {
        effects.recorder.start(state, bytes_max);
    }
}

fn finish_recording(backlog: &Backlog, effects: &mut Effects) {
    if let Some(recorded) = effects.recorder.finish() {
        backlog.append(recorded);
    }
}

/// A mark changes no replicated state. Every replica that records adds the same bytes for it, whether or not it takes note of it.
fn apply_mark(cx: &mut Context<'_>, mark: &Mark, backlog: &Backlog) {
    finish_recording(backlog, cx.effects);
    backlog.note(mark);
    start_recording(backlog, cx.effects, cx.state);
    cx.effects.recorder.global_command(mark.command());
}

fn run(cx: &mut Context<'_>, request: &Request, reply_bytes_max: Option<usize>, outcome: &mut Outcome) {
    let mut live = None;
    end_if_abandoned(cx, request);
    let is_held = cx.state.hold.is_some();
    match request {
        Request::Mark(_) => unreachable!("a mark must not evict, or end a hold"),
        Request::Touch(_) | Request::Tick if is_held => {}
        Request::Memcached(_)
        | Request::Import { .. }
        | Request::Follow { .. }
        | Request::Fallback(_)
        | Request::Assembled(_)
        | Request::Reshard(_)
            if is_held =>
        {
            outcome.refusal = Some(Refusal::Held)
        }
        Request::Memcached(_) if cx.state.following.is_some() => outcome.refusal = Some(Refusal::Held),
        // A reshard would move slots to a shard that has no fence.
        Request::Memcached(_) | Request::Reshard(reshard::Step::Freeze { .. }) if cx.state.is_fenced() => {
            outcome.refusal = Some(Refusal::Held)
        }
        Request::Fallback(step) => crate::fallback::apply(cx, step).encode(&mut outcome.replies),
        Request::Follow { step, quota_bytes } => {
            cx.state.quota_bytes = *quota_bytes;
            crate::follow::apply(cx, step).encode(&mut outcome.replies);
        }
        Request::Script(step) => *outcome = apply_step(cx, step),
        Request::Batch(batch) => run_for_client(cx, batch, reply_bytes_max, outcome),
        Request::Part(part) => parts::apply_part(cx, part, outcome),
        Request::Assembled(assembled) => {
            if let Some(batch) = parts::assemble(cx, assembled) {
                run_for_client(cx, &batch, reply_bytes_max, outcome);
            }
        }
        Request::Unblock(client) => {
            outcome.blocked_ms = cx.state.clients.unblock(*client).map(|waiter| waiter.blocked.timeout_ms)
        }
        Request::Disconnect(client) => {
            cx.state.clients.disconnect(*client);
            cx.state.uploads.discard(*client);
        }
        Request::KeepAlive(origin) => {
            note_alive(cx, *origin);
            reopen_offers(cx, *origin);
            live = Some(*origin);
        }
        Request::Touch(keys) => {
            for used in keys.iter().filter(|used| usize::from(used.db) < DATABASES) {
                cx.in_database(used.db, |cx| cx.touch(&used.key));
            }
        }
        Request::Memcached(batch) => {
            cx.state.quota_bytes = batch.quota_bytes;
            outcome.memcached = memcached::run_batch(cx, batch);
        }
        Request::Import { import, quota_bytes } => {
            cx.state.quota_bytes = *quota_bytes;
            if let Err(error) = rdb::load(cx, import) {
                outcome.replies = error.0.as_bytes().to_vec();
            }
        }
        Request::Reshard(step) => reshard::apply(cx, step).encode(&mut outcome.replies),
        Request::Tick => {
            expire_keys(cx, EXPIRIES_PER_TICK);
            forget_unresponsive(cx);
            wake_claimers(cx);
            cx.state.uploads.discard_abandoned(cx.state.now_ms);
        }
    }
    let is_exact_import = matches!(request, Request::Import { .. }) && cx.at.has(Feature::ExactImports);
    if cx.state.hold.is_none() && !is_exact_import {
        make_room(cx).ok(); // the next command that needs memory is refused
    }
    serve_ready_keys(cx, live);
}

#[inline]
fn run_for_client(
    cx: &mut Context<'_>,
    batch: &Batch,
    reply_bytes_max: Option<usize>,
    outcome: &mut Outcome,
) {
    if usize::from(batch.db) < DATABASES {
        cx.state.quota_bytes = batch.quota_bytes;
        note_alive(cx, batch.client.origin);
        run_batch(cx, batch, reply_bytes_max, outcome);
    }
}
