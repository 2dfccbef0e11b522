//! The journal of a member: one write and one sync make the appends of many groups durable.
//!
//! ```text
//!   group 1 ──submit──┐                                      ┌──▶ Durable ──▶ group 1
//!   group 2 ──submit──┼──▶ queue ──▶ one round, one sync ────┤
//!   group 3 ──submit──┘              in DATA_DIR/journal     └──▶ Flush ────▶ the group with the oldest records syncs its own log
//! ```
//!
//! A journal is created when several groups write at the same time, and removed when none needs it. Its format, and how a log replays
//! it, are in the `storage` crate (`docs/internals/journal.md`). This crate has the thread, and decides what is kept.
//!
//! Invariants:
//! - `DurableAfterRound`: a stream hears `Durable` only after the sync of the round with that entry has returned.
//! - `PinBeforeMark`: a stream pins the journal before its log writes a mark, and until a later batch is synced. Pinned rounds stay.
//! - `UnsettledLogsPin`: a log that is closed and may have a mark keeps the whole journal, until it has replayed it or is deleted.
//! - `JournalIsOptional`: a group can always sync its own log instead. So no limit of the journal refuses or delays a write.

mod contention;
mod files;
mod planted;
mod settle;
mod state;
mod stream;
#[cfg(test)]
mod tests;
mod writer;

use std::path::{self, Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::time::Duration;

use metrics::{Counter, Histogram};
use sim_hooks::knob;
use types::sync::{IgnorePoison, lock};

use crate::contention::Contention;
use crate::files::Files;
use crate::state::State;
pub use crate::stream::{Event, Stream};

/// In a data directory: the journal, and the directories of the replicas that share it.
const JOURNAL: &str = "journal";
const GROUPS: &str = "groups";

sim_hooks::process_local! {
    static JOURNALS: Mutex<Vec<Weak<Journal>>> = Mutex::new(Vec::new());
}

/// The journal of one data directory. Lock `files` before `state`.
pub struct Journal {
    data_dir: PathBuf,
    limits: Limits,
    files: Mutex<Files>,
    state: Mutex<State>,
    /// Wakes the journal's thread.
    has_work: Condvar,
    /// Signalled when that thread has replayed a log, or has ended.
    has_finished: Condvar,
    contention: Mutex<Contention>,
    /// Whether new marks and entries are welcome.
    is_accepting: AtomicBool,
    metrics: Metrics,
}

/// A journal's counters.
#[derive(Debug, Default)]
pub struct Metrics {
    /// How long the write and sync of a round take.
    pub syncs: Histogram<14>,
    /// Writes of groups that it made durable.
    pub writes: Counter,
    /// The size of its files while it is written.
    pub size_bytes: Counter,
}

/// When groups use the journal, and when they must write their journaled records to their own logs.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// A group flushes once the journal has grown by this much since its mark. At twice as much the journal is given up, which bounds a replay.
    rollover_bytes: u64,
    /// Or once its mark is this old; longer if there are many groups. A journal that nobody has used for as long is removed.
    age: Duration,
    /// How long closed logs are left to be opened by their replicas, and the pause after a failure.
    grace: Duration,
    /// Whether the journal is used only while several groups are busy.
    needs_contention: bool,
}

const LIMITS: Limits = Limits {
    rollover_bytes: 32 << 20,
    age: Duration::from_secs(5),
    grace: Duration::from_secs(3),
    needs_contention: true,
};

knob! {
    const ROLLOVER_BYTES: u64 = LIMITS.rollover_bytes, simulated: 32 << 10..=128 << 10;
    const AGE: Duration = LIMITS.age, simulated: Duration::from_millis(500)..=Duration::from_secs(2);
}

impl Limits {
    fn of_this_process() -> Limits {
        // Simulated clients write too seldom to contend.
        let needs_contention = !sim_hooks::is_simulated() || rand::random_ratio(1, 4);
        Limits { rollover_bytes: ROLLOVER_BYTES.get(), age: AGE.get(), needs_contention, ..LIMITS }
    }
}

impl Journal {
    /// The journal of this data directory, which all callers in the process share. Nothing is read or created yet. What a replay reads
    /// stays in memory for the next log while the value lives.
    pub fn of(data_dir: &Path) -> Arc<Journal> {
        Journal::with_limits(data_dir, Limits::of_this_process())
    }

    /// Its counters.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    fn with_limits(data_dir: &Path, limits: Limits) -> Arc<Journal> {
        let data_dir = path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
        let mut journals = lock(&JOURNALS);
        journals.retain(|known| known.strong_count() > 0);
        if let Some(known) =
            journals.iter().filter_map(Weak::upgrade).find(|known| known.data_dir == data_dir)
        {
            return known;
        }
        let journal = Arc::new(Journal {
            data_dir,
            limits,
            files: Mutex::default(),
            state: Mutex::new(State::new()),
            has_work: Condvar::new(),
            has_finished: Condvar::new(),
            contention: Mutex::default(),
            is_accepting: AtomicBool::new(false),
            metrics: Metrics::default(),
        });
        journals.push(Arc::downgrade(&journal));
        journal
    }

    fn path(&self) -> PathBuf {
        self.data_dir.join(JOURNAL)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// For the journal's thread: sleeps until there is work, or for `timeout`.
    fn sleep<'a>(&self, mut state: MutexGuard<'a, State>, timeout: Duration) -> MutexGuard<'a, State> {
        state.is_sleeping = true;
        state = self.has_work.wait_timeout(state, timeout).ignore_poison().0;
        state.is_sleeping = false;
        state
    }

    fn wake(&self, mut state: MutexGuard<'_, State>) {
        let is_sleeping = std::mem::take(&mut state.is_sleeping);
        drop(state);
        if is_sleeping {
            self.has_work.notify_one();
        }
    }
}

impl scheduler::Flush for Journal {
    fn flush(self: Arc<Journal>) {
        self.wake(self.state());
    }
}

impl std::fmt::Debug for Journal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Journal").field(&self.data_dir).finish()
    }
}
