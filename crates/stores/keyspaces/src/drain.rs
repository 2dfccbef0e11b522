//! Takes replicas out of use before a planned stop, so that the requests in flight are answered.
//!
//! Most moves need none of this: front-ends see the move in the catalog, and change to another host. This is for a stop that leaves
//! no host to change to.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use sim_hooks::reached;

use crate::cluster::Keyspaces;
use crate::group::RunningGroup;

/// How long a replica still runs after its front-ends could learn that it will stop.
pub(crate) const GRACE: Duration = Duration::from_millis(500);

/// Its replicas are [draining](RunningGroup::is_draining) until it is dropped.
pub(crate) struct Drain(Vec<Arc<RunningGroup>>);

impl Keyspaces {
    /// Drains those of `groups` whose model needs that.
    pub(crate) async fn drain_replicas(&self, mut groups: Vec<Arc<RunningGroup>>) -> Drain {
        groups.retain(|group| group.handle.needs_drain());
        let drain = Drain(groups);
        if !drain.0.is_empty() {
            reached!("a replica is drained before it stops");
            drain.mark(true);
            self.0.running.send_modify(|_| {}); // wakes the front-ends
            tokio::time::sleep(GRACE).await;
        }
        drain
    }
}

impl Drain {
    /// The replicas are about to stop, and must not be used again.
    pub(crate) fn make_final(mut self) {
        self.0.clear();
    }

    fn mark(&self, is_draining: bool) {
        self.0.iter().for_each(|group| group.is_draining.store(is_draining, Ordering::SeqCst));
    }
}

impl Drop for Drain {
    fn drop(&mut self) {
        self.mark(false);
    }
}
