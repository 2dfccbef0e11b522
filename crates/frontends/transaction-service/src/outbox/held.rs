//! The messages that a fork holds back. `in_doubt` lists and resumes them.

use std::sync::atomic::Ordering;

use service_kit::ApiError;
use service_kit::outbox::{Destination, Queued};

use super::entry::{self, Entry};
use crate::in_doubt;
use crate::participant::BranchError;
use crate::term::Term;

/// Refuses to call a subscriber with a message that is in doubt. A fork ends the epoch only a moment later.
pub fn check(term: &Term, queued: &Queued) -> Result<(), BranchError> {
    let last_fork = term.store.fork_revision().map_err(BranchError::unavailable)?;
    if last_fork != term.outbox.fork_revision.load(Ordering::Relaxed) {
        return Err(BranchError::unavailable("the cluster has just forked; see `althing fork list`"));
    }
    in_doubt::check_message(term, queued)
}

/// Whether a destination waits for an operator: its messages are in doubt, or the transaction of its oldest one is.
pub fn waits_for_operator(term: &Term, destination: &Destination) -> Result<bool, ApiError> {
    if in_doubt::has_held_messages(term, destination)? {
        return Ok(true);
    }
    let waiting = term.outbox.logs().get(destination).and_then(|it| it.log.readable(it.log.retained().0));
    let Some(oldest) = waiting.and_then(|mut indexes| indexes.next()) else { return Ok(false) };
    let is_held = |Entry { published, .. }: &Entry| {
        term.find_open(&published.transaction, published.sequence).is_some_and(|live| live.record().is_held)
    };
    Ok(entry::read(&term.store, destination, oldest..oldest + 1, 0)?.iter().any(is_held))
}
