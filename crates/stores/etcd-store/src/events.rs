//! The stream of applied changes that watches are served from.

use std::sync::Arc;

use sim_hooks::knob;
use tokio::sync::broadcast;
use types::Slot;

/// The changes of one applied group of log entries, for watchers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedEvents {
    /// Every new revision of the group, ascending, with its events; never empty.
    pub revisions: Vec<etcd_machine::RevisionEvents>,
    /// The log's slot that the group ended at.
    pub slot: Slot,
}

/// What is published to subscribers.
#[derive(Clone, Debug)]
pub(crate) enum Published {
    Events(Arc<AppliedEvents>),
    /// The state jumped to a checkpoint, or a batch had too many events to publish.
    Jumped,
}

knob! {
    /// Groups of events that a subscriber may be behind before it has to read history instead.
    pub(crate) const SUBSCRIBER_GROUPS: usize = 1024, simulated: 1..=8;
}

/// What a subscriber gets next.
#[derive(Clone, Debug)]
pub enum Next {
    /// The changes of the next applied group.
    Events(Arc<AppliedEvents>),
    /// Groups were missed, because the subscriber was too slow, they were too large, or the state jumped to a checkpoint. Read the
    /// missing stretch from [`Handle::reader`](crate::Handle::reader), up to its current revision; groups that come next may overlap.
    Missed,
}

/// Applied events, in order, from [`Handle::subscribe`](crate::Handle::subscribe) on.
#[derive(Debug)]
pub struct Subscription {
    pub(crate) receiver: broadcast::Receiver<Published>,
}

impl Subscription {
    /// Waits for what is applied next; `None` once the node has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<Next> {
        match self.receiver.recv().await {
            Ok(Published::Events(events)) => Some(Next::Events(events)),
            Ok(Published::Jumped) | Err(broadcast::error::RecvError::Lagged(_)) => Some(Next::Missed),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }

    /// What was applied already; `None` if that is nothing more.
    pub fn try_next(&mut self) -> Option<Next> {
        match self.receiver.try_recv() {
            Ok(Published::Events(events)) => Some(Next::Events(events)),
            Ok(Published::Jumped) | Err(broadcast::error::TryRecvError::Lagged(_)) => Some(Next::Missed),
            Err(_) => None,
        }
    }
}
