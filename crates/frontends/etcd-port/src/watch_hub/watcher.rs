//! One watcher: known to its stream's driver, and to the hub while it is live.
//!
//! A service has hundreds of thousands of them, nearly all idle. So there is one allocation for each, besides its key, and both
//! sides point to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::task::Waker;

use etcd_machine::{EventKind, Revision};

use super::frame::SharedEvent;
use super::index::{Member, Target};
use super::queue::Queue;

/// Which events a watcher wants, and how.
#[derive(Clone, Debug)]
pub(crate) struct WatchFilter {
    pub(crate) target: Target,
    pub(crate) no_put: bool,
    pub(crate) no_delete: bool,
    pub(crate) prev_kv: bool,
    pub(crate) fragment: bool,
    pub(crate) progress_notify: bool,
}

impl WatchFilter {
    /// Whether it wants this kind of event.
    pub(crate) fn accepts(&self, kind: EventKind) -> bool {
        match kind {
            EventKind::Put => !self.no_put,
            EventKind::Delete => !self.no_delete,
        }
    }
}

/// See the module's description.
#[derive(Debug)]
pub(crate) struct Watcher {
    pub(crate) queue: Arc<Queue>,
    pub(crate) watch_id: i64,
    pub(crate) filter: WatchFilter,
    /// This and what follows is the hub's, and changes under its lock only. Events below are not for this watcher: it has had
    /// them, or starts later.
    next: AtomicI64,
    /// Whether `next` is the revision that it asked to start from, still.
    is_at_start: AtomicBool,
    is_live: AtomicBool,
    /// Whether it was sent something since the last progress tick.
    was_sent: AtomicBool,
}

impl Watcher {
    /// A watcher that the hub does not know yet. `start` is the revision it asks to start from; 0: from now on.
    pub(crate) fn new(
        queue: &Arc<Queue>,
        watch_id: i64,
        filter: WatchFilter,
        start: Revision,
    ) -> Arc<Watcher> {
        Arc::new(Watcher {
            queue: queue.clone(),
            watch_id,
            filter,
            next: AtomicI64::new(start),
            is_at_start: AtomicBool::new(start != 0),
            is_live: AtomicBool::new(false),
            was_sent: AtomicBool::new(false),
        })
    }

    pub(crate) fn is_live(&self) -> bool {
        self.is_live.load(Ordering::Relaxed)
    }

    /// It is offered every event from revision `next` on.
    pub(crate) fn begin(&self, next: Revision) {
        if self.next.swap(next, Ordering::Relaxed) != next {
            self.is_at_start.store(false, Ordering::Relaxed);
        }
        self.was_sent.store(false, Ordering::Relaxed);
        self.is_live.store(true, Ordering::Relaxed);
    }

    /// Whether the revision that it asked to start from is later than `published`.
    pub(crate) fn starts_after(&self, published: Revision) -> bool {
        self.is_at_start.load(Ordering::Relaxed) && self.next.load(Ordering::Relaxed) > published
    }

    /// It is offered nothing more. Returns whether it was.
    pub(crate) fn end(&self) -> bool {
        self.is_live.swap(false, Ordering::Relaxed)
    }

    /// Events up to `published` were offered, and those after it are not: it reads history from where it is.
    pub(crate) fn fall_behind(&self, published: Revision) {
        self.end();
        self.queue.lag(self.watch_id, self.next.load(Ordering::Relaxed).max(published + 1));
    }

    /// Whether it was sent something since this was last asked.
    pub(crate) fn take_sent(&self) -> bool {
        self.was_sent.swap(false, Ordering::Relaxed)
    }

    /// Offers those `events` of a revision that are of its keys. Returns whether the queue took what it wants of them. Who sends
    /// them is added to `waiting`.
    pub(crate) fn offer<'e>(
        &self,
        revision: Revision,
        events: impl Iterator<Item = &'e SharedEvent<'e>>,
        fragment_bytes: usize,
        waiting: &mut Vec<Waker>,
    ) -> bool {
        if revision < self.next.load(Ordering::Relaxed) {
            return true;
        }
        let filter = &self.filter;
        let mut wanted = events.filter(|event| filter.accepts(event.event().kind)).peekable();
        if wanted.peek().is_none() {
            return true;
        }
        self.was_sent.store(true, Ordering::Relaxed);
        let encoded = wanted.map(|event| event.encoded(filter.prev_kv));
        self.queue.offer(self.watch_id, revision, encoded, filter.fragment.then_some(fragment_bytes), waiting)
    }
}

impl Member for Arc<Watcher> {
    fn target(&self) -> &Target {
        &self.filter.target
    }
    fn is(&self, other: &Arc<Watcher>) -> bool {
        Arc::ptr_eq(self, other)
    }
}
