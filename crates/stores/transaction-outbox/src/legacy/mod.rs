//! The outbox of cluster version 3, which also delivers what that version has left.
//!
//! The write that ends a transaction turns its messages into rows, which are deleted after delivery. Each destination has a queue in
//! the leader's memory, and a task that empties it. A topic's message counts as delivered once it has become a dtm transaction.

mod queue;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard};

use service_kit::outbox::{Destination, Queued};
use service_kit::{ApiError, ops};
use transaction_contract::participant::{BranchError, within_timeout};
use types::ColdSort;
use types::sync::lock;

use self::queue::Queue;
use super::backlog::{Backlog, Failure};
use super::{BATCH_MESSAGES_MAX, RETRY_MAX, RETRY_MIN, refusal};
use crate::{Outbox, rows};

const DISCARDS_PER_WRITE: usize = 1024;

/// A destination with this much waiting takes no more, so that it cannot fill the transactions' share of `system`.
const BACKLOG_MESSAGES_MAX: usize = 10_000;
const BACKLOG_BYTES_MAX: usize = 8 << 20;

/// Each queue has a task that empties it, and then removes it.
#[derive(Default)]
pub struct Queues(Mutex<BTreeMap<Destination, Queue>>);

impl Queues {
    pub(super) fn admit(&self, destination: &Destination) -> Result<(), ApiError> {
        match self.queues().get(destination) {
            Some(queue)
                if queue.messages().len() >= BACKLOG_MESSAGES_MAX || queue.bytes() >= BACKLOG_BYTES_MAX =>
            {
                Err(refusal(queue.messages().len() as u64, destination))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn has(&self, destination: &Destination) -> bool {
        self.queues().contains_key(destination)
    }

    /// Oldest first.
    pub(super) fn messages(&self, destination: &Destination) -> Vec<Queued> {
        let mut waiting: Vec<_> =
            self.queues().get(destination).map_or_else(Vec::new, |queue| queue.messages().cloned().collect());
        waiting.cold_sort_by(|first, second| first.position.cmp(&second.position));
        waiting
    }

    pub(super) fn backlogs(&self) -> BTreeMap<Destination, Backlog> {
        let backlog = |queue: &Queue| Backlog {
            messages: queue.messages().len() as u64,
            bytes: queue.bytes() as u64,
            failure: queue.failure().map(|(since, error)| Failure { since, error: error.to_owned() }),
            ..Backlog::default()
        };
        self.queues().iter().map(|(destination, queue)| (destination.clone(), backlog(queue))).collect()
    }

    fn queues(&self) -> MutexGuard<'_, BTreeMap<Destination, Queue>> {
        lock(&self.0)
    }
}

/// Takes a message whose row is durable. Call it in the order of positions.
pub fn enqueue(outbox: &Arc<Outbox>, queued: Queued) {
    match outbox.legacy.queues().entry(queued.message.destination.clone()) {
        Entry::Occupied(known) => known.into_mut().push(queued),
        Entry::Vacant(new) => {
            outbox.coordinator.spawn(Box::pin(drain(outbox.clone(), new.key().clone())));
            new.insert(Default::default()).push(queued);
        }
    }
}

/// Drops a destination's waiting messages, or only the one with this id. Returns how many. A delivery that is under way may still succeed.
pub async fn discard(
    outbox: &Outbox,
    destination: &Destination,
    id: Option<&str>,
) -> Result<usize, ApiError> {
    let positions: Vec<String> = outbox.legacy.queues().get(destination).map_or_else(Vec::new, |queue| {
        let chosen = queue.messages().filter(|queued| id.is_none_or(|id| queued.message.id == id));
        chosen.map(|queued| queued.position.clone()).collect()
    });
    for chunk in positions.chunks(DISCARDS_PER_WRITE) {
        delete_rows(outbox, &mut chunk.iter()).await?;
        if let Some(queue) = outbox.legacy.queues().get_mut(destination) {
            queue.remove(&chunk.iter().collect());
        }
    }
    Ok(positions.len())
}

/// After a failure it goes on with single messages, since the destination may refuse only one of them, or have little room.
async fn drain(outbox: Arc<Outbox>, destination: Destination) {
    let (mut delay, mut count_max) = (RETRY_MIN, BATCH_MESSAGES_MAX.get());
    while let Some(batch) = next_batch(&outbox, &destination, count_max) {
        let result = within_timeout(deliver(&outbox, &destination, &batch)).await;
        settle(&outbox, &destination, &batch, &result);
        if result.is_ok() {
            (delay, count_max) = (RETRY_MIN, BATCH_MESSAGES_MAX.get().min(count_max * 2));
        } else {
            tokio::time::sleep(delay).await;
            (delay, count_max) = (RETRY_MAX.min(delay * 2), 1);
        }
    }
}

/// Removes the queue if it is empty.
fn next_batch(outbox: &Outbox, destination: &Destination, count_max: usize) -> Option<Vec<Queued>> {
    let mut queues = outbox.legacy.queues();
    let batch = queues.get(destination)?.batch(count_max);
    if batch.is_empty() {
        queues.remove(destination);
        return None;
    }
    Some(batch)
}

async fn deliver(outbox: &Outbox, destination: &Destination, batch: &[Queued]) -> Result<(), BranchError> {
    batch.iter().try_for_each(|queued| crate::held::check_message(outbox, queued))?;
    outbox.outlet(destination).deliver(destination, batch).await.map_err(BranchError::unavailable)?;
    let positions: Vec<&String> = batch.iter().map(|queued| &queued.position).collect();
    delete_rows(outbox, &mut positions.into_iter()).await.map_err(BranchError::unavailable)
}

fn settle(outbox: &Outbox, destination: &Destination, batch: &[Queued], result: &Result<(), BranchError>) {
    let mut queues = outbox.legacy.queues();
    let Some(queue) = queues.get_mut(destination) else { return };
    let Err(error) = result else {
        outbox.delivered.add(batch.len() as u64);
        return queue.remove_delivered(batch);
    };
    if queue.note_failure(batch, &error.message) {
        tracing::warn!("cannot deliver messages to {destination}; retrying: {error}");
    }
    // Streams and lists keep their order.
    if matches!(destination, Destination::Topic(_)) && batch.len() == 1 {
        queue.postpone(batch);
    }
}

/// It needs no fence: no position is used twice.
async fn delete_rows(
    outbox: &Outbox,
    positions: &mut (dyn Iterator<Item = &String> + Send),
) -> Result<(), ApiError> {
    let deletes = positions.map(|position| ops::delete(rows::outbox(position))).collect();
    Ok(outbox.store.write(deletes).await.map(drop)?)
}
