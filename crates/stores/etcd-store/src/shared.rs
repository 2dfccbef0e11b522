//! What a store's handles share with its binding.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Instant;

use etcd_machine::Revision;
use tokio::sync::{broadcast, watch};
use types::sync::lock;

use crate::events::{Published, SUBSCRIBER_GROUPS};
use crate::metrics::StoreMetrics;
use crate::prefix_quotas::PrefixQuota;
use crate::reply_cache::ReplyCache;
use crate::touches::Touches;

/// See the module's description.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) events: broadcast::Sender<Published>,
    pub(crate) metrics: StoreMetrics,
    pub(crate) prefix_quotas: OnceLock<Vec<PrefixQuota>>,
    /// Set under BFT.
    pub(crate) reply_cache: OnceLock<ReplyCache>,
    /// How many requests wait for compacted rows to be removed.
    pub(crate) sweep_waiters: AtomicUsize,
    /// Whether the remaining time of leases is written to the log while this member leads.
    pub(crate) checkpoints_leases: AtomicBool,
    /// Signals that prepared branches may have released their keys.
    pub(crate) released: watch::Sender<()>,
    /// No branch is proposed before this time, because the keyspace is being deleted.
    pub(crate) closed_until: Mutex<Option<Instant>>,
    /// The revision that the fences of locks must exceed.
    pub(crate) fence_floor: AtomicI64,
    /// Signals that the catalog may have changed.
    pub(crate) catalog: watch::Sender<()>,
    /// `None` unless this member leads.
    touches: Mutex<Option<Touches>>,
    revision: AtomicI64,
    /// Keeps a subscriber from arriving between the events and their revision: it would miss the first and not yet see the second.
    subscribing: Mutex<()>,
}

impl Default for Shared {
    fn default() -> Shared {
        Shared {
            events: broadcast::channel(SUBSCRIBER_GROUPS.get()).0,
            metrics: StoreMetrics::default(),
            prefix_quotas: OnceLock::new(),
            reply_cache: OnceLock::new(),
            sweep_waiters: AtomicUsize::new(0),
            checkpoints_leases: AtomicBool::new(false),
            released: watch::Sender::default(),
            closed_until: Mutex::default(),
            fence_floor: AtomicI64::new(0),
            catalog: watch::Sender::default(),
            touches: Mutex::default(),
            revision: AtomicI64::new(0),
            subscribing: Mutex::default(),
        }
    }
}

impl Shared {
    /// The store revision that readers see at least. Its events have been published before.
    pub(crate) fn revision(&self) -> Revision {
        self.revision.load(Ordering::Acquire)
    }

    pub(crate) fn set_revision(&self, revision: Revision) {
        self.revision.store(revision, Ordering::Release);
    }

    /// Publishes a revision's events, and then the revision.
    pub(crate) fn advance(&self, revision: Revision, events: Option<Published>) {
        let _no_new_subscriber = lock(&self.subscribing);
        if let Some(events) = events {
            self.publish(events);
        }
        self.set_revision(revision);
    }

    pub(crate) fn published_revision(&self) -> Revision {
        let _not_advancing = lock(&self.subscribing);
        self.revision()
    }

    pub(crate) fn subscribe(&self) -> broadcast::Receiver<Published> {
        let _not_advancing = lock(&self.subscribing);
        self.events.subscribe()
    }

    pub(crate) fn touches(&self) -> MutexGuard<'_, Option<Touches>> {
        lock(&self.touches)
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.events.receiver_count() > 0
    }

    pub(crate) fn publish(&self, published: Published) {
        self.events.send(published).ok(); // without receivers, nobody misses it
    }
}
