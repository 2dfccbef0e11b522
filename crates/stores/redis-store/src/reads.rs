//! Runs reads beside the log: quick ones where they arrive, and the others on a copy of the state, on another thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use budget::LongReads;
use budget::memory::{Buffer, View, ViewOwner, buffer_bytes_max, refuse_buffer};
use futures_util::future::BoxFuture;
use redis_machine::{Batch, Error, Interpreter, Outcome, ReadLimit, StateGuard, TooLong};

use crate::shard::{Mode, Shard, unix_ms};

sim_hooks::knob! {
    /// Visiting this much takes about a millisecond.
    const QUICK_SCANNED_BYTES: u64 = 512 << 10, simulated: 16..=1_024;
    /// So does writing this much.
    const QUICK_REPLY_BYTES: usize = 2 << 20, simulated: 128..=4_096;
}

/// No reply is much longer.
const RESERVED_BYTES_MAX: usize = 512 << 20;

/// How long a script may keep other long reads waiting, whatever the settings.
const SCRIPT_TIME_MAX: Duration = Duration::from_secs(10);

/// The same for a script that may write. It bounds the time that is lost if the script does write in the end, or never ends.
const TRIAL_TIME_MAX: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Reads {
    long: LongReads,
    /// For reads that pick at random.
    seed: AtomicU64,
}

/// Stops a script when it is dropped.
struct StopFlag(Arc<AtomicBool>);

impl Drop for StopFlag {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Reads {
    pub(crate) fn new() -> Reads {
        Reads { long: LongReads::default(), seed: (unix_ms().unsigned_abs() << 20).into() }
    }

    /// `None` if the batch must go through the log. In [`Mode::Log`], a write that would change nothing counts as a read.
    pub(crate) async fn run(&self, shard: &Shard, batch: &Batch, mode: Mode) -> Option<Outcome> {
        let seed = self.seed.fetch_add(1, Ordering::Relaxed);
        let read = |state: &StateGuard<'_>| match read_quickly(state, batch, shard.read_time_ms(), seed, mode)
        {
            Some(Err(TooLong)) if mode == Mode::ReadByReference => {
                Some(state.read_by_reference(batch, shard.read_time_ms(), seed, quick_limit()).ok_or(TooLong))
            }
            outcome => outcome,
        };
        match shard.inspect(read).await? {
            Ok(outcome) => Some(outcome),
            Err(TooLong) => self.run_long(shard, batch.clone(), seed, mode).await,
        }
    }

    /// A script that outlasts `busy-reply-threshold` is stopped, and goes through the log, where `SCRIPT KILL` on any member can end it.
    fn run_long<'a>(
        &'a self,
        shard: &'a Shard,
        batch: Batch,
        seed: u64,
        mode: Mode,
    ) -> BoxFuture<'a, Option<Outcome>> {
        sim_hooks::reached!("a long read runs on a copy of the state");
        Box::pin(async move {
            let (reader, stop, has_script) =
                (shard.reader().clone(), StopFlag(Arc::default()), batch.commands.cursor().has_script());
            let (mut interpreter, now_ms) = (Interpreter::until(stop.0.clone()), shard.read_time_ms());
            let time_max = shard.inspect(|state| script_time_max(state, &batch)).await;
            let churn = shard.node().churn();
            let read = move || {
                let _counted = View::open(ViewOwner::Read, &[churn], ());
                let limit = ReadLimit { reply_bytes: buffer_bytes_max(), scanned_bytes: None, refuse };
                let (reserved, copy) =
                    (Buffer::of(limit.reply_bytes.min(RESERVED_BYTES_MAX)), reader.detached());
                let outcome =
                    read_in_mode(&copy.lock(), &batch, now_ms, seed, limit, Some(&mut interpreter), mode);
                (outcome, reserved)
            };
            if !has_script {
                return self.long.run(read).await.0?.ok();
            }
            tokio::time::timeout(time_max, self.long.run(read)).await.ok()?.0?.ok()
        })
    }
}

/// How long the scripts of a batch may run on a copy.
fn script_time_max(state: &StateGuard<'_>, batch: &Batch) -> Duration {
    let threshold = Duration::from_millis(state.settings().number("busy-reply-threshold").unsigned_abs());
    threshold.min(if state.has_script_that_may_write(batch) { TRIAL_TIME_MAX } else { SCRIPT_TIME_MAX })
}

/// Runs a batch within the [`quick_limit`].
#[inline]
pub(crate) fn read_quickly(
    state: &StateGuard<'_>,
    batch: &Batch,
    now_ms: i64,
    seed: u64,
    mode: Mode,
) -> Option<Result<Outcome, TooLong>> {
    read_in_mode(state, batch, now_ms, seed, quick_limit(), Some(&mut Interpreter::quick()), mode)
}

#[inline]
fn read_in_mode(
    state: &StateGuard<'_>,
    batch: &Batch,
    now_ms: i64,
    seed: u64,
    limit: ReadLimit,
    interpreter: Option<&mut Interpreter>,
    mode: Mode,
) -> Option<Result<Outcome, TooLong>> {
    if mode == Mode::Log {
        state.try_within(batch, now_ms, seed, limit, interpreter)
    } else {
        state.read_within(batch, now_ms, seed, limit, interpreter)
    }
}

/// What a read may take on the thread that serves its connection.
#[inline]
pub(crate) fn quick_limit() -> ReadLimit {
    let reply_bytes = QUICK_REPLY_BYTES.get().min(buffer_bytes_max());
    ReadLimit { reply_bytes, scanned_bytes: Some(QUICK_SCANNED_BYTES.get()), refuse }
}

fn refuse() -> Error {
    Error::with_code("OOM", refuse_buffer("a Redis reply"))
}
