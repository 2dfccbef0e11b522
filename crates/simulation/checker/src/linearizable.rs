//! C2, linearizability: searches for one order of all operations, each between its invocation and its return, in which a
//! [`Model`] gives the recorded answers. It needs no revisions.
//!
//! ```text
//!   model ──▶ partitions of keys that no operation ties together ──search each──▶ verdict
//! ```
//!
//! The search is that of Wing and Gong with Lowe's memory of configurations, as in porcupine: extend an order by
//! any operation that no other operation must precede, step back when nothing fits, and never visit the same
//! (set of operations, state) twice. Some things keep it near-linear on histories of real stores; L2 and L5
//! belong to the key-value model:
//!
//! - L1  a read that fits is taken at once: it changes nothing, so taking it later gains nothing;
//! - L2  a value may not be overwritten before everyone who saw it has been placed, as it never comes back
//!   (values are unique; one that is written twice is exempt);
//! - L3  orders in which known revisions ascend are tried before all others; revisions decide nothing;
//! - L4  unanswered writes are tried only when the likeliest does not fit, and those that differ in nothing visible
//!   only in order of invocation;
//! - L5  a value is written with the version and revisions that those saw who saw it;
//! - L6  two operations without a common key are tried in one order only;
//! - L7  after a dead end, choices that touch none of its keys are passed over.
//!
//! # Source
//! Wing and Gong, "Testing and Verifying Concurrent Objects" (1993); Lowe, "Testing for Linearizability" (2017);
//! Horn and Kroening, "Faster Linearizability Checking via P-compositionality" (2015).

use crate::history::History;
use crate::lower::Lowered;
use crate::model::Model;
use crate::verdict::Verdict;

mod kv_model;
mod list;
mod partition;
mod search;

use kv_model::KvModel;
use search::{Found, Search};

/// Enough steps for any history that is not built to be hard: some seconds.
pub const STEPS_DEFAULT: u64 = 20_000_000;

/// Judges whether `history` is linearizable, looking at most `steps_max` operations into their place.
///
/// Serializable reads promise less and are left out; see [`check_revisions`](crate::check_revisions).
pub fn check_linearizable(history: &History, steps_max: u64) -> Verdict {
    match Lowered::new(history) {
        Ok(lowered) => check_model(KvModel::new(lowered), steps_max),
        Err(violation) => Verdict::Violated(violation),
    }
}

/// Checks whether the history in `model` is linearizable, trying at most `steps_max` operations.
pub fn check_model(model: impl Model, steps_max: u64) -> Verdict {
    let ops = model.operations();
    let partitions = partition::partitions(&model, ops.len());
    let mut search = Search::new(model, &ops, steps_max);
    for partition in partitions {
        match search.judge(&partition) {
            Found::Order => {}
            Found::NoOrder(violation) => return Verdict::Violated(violation),
            Found::OutOfSteps => {
                let (count, keys) = (partition.len(), partition::keys_text(&search.model, &partition));
                return Verdict::Undecided {
                    reason: format!("no order of {count} operations on {keys} within {steps_max} steps"),
                };
            }
        }
    }
    Verdict::Holds
}

#[cfg(test)]
mod tests;
