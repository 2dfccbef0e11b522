//! The revision checker: the store's own order of revisions must explain every reply, and respect real time.
//!
//! ```text
//!   revision   2        3        4        5
//!   writes     put a    (gap)    put b    txn        each write at the revision that its answer names
//!   reads          get a             range           each read in the state at the revision it names
//!                       ▲ an unanswered write that somebody saw, or that a search finds to fit
//! ```
//!
//! Rules:
//! - Every revision is made by exactly one write, and no write makes two.
//! - Replaying the operations in revision order gives the recorded replies.
//! - An operation that returned before another was invoked is not later in that order.
//! - What a watcher saw at a revision is what changed there.
//! - A serializable read shows the exact state at its revision, and no write that was not yet invoked.
//!
//! The first three are strict serializability, with the store's revisions as the witness. One sort, one replay
//! and one sweep: O(n log n), where [`check_linearizable`](crate::check_linearizable) must search. Only gaps that
//! nobody saw into are searched for; a watcher's [`changes`](History::changes) leave little to search.

use crate::lower::Lowered;
use crate::{History, Verdict};

mod gaps;
mod order;
mod plan;
mod replay;

/// Writes looked into their place before giving up: a history of 10 million revisions replayed once, or fewer
/// replayed again and again because of gaps. Some seconds.
const WORK_MAX: u64 = 20_000_000;

/// Judges whether revisions explain `history`: see the rules of this module.
///
/// Every answer must name its revision; without, the verdict is undecided.
pub fn check_revisions(history: &History) -> Verdict {
    let judged = Lowered::new(history).map_err(Verdict::Violated).and_then(|lowered| {
        let plan = plan::Plan::new(&lowered, history.start_revision)?;
        let returns = order::check_real_time(&plan).map_err(Verdict::Violated)?;
        replay::Replay::new(&plan, &returns).run()
    });
    match judged {
        Ok(()) => Verdict::Holds,
        Err(verdict) => verdict,
    }
}

#[cfg(test)]
mod tests;
