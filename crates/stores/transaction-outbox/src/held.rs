//! The messages that a fork holds back. The coordinator lists and resumes them.

use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use serde::Deserialize;
use service_kit::outbox::{Destination, Queued};
use service_kit::{ApiError, StoreError, ops};
use transaction_contract::participant::BranchError;

use crate::entry::{self, Entry};
use crate::{Outbox, rows, set_aside};

/// Starts the name of a held topic in the listing of work in doubt.
pub const TOPIC: &str = "topic/";

/// The part of a message's row that tells in which history it was published.
#[derive(Deserialize)]
struct MessageRow {
    origin: u64,
}

/// Refuses to call a subscriber with a message that is in doubt. A fork ends the epoch only a moment later.
pub(crate) fn check(outbox: &Outbox, queued: &Queued) -> Result<(), BranchError> {
    let last_fork = outbox.store.fork_revision().map_err(BranchError::unavailable)?;
    if last_fork != outbox.fork_revision.load(Ordering::Relaxed) {
        return Err(BranchError::unavailable("the cluster has just forked; see `althing fork list`"));
    }
    check_message(outbox, queued)
}

/// Whether a destination waits for an operator: its messages are in doubt, or the transaction of its oldest one is.
pub(crate) fn waits_for_operator(outbox: &Outbox, destination: &Destination) -> Result<bool, ApiError> {
    if has_held_messages(outbox, destination)? {
        return Ok(true);
    }
    let waiting = outbox.logs().get(destination).and_then(|it| it.log.readable(it.log.retained().0));
    let Some(oldest) = waiting.and_then(|mut indexes| indexes.next()) else { return Ok(false) };
    let is_held = |Entry { published, .. }: &Entry| {
        outbox.coordinator.open_transaction(published).is_some_and(|transaction| transaction.is_held())
    };
    Ok(entry::read(&outbox.store, destination, oldest..oldest + 1, 0)?.iter().any(is_held))
}

/// Refuses to deliver a message that is in doubt.
fn check_message(outbox: &Outbox, queued: &Queued) -> Result<(), BranchError> {
    if queued.origin != outbox.origin
        && is_held(outbox, &queued.message.destination).map_err(BranchError::unavailable)?
    {
        return Err(BranchError::unavailable(
            "the next message is in doubt since the cluster went back in time; see `althing fork list`",
        ));
    }
    Ok(())
}

/// Whether messages from before the fork would be in doubt at this destination.
fn is_held(outbox: &Outbox, destination: &Destination) -> Result<bool, StoreError> {
    let resumed_at = outbox.store.get_local(rows::resumed(destination))?.map_or(0, |row| row.mod_revision);
    Ok(matches!(destination, Destination::Topic(_)) && resumed_at < outbox.store.in_doubt_below()?)
}

/// Whether a topic has messages that are in doubt. An unreadable message is not delivered anyway, and the relay reports it.
pub fn has_held_messages(outbox: &Outbox, topic: &Destination) -> Result<bool, StoreError> {
    if !is_held(outbox, topic)? {
        return Ok(false);
    }
    let oldest = outbox.store.page_local(ops::prefix_range(rows::messages_of(topic)), 1)?;
    Ok(oldest.iter().flat_map(rows::decode::<MessageRow>).any(|row| row.origin != outbox.origin)
        || set_aside::has_other_origin(outbox, topic)?)
}

/// Lets a topic's held messages leave.
pub fn resume<'a>(outbox: &'a Outbox, topic: &'a Destination) -> BoxFuture<'a, Result<(), ApiError>> {
    Box::pin(async move { Ok(outbox.store.write(vec![ops::put(rows::resumed(topic), "")]).await.map(drop)?) })
}
