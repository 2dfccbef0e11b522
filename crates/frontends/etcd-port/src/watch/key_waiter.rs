//! Lets a task inside the server wait for a key to change.

use std::sync::Arc;

use bytes::Bytes;

use crate::context::ServerContext;
use crate::watch_hub::index::Target;
use crate::watch_hub::queue::Queue;
use crate::watch_hub::watcher::{WatchFilter, Watcher};

/// Wakes a task when a key is put, deleted or both.
///
/// Make it first, then look at the state, then wait for `changed`, then look again: nothing is missed, and a
/// wake-up without a change does no harm.
pub(crate) struct KeyWaiter {
    context: Arc<ServerContext>,
    watcher: Arc<Watcher>,
}

/// What to be told of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// Deletions of a key.
    Delete,
    /// Puts under a prefix.
    PutBelow,
    /// Every change of a key.
    Any,
}

impl KeyWaiter {
    pub(crate) fn new(context: &Arc<ServerContext>, key: Bytes, change: Change) -> KeyWaiter {
        let target = match change {
            Change::PutBelow => Target::below(key),
            Change::Delete | Change::Any => Target::Key((*key).into()),
        };
        let filter = WatchFilter {
            target,
            no_put: change == Change::Delete,
            no_delete: change == Change::PutBelow,
            prev_kv: false,
            fragment: false,
            progress_notify: false,
        };
        let watcher = Watcher::new(&Queue::new(context.metrics.clone()), 0, filter, 0);
        context.hub.register_now(&watcher);
        KeyWaiter { context: context.clone(), watcher }
    }

    /// Returns when something may have changed since this was made, or since `changed` last returned.
    pub(crate) async fn changed(&mut self) {
        self.watcher.queue.filled().await;
        if self.watcher.queue.clear() {
            // It fell out of the hub: what happened meanwhile is what the caller looks for next.
            self.context.hub.register_now(&self.watcher);
        }
    }
}

impl Drop for KeyWaiter {
    fn drop(&mut self) {
        self.context.hub.unregister(&self.watcher);
    }
}
