//! Matches applied events with live watchers.
//!
//! A watcher is *live* (registered here, and offered every revision in turn) or *lagging* (its stream's
//! driver reads history for it). It becomes live under the lock that `publish` holds, at the revision after
//! the last one that it was given, so no event is skipped or repeated (`EveryEventOnce`).

use std::sync::{Arc, Mutex, MutexGuard};

use etcd_machine::{AuthStatus, Revision, RevisionEvents};
use tokio::sync::{Notify, watch};
use types::sync::lock;

use super::frame::{Frame, SharedEvent};
use super::index::Index;
use super::queue::Queue;
use super::wakeups::Wakeups;
use super::watcher::Watcher;

/// See the module's description.
#[derive(Debug)]
pub(crate) struct Hub {
    registry: Mutex<Registry>,
    published: watch::Sender<Revision>,
    /// The first live watcher has come.
    first_came: Notify,
    /// Encoded events of one response that a fragmenting watcher gets at most.
    fragment_bytes: usize,
}

#[derive(Debug)]
struct Registry {
    /// Every event up to here has been offered to the live watchers.
    published: Revision,
    /// How often users and roles had changed when it was last looked up what whoever is live may see.
    rights: u64,
    live: Index<Arc<Watcher>>,
}

impl Hub {
    /// A hub that has seen everything up to `published`.
    pub(crate) fn new(published: Revision, fragment_bytes: usize) -> Hub {
        let registry = Registry { published, rights: 0, live: Index::default() };
        let published = watch::Sender::new(published);
        Hub { registry: Mutex::new(registry), published, first_came: Notify::new(), fragment_bytes }
    }

    /// Offers applied revisions, ascending, to the live watchers. If one was left out, everybody reads
    /// history. Whoever sends what is new in a stream's queue is added to `wakeups`: the caller must wake them.
    ///
    /// Takes revisions off the front until they come to `offers_max` events for a watcher; returns how many they came to.
    pub(crate) fn publish(
        &self,
        revisions: &mut &[RevisionEvents],
        offers_max: usize,
        wakeups: &mut Wakeups,
    ) -> usize {
        let mut registry = self.registry();
        let mut offers = 0;
        while offers < offers_max
            && let Some(revision) = revisions.split_off_first()
        {
            if revision.revision <= registry.published {
                continue;
            }
            if revision.revision > registry.published + 1 {
                registry.demote_all();
            }
            offers += registry.offer(revision, self.fragment_bytes, wakeups);
            registry.published = revision.revision;
        }
        self.published.send_replace(registry.published);
        offers
    }

    /// Events up to `upto` happened that this hub was not shown: everybody reads history.
    pub(crate) fn skip(&self, upto: Revision) {
        let mut registry = self.registry();
        if upto > registry.published {
            registry.demote_all();
            registry.published = upto;
        }
        self.published.send_replace(registry.published);
    }

    /// After a change of users or roles, makes all watchers lag until their permissions are checked again (`NoEventAfterRevocation`).
    pub(crate) fn review(&self, now: AuthStatus) {
        let mut registry = self.registry();
        if now.enabled && now.revision > registry.rights {
            registry.rights = now.revision;
            registry.demote_all();
        }
    }

    /// Whether there is a live watcher.
    pub(crate) fn is_watched(&self) -> bool {
        !self.registry().live.is_empty()
    }

    /// Returns while there is a live watcher, or as soon as one comes.
    pub(crate) async fn watched(&self) {
        while !self.is_watched() {
            self.first_came.notified().await;
        }
    }

    /// Waits until every event up to `revision` has been offered.
    pub(crate) async fn reached(&self, revision: Revision) {
        // The sender lives as long as the hub, so waiting cannot fail.
        self.published.subscribe().wait_for(|published| *published >= revision).await.ok();
    }

    /// Makes a watcher live from revision `next` on. Returns `false` if events from there on have been offered
    /// already, so that it must read history first; or if users or roles have changed since the `rights`th time, as of which it may
    /// see them.
    pub(crate) fn register(&self, watcher: &Arc<Watcher>, next: Revision, rights: u64) -> bool {
        let mut registry = self.registry();
        let is_ahead = next > registry.published && rights >= registry.rights;
        if is_ahead {
            self.add(&mut registry, watcher, next);
        }
        is_ahead
    }

    /// Makes a watcher live for everything that is published from now on.
    pub(crate) fn register_now(&self, watcher: &Arc<Watcher>) {
        let mut registry = self.registry();
        let next = registry.published + 1;
        self.add(&mut registry, watcher, next);
    }

    fn add(&self, registry: &mut Registry, watcher: &Arc<Watcher>, next: Revision) {
        if registry.live.is_empty() {
            self.first_came.notify_one();
        }
        watcher.begin(next);
        registry.live.insert(watcher.clone());
    }

    /// Forgets a watcher.
    pub(crate) fn unregister(&self, watcher: &Arc<Watcher>) {
        self.registry().remove(watcher);
    }

    /// Tells these watchers how far they are, if they are live, want it, and were not sent anything since the
    /// last time. Under the lock, every published event is already in their queue (`ProgressAfterEvents`).
    pub(crate) fn tick_progress<'a>(&self, watchers: impl Iterator<Item = &'a Arc<Watcher>>) {
        let registry = self.registry();
        let revision = registry.published;
        for watcher in watchers.filter(|watcher| watcher.is_live()) {
            let due = watcher.filter.progress_notify && !watcher.take_sent();
            if due && !watcher.starts_after(revision) {
                watcher.queue.push(Frame { watch_id: watcher.watch_id, revision, ..Frame::default() });
            }
        }
    }

    /// Tells a stream how far all its watchers are, if all are live and none starts in the future (`ProgressAfterEvents`).
    pub(crate) fn progress_of_all<'a>(
        &self,
        queue: &Queue,
        mut watchers: impl Iterator<Item = &'a Arc<Watcher>>,
    ) {
        let registry = self.registry();
        let revision = registry.published;
        if watchers.all(|watcher| watcher.is_live() && !watcher.starts_after(revision))
            && !queue.has_lagging()
        {
            queue.push(Frame { watch_id: -1, revision, ..Frame::default() });
        }
    }

    fn registry(&self) -> MutexGuard<'_, Registry> {
        lock(&self.registry)
    }
}

impl Registry {
    fn remove(&mut self, watcher: &Arc<Watcher>) {
        if watcher.end() {
            self.live.remove(watcher);
        }
    }

    /// Everybody reads history from where they are.
    fn demote_all(&mut self) {
        std::mem::take(&mut self.live).dissolve(|watcher| watcher.fall_behind(self.published));
    }

    /// Offers one revision to its watchers, in one response each (`WholeRevisions`). Returns the total number of events offered.
    fn offer(&mut self, revision: &RevisionEvents, fragment_bytes: usize, wakeups: &mut Wakeups) -> usize {
        let events: Vec<SharedEvent<'_>> = revision.events.iter().map(SharedEvent::new).collect();
        let mut wanted: Vec<(&Arc<Watcher>, usize)> = Vec::new();
        for (at, event) in events.iter().enumerate() {
            self.live.wanting(&event.event().kv.key, |watcher| wanted.push((watcher, at)));
        }
        if events.len() > 1 {
            wanted.sort_unstable_by_key(|(watcher, at)| (watcher.watch_id, Arc::as_ptr(watcher), *at));
        }
        let (mut watchers, mut waiting, mut full) = (0, Vec::new(), Vec::new());
        for group in wanted.chunk_by(|a, b| Arc::ptr_eq(a.0, b.0)) {
            let watcher = group[0].0;
            let events = group.iter().map(|(_, at)| &events[*at]);
            if !watcher.offer(revision.revision, events, fragment_bytes, &mut waiting) {
                full.push(watcher.clone());
            }
            watchers += 1;
        }
        wakeups.add(watchers, waiting);
        let offers = wanted.len();
        full.iter().for_each(|watcher| self.remove(watcher));
        offers
    }
}
