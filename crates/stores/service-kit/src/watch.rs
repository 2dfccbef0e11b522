//! Follows the changes of a range of keys: from history while it is behind, then as they are applied.

use std::time::Duration;

use etcd_machine::{EventsError, KeyRange, KvError, RangeRequest, ReadLimit, Revision, RevisionEvents};
use etcd_store::{Handle, Next, Subscription};
use futures_util::future::BoxFuture;
use sim_hooks::{knob, reached};

use crate::error::StoreError;

/// What the events of one revision may take in history. A batch that deletes more is not delivered by the subscription either.
const REVISION_LIMIT: ReadLimit = ReadLimit { bytes: 16 << 20, ..ReadLimit::NONE };
/// A watch's own handle keeps its subscription open, so it has to check whether the replica has failed.
const FAILURE_CHECK_EVERY: Duration = Duration::from_secs(1);

knob! {
    /// Events that are read from history at a time.
    const PAGE_EVENTS: usize = 1024, simulated: 1..=4;
}

/// See [`Store::watch`](crate::Store::watch).
#[derive(Debug)]
pub struct Watch {
    handle: Handle,
    subscription: Subscription,
    range: RangeRequest,
    /// The first revision that has not been delivered.
    next: Revision,
    /// Revisions up to here come from history, later ones from the subscription.
    history_upto: Revision,
}

impl Watch {
    pub(crate) fn new(handle: Handle, range: &RangeRequest, from: Revision) -> Watch {
        let subscription = handle.subscribe();
        Watch { history_upto: handle.revision(), handle, subscription, range: range.clone(), next: from }
    }

    /// The next changes: whole revisions, ascending, each once, never none. Cancel safe.
    ///
    /// # Errors
    /// The history has been compacted, one revision has too many events to hold, the state is being replaced, or the replica has failed.
    /// List the keys again, and watch anew.
    #[expect(clippy::should_implement_trait, reason = "it is asynchronous")]
    pub fn next(&mut self) -> BoxFuture<'_, Result<Vec<RevisionEvents>, StoreError>> {
        Box::pin(async move {
            loop {
                let changes = if self.next <= self.history_upto {
                    tokio::task::yield_now().await;
                    self.read_history()?
                } else {
                    let next = match tokio::time::timeout(FAILURE_CHECK_EVERY, self.subscription.next()).await
                    {
                        Ok(next) => next,
                        Err(_) if self.handle.has_failed() => None,
                        Err(_) => continue,
                    };
                    match next {
                        Some(Next::Events(applied)) => self.select(&applied.revisions),
                        Some(Next::Missed) => {
                            self.history_upto = self.handle.revision();
                            continue;
                        }
                        None => return Err(node::ReadError::Stopped.into()),
                    }
                };
                if !changes.is_empty() {
                    return Ok(changes);
                }
            }
        })
    }

    fn read_history(&mut self) -> Result<Vec<RevisionEvents>, StoreError> {
        reached!("a service's watch catches up from history");
        let RangeRequest { key, range_end, .. } = &self.range;
        let reader = self.handle.reader().within(REVISION_LIMIT);
        match reader.events(key, range_end, self.next, self.history_upto, PAGE_EVENTS.get()) {
            Ok(page) if page.too_large_at.is_some() && page.events.is_empty() => {
                Err(KvError::ResponseTooLarge.into())
            }
            Ok(page) => {
                self.next = page.next;
                Ok(page.events)
            }
            Err(EventsError::Compacted { .. }) => Err(KvError::Compacted.into()),
            Err(EventsError::Read(error)) => Err(error.into()),
        }
    }

    fn select(&mut self, revisions: &[RevisionEvents]) -> Vec<RevisionEvents> {
        let keys = KeyRange::new(&self.range.key, &self.range.range_end);
        let mut selected = Vec::new();
        for RevisionEvents { revision, events } in revisions {
            if *revision < self.next {
                continue;
            }
            self.next = revision + 1;
            let events: Vec<_> =
                events.iter().filter(|event| keys.contains(&event.kv.key)).cloned().collect();
            if !events.is_empty() {
                selected.push(RevisionEvents { revision: *revision, events });
            }
        }
        selected
    }
}
