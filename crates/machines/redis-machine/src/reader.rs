//! Reads the state from any thread, without the log.

mod batch;
pub(crate) mod cost;
pub(crate) mod direct;
mod gets;
pub(crate) mod large_values;
pub(crate) mod publish;
pub(crate) mod scripts;
mod subscribers;

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::task::{Context, Poll, Waker};

use types::sync::{IgnorePoison, lock};

use crate::blocking::next_deadline_ms;
use crate::error::Result;
use crate::limits::DATABASES;
use crate::rdb::Export;
use crate::replication::Backlog;
use crate::request::{ClientId, Commands, DbKey, Origin, Outcome};
use crate::reshard::{SourceKeys, Step, seed_steps};
use crate::settings::{Policy, Settings};
use crate::spec::{Spec, flag};
use crate::state::{Counters, State};
use crate::view::View;
use crate::{memcached, usage};

/// A handle on a machine's state.
#[derive(Clone, Debug, Default)]
pub struct Reader(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: RwLock<State>,
    /// The tasks that found `state` locked.
    waiting: Mutex<Vec<Waker>>,
    reports_changes: AtomicBool,
    used_memory: AtomicU64,
    buffered_part_bytes: AtomicU64,
    changes: AtomicU64,
    sequence: AtomicU64,
    is_cache: AtomicBool,
    maxmemory: AtomicU64,
    backlog: Backlog,
}

impl Reader {
    /// The state, unless an entry is being applied. A script can take long, so an event loop must not wait for that.
    #[inline]
    pub fn try_lock(&self) -> Option<StateGuard<'_>> {
        self.0.state.try_read().ok().map(StateGuard)
    }

    /// As [`try_lock`](Self::try_lock), and wakes the task once that entry has been applied.
    pub fn poll_lock(&self, cx: &Context<'_>) -> Poll<StateGuard<'_>> {
        let state = self.try_lock().or_else(|| {
            self.0.waiting().push(cx.waker().clone());
            // The writer may have left before it could see the waker.
            self.try_lock()
        });
        state.map_or(Poll::Pending, Poll::Ready)
    }

    /// The state, once no entry is being applied.
    pub fn lock(&self) -> StateGuard<'_> {
        StateGuard(self.0.state.read().ignore_poison())
    }

    /// A copy of the state that later entries neither change nor wait for. It shares the keys, so it is cheap to take.
    pub fn detached(&self) -> Reader {
        Reader(Arc::new(Shared { state: RwLock::new(self.lock().0.clone()), ..Shared::default() }))
    }

    /// Turns [`EventKind::Changed`](crate::EventKind::Changed) on or off for this replica.
    pub fn report_changes(&self, is_wanted: bool) {
        self.0.reports_changes.store(is_wanted, Ordering::SeqCst);
    }

    /// The estimate that `maxmemory` and the quota limit, as of the last entry. It does not wait.
    pub fn used_memory(&self) -> u64 {
        self.0.used_memory.load(Ordering::Relaxed)
    }

    /// What the parts of large requests take besides [`used_memory`](Self::used_memory).
    #[inline]
    pub fn buffered_part_bytes(&self) -> u64 {
        self.0.buffered_part_bytes.load(Ordering::Relaxed)
    }

    /// [`Counters::changes`] as of the last entry. It does not wait.
    pub fn changes(&self) -> u64 {
        self.0.changes.load(Ordering::Relaxed)
    }

    /// Whether a lower quota would make it evict, and not refuse writes, as of the last entry. It does not wait.
    pub fn is_cache(&self) -> bool {
        self.0.is_cache.load(Ordering::Relaxed)
    }

    /// The setting of that name, as of the last entry; 0 is none. It does not wait.
    pub fn maxmemory(&self) -> u64 {
        self.0.maxmemory.load(Ordering::Relaxed)
    }

    /// The [`Outcome::sequence`] of the last request that was applied. It stands still while the state is locked.
    pub fn sequence(&self) -> u64 {
        self.0.sequence.load(Ordering::Relaxed)
    }

    /// The stream for followers. While the state is locked, it ends with the effects of the last entry that was applied.
    pub fn backlog(&self) -> &Backlog {
        &self.0.backlog
    }

    pub(crate) fn publish_sequence(&self, sequence: u64) {
        self.0.sequence.store(sequence, Ordering::Relaxed);
    }

    pub(crate) fn publish_used_memory(&self, state: &State) {
        self.0.is_cache.store(state.is_cache(), Ordering::Relaxed);
        self.0.maxmemory.store(state.settings.memory_max, Ordering::Relaxed);
        self.0.changes.store(state.counters.changes, Ordering::Relaxed);
        self.0.used_memory.store(state.used_memory(), Ordering::Relaxed);
        self.0.buffered_part_bytes.store(state.buffered_part_bytes(), Ordering::Relaxed);
    }

    pub(crate) fn reports_changes(&self) -> bool {
        self.0.reports_changes.load(Ordering::SeqCst)
    }

    pub(crate) fn write(&self) -> WriteGuard<'_> {
        WriteGuard { state: self.0.state.write().ignore_poison(), _wake: WakeOnDrop(&self.0) }
    }
}

impl Shared {
    fn waiting(&self) -> MutexGuard<'_, Vec<Waker>> {
        lock(&self.waiting)
    }
}

/// Its fields are dropped in order, so readers are woken after the lock is released.
pub(crate) struct WriteGuard<'a> {
    state: RwLockWriteGuard<'a, State>,
    _wake: WakeOnDrop<'a>,
}

struct WakeOnDrop<'a>(&'a Shared);

impl Drop for WakeOnDrop<'_> {
    fn drop(&mut self) {
        let waiting = std::mem::take(&mut *self.0.waiting());
        waiting.into_iter().for_each(Waker::wake);
    }
}

impl Deref for WriteGuard<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for WriteGuard<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

/// The state between two entries. No entry is applied while it is held.
#[derive(Debug)]
pub struct StateGuard<'a>(pub(crate) RwLockReadGuard<'a, State>);

/// What a batch of reads may take.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimit {
    /// The size of its replies.
    pub reply_bytes: usize,
    /// For a quick attempt, about how many bytes it may visit. Past either limit, that is given up as [`TooLong`]. Otherwise a
    /// reply that does not fit is replaced by an error.
    pub scanned_bytes: Option<u64>,
    /// Makes that error.
    pub refuse: fn() -> crate::Error,
}

/// A quick attempt to read was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooLong;

/// Figures for `INFO` and metrics.
#[derive(Clone, Debug, Default)]
pub struct Statistics {
    /// For each database: its keys, and how many of them expire.
    pub keys: [(usize, usize); DATABASES],
    /// The estimate that `maxmemory` and the quota limit.
    pub used_memory: u64,
    /// Cached scripts.
    pub scripts: usize,
    /// Function libraries.
    pub libraries: usize,
    /// What this replica has done.
    pub counters: Counters,
}

impl StateGuard<'_> {
    /// Like [`read`](Self::read), for memcached's operations. A write counts as a read if its condition fails.
    pub fn read_memcached(&self, batch: &memcached::Batch, now_ms: i64) -> Option<Outcome> {
        let (memcached, used) = memcached::read_batch(&self.whole()?.0, batch, now_ms)?;
        Some(Outcome { memcached, used, ..Outcome::default() })
    }

    /// `None` if the replica has dropped its keys and then failed to load others. Ask before an [`export`](Self::export) or
    /// [`source_keys`](Self::source_keys) of a running replica.
    pub fn whole(&self) -> Option<&Self> {
        (!self.0.lacks_keys).then_some(self)
    }

    /// The state as it is now, for an RDB file. Cheap to take.
    pub fn export(&self) -> Export {
        Export(self.0.clone())
    }

    /// The keys as they are now, for a [`Mover`](crate::reshard::Mover).
    pub fn source_keys(&self) -> SourceKeys {
        SourceKeys { owned: self.0.databases[0].clone(), surrendered: self.0.staged.clone() }
    }

    /// How it shares `maxmemory` with the other shards.
    pub fn memory_share(&self) -> crate::reshard::MemoryShare {
        self.0.memory_share
    }

    /// The steps that give a new shard the scripts, functions and settings of this one.
    pub fn seed_steps(&self) -> Vec<Step> {
        seed_steps(&self.0)
    }

    /// The slots that it owns; none before its first reshard.
    pub fn owned_slots(&self) -> crate::reshard::SlotSet {
        self.0.ownership.as_ref().map(|ownership| ownership.owned.clone()).unwrap_or_default()
    }

    /// Whether a reshard has given it slots, or left it some.
    pub fn has_assigned_slots(&self) -> bool {
        self.0.ownership.as_ref().is_some_and(|ownership| !ownership.owned.is_empty())
    }

    /// The commands that give a client the subscriptions that it has here.
    pub fn subscriptions_of(&self, client: ClientId) -> Commands {
        let mut commands = Commands::default();
        let topics =
            self.0.clients.sessions().get(&client).into_iter().flat_map(|session| &session.subscriptions);
        for (names, command) in topics.zip(["subscribe", "psubscribe", "ssubscribe"]) {
            names.iter().for_each(|name| commands.push(&[command.as_bytes(), name]));
        }
        commands
    }

    /// What it knows of its fallback server.
    pub fn fallback(&self) -> &Arc<crate::fallback::Record> {
        &self.0.fallback
    }

    /// The keyspace's settings.
    pub fn settings(&self) -> &Arc<Settings> {
        &self.0.settings
    }

    /// Whether commands that need memory are accepted.
    ///
    /// # Errors
    /// The data exceeds `maxmemory` and no key could be evicted, or it exceeds the quota.
    pub fn check_room(&self) -> Result {
        self.0.check_room()
    }

    /// Whether any client of `origin` watches, waits or subscribes, so that it must send keep-alives.
    pub fn has_clients_of(&self, origin: Origin) -> bool {
        self.0.clients.of_origin(origin).next().is_some()
    }

    /// The newest front-end of `member` that the shard has heard from.
    pub fn latest_origin(&self, member: u64) -> Option<Origin> {
        self.0.clients.origins.keys().filter(|origin| origin.member == member).max().copied()
    }

    /// The time after which a [`Request::Tick`](crate::Request::Tick) has something to do.
    pub fn next_tick_ms(&self) -> Option<i64> {
        if let Some(hold) = self.hold() {
            return Some(hold.lapses_ms + crate::long_script::IDLE_GRACE_MS);
        }
        if self.0.following.is_some() {
            return None;
        }
        let expiries = self.0.databases.iter().filter_map(|database| database.first_deadline_ms());
        expiries.chain(next_deadline_ms(&self.0)).chain(self.0.is_evicting().then_some(0)).min()
    }

    /// Whether the last entry has left keys that it was due to expire or evict.
    pub(crate) fn has_backlog(&self) -> bool {
        self.0.is_evicting() || self.0.databases.iter().any(|database| database.has_expired(self.0.now_ms))
    }

    /// Sizes and counters.
    pub fn statistics(&self) -> Statistics {
        let state = &*self.0;
        Statistics {
            keys: state
                .databases
                .each_ref()
                .map(|database| (database.entries().len(), database.expiring_len())),
            used_memory: state.used_memory(),
            scripts: state.scripts.bodies().len(),
            libraries: state.libraries().len(),
            counters: state.counters,
        }
    }
}

fn note_used_keys(view: View<'_>, spec: &Spec, args: &[&[u8]], used: &mut Vec<DbKey>) {
    let settings = &view.state.settings;
    if !matches!(settings.policy, Policy::Lru | Policy::Lfu) || spec.has(flag::NO_TOUCH) {
        return;
    }
    for key in spec.keys_of(args) {
        if view
            .database()
            .get(key)
            .is_some_and(|entry| usage::is_worth_reporting(entry.usage, settings, view.now_ms))
        {
            used.push(DbKey::new(view.caller.db, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Wake;

    use super::*;

    /// Notes whether the state could be read when it was woken.
    struct Task(Reader, AtomicBool);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.1.store(self.0.try_lock().is_some(), Ordering::SeqCst);
        }
    }

    #[test]
    fn nothing_is_read_while_a_checkpoint_is_loaded_or_after_that_has_failed() {
        let mut applier = state_machine::Applier::new(crate::Machine::default(), Default::default());
        let reader = applier.machine().as_reader().clone();
        let mut checkpoint = applier.checkpoint().unwrap().with_chunk_bytes(1);
        let mut get = crate::Batch::default();
        get.commands.push(&["get", "key"].map(str::as_bytes));
        for is_whole in [true, false] {
            let restored = applier.restore(&mut |index: u64| {
                assert!(reader.try_lock().is_none());
                checkpoint.chunk(index).unwrap().map(|(chunk, _)| chunk).filter(|_| is_whole || index == 0)
            });
            let state = reader.lock();
            assert_eq!(
                [restored.is_ok(), state.whole().is_some(), state.read(&get, 0, 0).is_some()],
                [is_whole; 3]
            );
        }
    }

    #[test]
    fn a_waiting_reader_is_woken_once_the_state_is_free() {
        let task = Arc::new(Task(Reader::default(), AtomicBool::new(false)));
        let writer = task.0.write();
        assert!(task.0.poll_lock(&Context::from_waker(&task.clone().into())).is_pending());
        drop(writer);
        assert!(task.1.load(Ordering::SeqCst));
    }
}
