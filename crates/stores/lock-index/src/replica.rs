//! The followed locks of one replica, and the task that keeps them current.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{Revision, RevisionEvents};
use etcd_store::{Handle, Next, Subscription};
use sim_hooks::reached;
use tokio::time::{Instant, timeout_at};
use types::sync::lock;

use crate::followed::{Followed, Stall};

/// How often idle locks are forgotten, and the replica is checked for a failure.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

sim_hooks::process_local! {
    /// Shared by etcd's Lock service and Althing's own.
    static REPLICAS: Mutex<Vec<Weak<Replica>>> = Mutex::new(Vec::new());
}

pub(crate) struct Replica {
    handle: Handle,
    keyspace: String,
    state: Mutex<State>,
}

pub(crate) struct State {
    /// By name.
    pub(crate) locks: BTreeMap<Bytes, Followed>,
    events: Subscription,
    /// The loaded queues have every change up to here.
    revision: Revision,
}

/// The locks of this process whose holders seem to hang.
pub fn stalls() -> Vec<Stall> {
    let replicas: Vec<Arc<Replica>> = lock(&REPLICAS).iter().filter_map(Weak::upgrade).collect();
    let mut stalls = Vec::new();
    for replica in replicas {
        stalls.extend(replica.current().locks.values().filter_map(|it| it.stall(&replica.keyspace)));
    }
    stalls
}

impl Replica {
    pub(crate) fn find(handle: &Handle) -> Option<Arc<Replica>> {
        find_in(&lock(&REPLICAS), handle)
    }

    pub(crate) fn open(handle: &Handle, keyspace: &str) -> Arc<Replica> {
        let mut replicas = lock(&REPLICAS);
        find_in(&replicas, handle).unwrap_or_else(|| {
            let events = handle.subscribe();
            let state = Mutex::new(State { locks: BTreeMap::new(), events, revision: handle.revision() });
            let replica = Arc::new(Replica { handle: handle.clone(), keyspace: keyspace.to_owned(), state });
            replicas.push(Arc::downgrade(&replica));
            supervisor::spawn(replica.clone().run(handle.subscribe()));
            replica
        })
    }

    /// Applies the events that have come (AsFreshAsTheStore).
    pub(crate) fn current(&self) -> MutexGuard<'_, State> {
        let applied = self.handle.revision();
        let mut state = lock(&self.state);
        while let Some(next) = state.events.try_next() {
            match next {
                Next::Events(batch) => batch.revisions.iter().for_each(|change| state.apply(change)),
                Next::Missed => state.start_over(applied),
            }
        }
        if state.revision < applied {
            state.start_over(applied);
        }
        state
    }

    /// Readers apply events too, so that they never wait for this task. `changes` only wakes it.
    async fn run(self: Arc<Self>, mut changes: Subscription) {
        loop {
            let sweep_at = Instant::now() + SWEEP_EVERY;
            while Instant::now() < sweep_at && timeout_at(sweep_at, changes.next()).await.is_ok() {
                drop(self.current());
            }
            if self.sweep() {
                return;
            }
        }
    }

    /// Returns whether nobody needs it any more. A failed replica cannot restart until every waiter has let go of it.
    fn sweep(self: &Arc<Self>) -> bool {
        let mut state = self.current();
        if self.handle.has_failed() {
            state.start_over(self.handle.revision());
            state.locks.clear();
        }
        state.locks.retain(|_, followed| !followed.is_idle());
        let mut replicas = lock(&REPLICAS);
        let is_unused = state.locks.is_empty() && Arc::strong_count(self) == 1;
        if is_unused {
            replicas.retain(|other| other.as_ptr() != Arc::as_ptr(self));
        }
        is_unused
    }
}

impl State {
    pub(crate) fn follow(&mut self, name: Bytes) -> &mut Followed {
        self.locks.entry(name).or_insert_with(Followed::new)
    }

    fn apply(&mut self, change: &RevisionEvents) {
        if change.revision > self.revision + 1 {
            self.start_over(change.revision);
        }
        self.revision = self.revision.max(change.revision);
        for event in &change.events {
            // The key `a/b/1f` is in the queues of both `a` and `a/b`.
            let key = &event.kv.key;
            for slash in (0..key.len()).filter(|index| key[*index] == b'/') {
                if let Some(followed) = self.locks.get_mut(&key[..slash]) {
                    followed.apply(change.revision, event);
                }
            }
        }
    }

    fn start_over(&mut self, revision: Revision) {
        reached!("a followed lock misses events", if !self.locks.is_empty());
        self.revision = revision;
        self.locks.values_mut().for_each(Followed::unload);
    }
}

fn find_in(replicas: &[Weak<Replica>], handle: &Handle) -> Option<Arc<Replica>> {
    replicas.iter().filter_map(Weak::upgrade).find(|replica| replica.handle.is_same(handle))
}
