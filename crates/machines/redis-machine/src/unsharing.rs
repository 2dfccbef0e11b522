//! Finishes the copy of the keys that writes begin during a checkpoint. No effect depends on it.
//!
//! A write copies its leaf of the key tree while a snapshot shares it. The allocator returns only whole pages, so the few leaves that no write
//! has reached would keep nearly all the memory of the old tree. Once many leaves are copied, the others are therefore copied too.

use std::sync::{Arc, Mutex, Weak};

use types::sync::{IgnorePoison, lock};

use crate::garbage::Garbage;
use crate::state::State;

/// A smaller tree is not worth it.
const KEYS_MIN: usize = if cfg!(test) { 2_000 } else { 50_000 };

/// The trees are sampled after one change for this many keys, which copies at most a tenth of the leaves.
const KEYS_PER_CHANGE: usize = 400;

/// A tree is copied once writes have copied [`COPIED_MIN`] of this many evenly spaced leaves.
const SAMPLES: usize = 64;
const COPIED_MIN: usize = 8;

/// Takes about a millisecond.
const LEAVES_PER_STEP: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct Unsharing {
    /// The last snapshot, and the count of changes at which to sample next.
    watched: Mutex<Option<(Weak<State>, u64)>>,
    pass: Option<Pass>,
}

#[derive(Debug)]
struct Pass {
    /// Keeps the old leaves shared until the end.
    old: Arc<State>,
    /// The databases that are left, and the next rank in the last of them.
    dbs: Vec<usize>,
    rank: usize,
}

fn next_sample(state: &State) -> u64 {
    let keys: usize = state.databases.iter().map(|database| database.entries().len()).sum();
    state.counters.changes + (keys.max(KEYS_MIN) / KEYS_PER_CHANGE) as u64
}

impl Unsharing {
    pub(crate) fn watch(&self, snapshot: &Arc<State>) {
        *lock(&self.watched) = Some((Arc::downgrade(snapshot), next_sample(snapshot)));
    }

    /// Plans a pass if writes have copied many leaves of the watched snapshot.
    #[inline]
    pub(crate) fn after_writes(&mut self, state: &State) {
        let watched = self.watched.get_mut().ignore_poison();
        if self.pass.is_some() {
            return;
        }
        let Some((snapshot, _)) = watched.take_if(|(_, due)| *due <= state.counters.changes) else { return };
        // Holding it for the samples could make this thread free it.
        if snapshot.strong_count() == 0 {
            return;
        }
        let is_due = |db: &usize| {
            let tree = state.databases[*db].entries();
            let copied = (0..SAMPLES).filter(|sample| !tree.is_leaf_shared(tree.len() / SAMPLES * sample));
            tree.len() >= KEYS_MIN && copied.count() >= COPIED_MIN
        };
        let dbs = Vec::from_iter((0..state.databases.len()).filter(is_due));
        if dbs.is_empty() {
            *watched = Some((snapshot, next_sample(state)));
        } else {
            self.pass = snapshot.upgrade().map(|old| Pass { old, dbs, rank: 0 });
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.pass.is_some()
    }

    /// Copies some leaves, or gives up unless `has_room`.
    pub(crate) fn step(&mut self, state: &mut State, has_room: bool, garbage: &mut Garbage) {
        let Some(Pass { dbs, rank, .. }) = &mut self.pass else { return };
        if !has_room {
            dbs.clear();
        }
        for _ in 0..LEAVES_PER_STEP {
            let Some(db) = dbs.last() else { break };
            *rank =
                state.databases.get_mut(*db).and_then(|database| database.unshare_leaf(*rank)).unwrap_or(0);
            if *rank == 0 {
                dbs.pop();
            }
        }
        if let Some(Pass { old, .. }) = self.pass.take_if(|pass| pass.dbs.is_empty()) {
            garbage.push(old);
        }
    }
}
