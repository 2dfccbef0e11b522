//! Runs a batch beside the log, on one state: reads, transactions, scripts, and writes that turn out to change nothing.
//!
//! **Invariant** `AllOrLog`: an attempt that meets a write leaves no trace in the replicated state, so the whole batch can still be logged.

use types::Rng;

use super::cost::scanned_bytes;
use super::scripts::{Interpreter, callable, is_worth_trying};
use super::{ReadLimit, StateGuard, TooLong, gets, note_used_keys};
use crate::args::is;
use crate::commands::table_of;
use crate::limits::DATABASES;
use crate::long_script::is_script_call;
use crate::number::Notation;
use crate::output::Output;
use crate::request::{Batch, Cursor, Outcome, Refusal};
use crate::spec::{Handler, Route, Spec};
use crate::state::State;
use crate::store::PREFETCH_MAX;
use crate::trial;
use crate::view::{Caller, View};

/// Each script may use up its whole budget, so a batch with more of them is too long for the thread that serves connections.
const QUICK_SCRIPTS_MAX: usize = 32;

/// Why an attempt ends before the end of its batch.
enum Stop {
    NeedsLog,
    TooLong,
    /// The steps before this one stand.
    Refused(Refusal),
}

struct Attempt<'a> {
    state: &'a State,
    batch: &'a Batch,
    caller: Caller<'a>,
    now_ms: i64,
    limit: ReadLimit,
    interpreter: Option<&'a mut Interpreter>,
    /// False on a mirror, which refuses a write whatever it would do.
    tries_writes: bool,
    has_run_script: bool,
    out: Output,
    outcome: Outcome,
}

impl StateGuard<'_> {
    /// Runs a batch of reads at the local time `now_ms`. Returns `None` if it must go through the log: because a command writes or
    /// would block, or a key has expired by the local clock but not by the log's.
    pub fn read(&self, batch: &Batch, now_ms: i64, seed: u64) -> Option<Outcome> {
        let refuse = || crate::Error::REPLY_TOO_LONG;
        let limit = ReadLimit { reply_bytes: usize::MAX, scanned_bytes: None, refuse };
        self.read_within(batch, now_ms, seed, limit, None)?.ok()
    }

    /// As [`read`](Self::read), under a limit. With an `interpreter`, a script that calls only reads counts as a read. One that reaches
    /// its own limits is [`TooLong`].
    pub fn read_within(
        &self,
        batch: &Batch,
        now_ms: i64,
        seed: u64,
        limit: ReadLimit,
        interpreter: Option<&mut Interpreter>,
    ) -> Option<Result<Outcome, TooLong>> {
        Attempt::new(self, batch, now_ms, seed, limit, interpreter)?.run()
    }

    /// As [`read_within`](Self::read_within), and a write that would change nothing counts as a read too.
    pub fn try_within(
        &self,
        batch: &Batch,
        now_ms: i64,
        seed: u64,
        limit: ReadLimit,
        interpreter: Option<&mut Interpreter>,
    ) -> Option<Result<Outcome, TooLong>> {
        let mut attempt = Attempt::new(self, batch, now_ms, seed, limit, interpreter)?;
        attempt.tries_writes = true;
        attempt.run()
    }

    /// Whether [`try_within`](Self::try_within) will probably answer `batch`. It runs no read and no script, so a batch that does write
    /// has cost next to nothing. The state may be stale: this is only a forecast.
    pub fn may_change_nothing(&self, batch: &Batch, now_ms: i64) -> bool {
        let state = &*self.0;
        if usize::from(batch.db) >= DATABASES || state.lacks_keys {
            return false;
        }
        let mut caller = Caller::of_batch(batch, Rng::new(0));
        let mut cursor = batch.commands.cursor();
        let mut args = Vec::new();
        while cursor.read(&mut args) {
            if is(args[0], "multi") || is(args[0], "exec") {
                if has_watches(state, batch) {
                    return false;
                }
                caller.is_nested = is(args[0], "multi");
                continue;
            }
            let Ok(spec) = table_of(state.version()).resolve(&args) else { return false };
            let view = View { state, caller: &caller, now_ms: now_ms.max(state.now_ms) };
            let is_promising = match spec.route() {
                Route::Read => true,
                Route::Log if is_script_call(args[0]) => is_worth_trying(state, spec, &args),
                Route::Log => trial::attempt(view, spec, &args).is_some(),
                Route::FrontEnd => false,
            };
            if !is_promising {
                return false;
            }
        }
        true
    }
}

/// `EXEC` judges and ends watches, and the log has those.
fn has_watches(state: &State, batch: &Batch) -> bool {
    batch.watches > 0
        || state.clients.sessions().get(&batch.client).is_some_and(|session| session.watches > 0)
}

fn count_scripts(batch: &Batch) -> usize {
    let mut cursor = batch.commands.cursor();
    std::iter::from_fn(|| cursor.skip()).filter(|name| is_script_call(name)).count()
}

impl<'a> Attempt<'a> {
    #[inline]
    fn new(
        guard: &'a StateGuard<'_>,
        batch: &'a Batch,
        now_ms: i64,
        seed: u64,
        limit: ReadLimit,
        interpreter: Option<&'a mut Interpreter>,
    ) -> Option<Attempt<'a>> {
        let state = &*guard.0;
        // Only the log knows whether the answer is still `BUSY`.
        let is_busy = guard.hold().is_some_and(|hold| hold.busy_ms <= now_ms);
        if usize::from(batch.db) >= DATABASES || is_busy || state.lacks_keys {
            return None;
        }
        let mut out = Output::within(batch.is_resp3, limit.reply_bytes);
        out.notation = Notation::of(state.version());
        out.bytes.reserve(batch.commands.size());
        Some(Attempt {
            state,
            batch,
            caller: Caller { is_beside_log: true, ..Caller::of_batch(batch, Rng::new(seed)) },
            now_ms: now_ms.max(state.now_ms),
            limit,
            interpreter,
            tries_writes: false,
            has_run_script: false,
            out,
            outcome: Outcome {
                ends: Vec::with_capacity(batch.commands.likely_steps()),
                ..Outcome::default()
            },
        })
    }

    fn run(mut self) -> Option<Result<Outcome, TooLong>> {
        match self.run_steps() {
            Ok(()) => {}
            Err(Stop::Refused(refusal)) => self.outcome.refusal = Some(refusal),
            Err(Stop::NeedsLog) => return None,
            Err(Stop::TooLong) => return Some(Err(TooLong)),
        }
        let Attempt { state, batch, caller, out, outcome, .. } = self;
        let must_publish_miss = caller.misses.get() > 0 && state.settings.event_classes.contains('m');
        if caller.needs_log.get() || caller.blocked.take().is_some() || must_publish_miss {
            return None;
        }
        Some(Ok(Outcome {
            replies: out.bytes,
            db: batch.db,
            subscriptions: state.clients.subscription_counts(batch.client),
            hits: caller.hits.get(),
            misses: caller.misses.get(),
            script_reads: caller.script_reads.take(),
            script_calls: caller.script_calls.take(),
            ..outcome
        }))
    }

    fn run_steps(&mut self) -> Result<(), Stop> {
        let mut cursor = self.batch.commands.cursor();
        let mut args = Vec::new();
        let view = View { state: self.state, caller: &self.caller, now_ms: self.now_ms };
        gets::read_gets(view, &mut cursor, self.limit.reply_bytes, &mut self.out, &mut self.outcome.ends);
        let database = &self.state.databases[usize::from(self.batch.db)];
        database.prefetch(cursor.likely_keys());
        while cursor.read(&mut args) {
            if is(args[0], "multi") {
                self.run_transaction(&mut cursor, &mut args)?;
            } else {
                let spec = self.admit(&args)?;
                self.run_command(spec, &args)?;
            }
            self.outcome.ends.push(self.out.bytes.len());
            if self.outcome.ends.len().is_multiple_of(PREFETCH_MAX) {
                database.prefetch(cursor.likely_keys());
            }
        }
        Ok(())
    }

    /// Runs the commands at the cursor up to `EXEC`, and moves the cursor past that.
    fn run_transaction(&mut self, cursor: &mut Cursor<'a>, args: &mut Vec<&'a [u8]>) -> Result<(), Stop> {
        if has_watches(self.state, self.batch) {
            return Err(Stop::NeedsLog);
        }
        // A refusal concerns the whole transaction, so it must come before the first reply.
        let mut queued = *cursor;
        let mut specs = Vec::new();
        while cursor.read(args) && !is(args[0], "exec") {
            specs.push(self.admit(args)?);
        }
        self.out.array(specs.len());
        self.caller.is_nested = true;
        for spec in specs {
            queued.read(args);
            self.run_command(spec, args)?;
        }
        self.caller.is_nested = false;
        Ok(())
    }

    #[inline]
    fn admit(&self, args: &[&[u8]]) -> Result<&'static Spec, Stop> {
        let spec = table_of(self.state.version()).resolve(args).map_err(|_| Stop::NeedsLog)?;
        self.state.check_routing(self.batch.shard, spec, args).map_err(Stop::Refused)?;
        Ok(spec)
    }

    #[inline]
    fn run_command(&mut self, spec: &Spec, args: &[&[u8]]) -> Result<(), Stop> {
        let view = View { state: self.state, caller: &self.caller, now_ms: self.now_ms };
        if let Some(left) = &mut self.limit.scanned_bytes {
            *left = left.checked_sub(scanned_bytes(view, spec, args)).ok_or(Stop::TooLong)?;
        }
        let authorise = || view.caller.rights.map_or(Ok(()), |rights| spec.authorise(rights, args));
        let start = self.out.bytes.len();
        match spec.handler {
            Handler::Read(run) => {
                self.out.reply(|out| authorise().and_then(|()| run(view, args, out)));
            }
            Handler::Logged(_) if is_script_call(args[0]) => {
                let interpreter = self.interpreter.as_deref_mut().ok_or(Stop::NeedsLog)?;
                let is_quick = self.limit.scanned_bytes.is_some();
                if is_quick && !self.has_run_script && count_scripts(self.batch) > QUICK_SCRIPTS_MAX {
                    return Err(Stop::TooLong);
                }
                self.has_run_script = true;
                let callable = callable(self.state, spec, args).ok_or(Stop::NeedsLog)?;
                self.out.reply(|out| {
                    authorise()?;
                    interpreter.run(view, &callable, args, self.tries_writes, out, &mut self.outcome.used)
                });
                let was_cut_short = std::mem::take(&mut interpreter.was_cut_short);
                if view.caller.needs_log.get() {
                    return Err(Stop::NeedsLog);
                }
                if was_cut_short {
                    return Err(Stop::TooLong);
                }
            }
            Handler::Logged(_) if self.tries_writes => {
                let reply = trial::attempt(view, spec, args).ok_or(Stop::NeedsLog)?;
                self.out.reply(|out| {
                    reply.write(view.caller, out);
                    Ok(())
                });
            }
            Handler::Logged(_) | Handler::FrontEnd | Handler::Subcommands => return Err(Stop::NeedsLog),
        }
        if std::mem::take(&mut self.out.is_cut) {
            if self.limit.scanned_bytes.is_some() {
                return Err(Stop::TooLong);
            }
            self.out.bytes.truncate(start);
            self.out.error(&(self.limit.refuse)());
        }
        note_used_keys(view, spec, args, &mut self.outcome.used);
        Ok(())
    }
}
