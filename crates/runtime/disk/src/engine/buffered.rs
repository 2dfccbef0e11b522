//! Writes gather in memory and reach the LSM tree in big sorted loads.
//!
//! ```text
//!   write ──▶ fresh layer ──full──▶ sealed layer ──one load──▶ LSM tree
//!               │                       │                         │
//!   view:   changes at a version     changes                its tables        merged, the first that knows wins
//! ```
//!
//! The log is the durable truth, so that a write needs no journal of its own here: a crash loses the layers, and the
//! log replays them. A load is there whole or not at all, and durable; with every load comes the slot that it reflects.

mod memory;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak};
use std::time::Duration;

use budget::memory::CacheShare;
use storage::{AnyView, Engine, EngineError, KEY_LEN_MAX, WriteBatch};

use super::BACKGROUND_NICE;
use super::buffered_view::BufferedView;
use super::layer::Layer;
use super::pace::{LOADS_FREE, LOADS_MAX, hold_up};
use super::tree::Tree;
use crate::OnDemandThread;
use memory::{EngineMemory, WANTED_BYTES, layer_bytes};
use types::sync::{IgnorePoison, lock};

/// Memory that the fresh layer takes before it is sealed, if the member has enough. There are two layers at most.
const LAYER_BYTES: u64 = 12 << 20;

const MERGE_RETRY: Duration = Duration::from_secs(1);

/// The engine on disk. The last clone that is dropped ends its threads; what was not persisted is then gone.
#[derive(Clone)]
pub struct Buffered {
    shared: Arc<Shared>,
    share: Arc<CacheShare>,
    _threads: Arc<Threads>,
}

struct Shared {
    lsm: Tree,
    writer: Mutex<()>,
    state: Mutex<State>,
    /// Something in `state` has changed that somebody waits for.
    changed: Condvar,
    /// Loads the sealed layer into the LSM tree.
    loader: OnDemandThread<()>,
    /// Makes the merges that are due there.
    merger: OnDemandThread<()>,
}

struct State {
    /// What a view taken now sees. A change copies it only while a reader shares it.
    view: Arc<BufferedView>,
    /// The last layer that was loaded, to be filled again.
    empty: Option<Layer>,
    /// An earlier layer that a view still had.
    retired: Option<Arc<Layer>>,
    /// The size of a layer, as of the last division of the member's memory.
    layer_bytes: u64,
    /// Why a load or a merge failed: nothing can be written any more.
    failed: Option<EngineError>,
    /// Bytes of the fresh layer, as of the last write.
    fresh_bytes: u64,
    /// How many merges of all tables were asked for, and how many of those requests a finished merge has served.
    full_merges_asked: u64,
    full_merges_served: u64,
    /// The tree may be empty already, which views must not see yet.
    is_clearing: bool,
    is_stopping: bool,
}

/// Stops the loader and the merger when it is dropped.
struct Threads(Arc<Shared>);

impl Buffered {
    pub(super) fn start(lsm: impl Into<Tree>) -> Buffered {
        let engine = Buffered::new(lsm);
        engine.shared.merger.post(());
        engine
    }

    fn new(lsm: impl Into<Tree>) -> Buffered {
        let lsm = lsm.into();
        let (fresh, sparse, cache) = Default::default();
        let view = BufferedView { version: 0, fresh, sealed: None, base: lsm.view(), sparse, cache };
        let state = Mutex::new(State {
            view: Arc::new(view),
            empty: None,
            retired: None,
            layer_bytes: LAYER_BYTES,
            failed: None,
            fresh_bytes: 0,
            full_merges_asked: 0,
            full_merges_served: 0,
            is_clearing: false,
            is_stopping: false,
        });
        let shared = Arc::new_cyclic(|shared| Shared {
            lsm,
            writer: Mutex::new(()),
            state,
            changed: Condvar::new(),
            loader: background("state-loader", shared.clone(), Shared::load),
            merger: background("state-merger", shared.clone(), Shared::merge),
        });
        let share = Arc::new(CacheShare::open(WANTED_BYTES, EngineMemory(shared.clone())));
        Buffered { shared: shared.clone(), share, _threads: Arc::new(Threads(shared)) }
    }

    pub(super) fn set_urgent(&self, is_urgent: bool) {
        self.shared.lsm.pace().set_urgent(is_urgent);
    }

    /// The damage that a read has met, or else why a load or a merge failed.
    pub(super) fn failure(&self) -> Option<EngineError> {
        let state = self.shared.lock();
        state.view.base.damage().or(state.failed.as_ref()).cloned()
    }

    pub(super) fn scrub(&self, go_on: &mut dyn FnMut(u64) -> bool) {
        self.shared.lsm.scrub(go_on);
    }

    pub(super) fn request_full_merge(&self) {
        self.shared.lock().full_merges_asked += 1;
        self.shared.merger.post(());
    }

    pub(super) fn is_full_merge_done(&self) -> Result<bool, EngineError> {
        let state = self.shared.lock();
        state.check().map(|()| state.full_merges_served == state.full_merges_asked)
    }

    pub(super) fn dead_rows_read(&self) -> u64 {
        self.shared.lock().view.sparse.dead_rows()
    }

    pub(super) fn free_disk_bytes(&self) -> Option<u64> {
        self.shared.lsm.free_disk_bytes()
    }

    pub(super) fn pending_disk_bytes(&self) -> u64 {
        let view = self.view();
        let merge_bytes = if view.base.waiting() > LOADS_FREE { view.base.merge_bytes() } else { 0 };
        let layers = [Some(view.fresh), view.sealed];
        merge_bytes + layers.into_iter().flatten().map(|layer| layer.data_bytes()).sum::<u64>()
    }

    pub(super) fn is_busy(&self) -> bool {
        let view = &self.shared.lock().view;
        view.sealed.is_some() || view.base.waiting() > LOADS_FREE
    }

    pub(super) fn replaced_tables(&self) -> usize {
        self.shared.lsm.replaced_tables()
    }
}

impl Engine for Buffered {
    type View = BufferedView;

    fn view(&self) -> BufferedView {
        BufferedView::clone(&self.shared.lock().view)
    }

    fn any_view(&self) -> AnyView {
        AnyView::new(self.shared.lock().view.clone())
    }

    fn write(&self, batch: WriteBatch) -> Result<(), EngineError> {
        if let Some((_, key, _)) = batch.changes.iter().find(|(_, key, _)| key.len() > KEY_LEN_MAX) {
            return Err(EngineError::key_too_long(key.len()));
        }
        let _writer = self.shared.writer();
        let BufferedView { version, fresh, sparse, cache, .. } = self.view();
        fresh.announce(&batch); // before the cache hears of it: see `BufferedView::get`
        cache.write(version + 1, &batch);
        sparse.write(version + 1, &batch);
        let size_bytes = fresh.write(version + 1, batch);
        let mut state = self.shared.lock();
        state.view_mut().version = version + 1;
        let added = size_bytes - std::mem::replace(&mut state.fresh_bytes, size_bytes);
        state = self.shared.hold_up(state, added);
        // An idle engine has no share until it claims one.
        if size_bytes >= layer_bytes(self.share.bytes()) && size_bytes >= layer_bytes(self.share.claim()) {
            state = self.shared.seal(state)?;
        }
        state.check()
    }

    fn persist(&self) -> Result<(), EngineError> {
        let fresh = self.view().fresh;
        loop {
            // Before it is sealed: whoever seals holds up writes until the layer before has been loaded.
            let state = self.shared.wait_until_loaded(self.shared.lock())?;
            if !Arc::ptr_eq(&state.view.fresh, &fresh) || fresh.is_empty() {
                return Ok(());
            }
            drop(state);
            let _writer = self.shared.writer();
            let state = self.shared.lock();
            if state.view.sealed.is_none() && Arc::ptr_eq(&state.view.fresh, &fresh) {
                drop(self.shared.seal(state)?);
            }
        }
    }

    fn clear(&self) -> Result<(), EngineError> {
        let _writer = self.shared.writer();
        let state = self.shared.seal(self.shared.lock())?;
        self.shared.wait_until(state, |state| state.view.sealed.is_none() && state.has_room())?.is_clearing =
            true;
        let cleared = self.shared.lsm.clear();
        let mut state = self.shared.lock();
        state.is_clearing = false;
        self.shared.merger.post(());
        cleared?;
        let view = state.view_mut();
        view.renew(Layer::default());
        (view.version, view.base) = (view.version + 1, self.shared.lsm.view());
        view.cache.clear(view.version);
        view.sparse.clear();
        Ok(())
    }

    fn size_bytes(&self) -> u64 {
        let view = self.view();
        let layers = [Some(view.fresh), view.sealed];
        view.base.size_bytes() + layers.into_iter().flatten().map(|layer| layer.data_bytes()).sum::<u64>()
    }
}

impl State {
    fn view_mut(&mut self) -> &mut BufferedView {
        Arc::make_mut(&mut self.view)
    }

    fn is_running(&self) -> bool {
        !self.is_stopping && self.failed.is_none()
    }

    /// Whether the tree can take another load.
    fn has_room(&self) -> bool {
        self.view.base.waiting() < LOADS_MAX
    }

    fn check(&self) -> Result<(), EngineError> {
        match &self.failed {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Whoever holds this may write to the fresh layer or seal it; nobody else writes to what is being sealed.
    fn writer(&self) -> MutexGuard<'_, ()> {
        lock(&self.writer)
    }

    fn wait_until<'a>(
        &self,
        state: MutexGuard<'a, State>,
        is_so: impl Fn(&State) -> bool,
    ) -> Result<MutexGuard<'a, State>, EngineError> {
        let state = self.changed.wait_while(state, |state| state.failed.is_none() && !is_so(state));
        let state = state.ignore_poison();
        state.check().map(|()| state)
    }

    fn wait_until_loaded<'a>(
        &self,
        state: MutexGuard<'a, State>,
    ) -> Result<MutexGuard<'a, State>, EngineError> {
        self.wait_until(state, |state| state.view.sealed.is_none())
    }

    /// While merges are behind, a write of so many bytes waits for its share of what a whole layer has to.
    fn hold_up<'a>(&self, state: MutexGuard<'a, State>, bytes: u64) -> MutexGuard<'a, State> {
        let waiting = state.view.base.waiting();
        if waiting <= LOADS_FREE {
            return state;
        }
        let share = hold_up(waiting).mul_f64(bytes.min(LAYER_BYTES) as f64 / LAYER_BYTES as f64);
        let is_behind = |state: &mut State| state.failed.is_none() && state.view.base.waiting() >= waiting;
        self.changed.wait_timeout_while(state, share, is_behind).ignore_poison().0
    }

    /// Hands the fresh layer to the loader, which takes one at a time. The caller holds the `writer`.
    fn seal<'a>(&self, state: MutexGuard<'a, State>) -> Result<MutexGuard<'a, State>, EngineError> {
        let mut state = self.wait_until_loaded(state)?;
        if !state.view.fresh.is_empty() {
            let empty = state.empty.take().unwrap_or_default();
            let view = state.view_mut();
            view.sealed = Some(view.renew(empty));
            state.fresh_bytes = 0;
            self.loader.post(());
        }
        Ok(state)
    }

    /// Loads the sealed layer, once the tree has room.
    fn load(&self) -> Result<(), EngineError> {
        let mut state = self.lock();
        while state.is_running() && !state.has_room() {
            self.merger.post(()); // the last merge may have lacked disk space
            state = self.changed.wait_timeout(state, MERGE_RETRY).ignore_poison().0;
        }
        state.check()?;
        let Some(sealed) = state.view.sealed.clone().filter(|_| !state.is_stopping) else {
            return Ok(());
        };
        drop(state);
        self.lsm.load(&sealed)?;
        let mut state = self.lock();
        let view = state.view_mut();
        (view.base, view.sealed) = (self.lsm.view(), None);
        let (earlier, layer_bytes) = (state.retired.take(), state.layer_bytes);
        self.changed.notify_all();
        drop(state);
        self.merger.post(());
        // New views do not see the layer any more. To empty it takes milliseconds, which nobody should have to wait for: it happens
        // here, now, or after the next load if some view still has it.
        let (mut empty, mut retired) = (None, None);
        for layer in earlier.into_iter().chain([sealed]) {
            match Arc::try_unwrap(layer) {
                Ok(layer) if layer.memory_bytes() > 2 * layer_bytes => drop(layer), // one huge batch: it would keep as much memory
                Ok(layer) => empty = Some(layer.emptied()),
                Err(layer) => retired = Some(layer),
            }
        }
        let mut state = self.lock();
        (state.empty, state.retired) = (empty, retired);
        Ok(())
    }

    /// Makes one merge, if any is due, and asks for the next.
    fn merge(&self) -> Result<(), EngineError> {
        let state = self.lock();
        let (asked, is_full) = (state.full_merges_asked, state.full_merges_asked > state.full_merges_served);
        drop(state);
        if is_full {
            self.lsm.merge_fully()?;
        }
        if is_full || self.lsm.merge()? {
            let mut state = self.lock();
            state.full_merges_served = asked;
            if is_full {
                state.view.sparse.clear();
            }
            self.merger.post(());
            if !state.is_clearing {
                // It may have the sealed layer already, which lies over it and says the same.
                state.view_mut().base = self.lsm.view();
            }
            self.changed.notify_all();
        }
        Ok(())
    }
}

/// Runs `job` on request, until the engine stops or fails. An error or a panic fails the engine, so that nobody waits for the job.
fn background(
    name: &'static str,
    shared: Weak<Shared>,
    mut job: impl FnMut(&Shared) -> Result<(), EngineError> + Send + 'static,
) -> OnDemandThread<()> {
    OnDemandThread::new(name, move |(), requests| {
        requests.try_iter().for_each(drop); // one run serves them all
        let Some(shared) = shared.upgrade().filter(|shared| shared.lock().is_running()) else { return };
        os::set_thread_nice(BACKGROUND_NICE);
        let panicked =
            |_| Err(EngineError { operation: "write", reason: format!("the thread {name} panicked") });
        if let Err(error) = catch_unwind(AssertUnwindSafe(|| job(&shared))).unwrap_or_else(panicked) {
            shared.lock().failed.get_or_insert(error);
            shared.changed.notify_all();
        }
    })
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.0.lock().is_stopping = true;
        self.0.changed.notify_all();
        self.0.lsm.pace().stop();
        self.0.loader.stop();
        self.0.merger.stop();
    }
}

#[cfg(test)]
mod tests;
