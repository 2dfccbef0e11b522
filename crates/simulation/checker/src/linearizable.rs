//! The linearizability checker: searches for one order of all operations, each between its invocation and its return, in which a
//! [`Model`] gives the recorded answers. It needs no revisions.
//!
//! ```text
//!   model ──▶ partitions of keys that no operation ties together ──search each──▶ verdict
//! ```
//!
//! The search is that of Wing and Gong with Lowe's memory of configurations, as in porcupine: extend an order by
//! any operation that no other operation must precede, step back when nothing fits, and never visit the same
//! (set of operations, state) twice. These heuristics keep it near-linear on histories of real stores:
//!
//! - A read that fits is taken at once: it changes nothing, so taking it later gains nothing.
//! - Orders in which known revisions ascend are tried before all others. Revisions never decide the verdict.
//! - Unanswered writes are tried only when the likeliest write does not fit. Those that differ in nothing visible are tried only in
//!   order of invocation.
//! - Two operations without a common key are tried in one order only.
//! - After a dead end, choices that touch none of its keys are skipped.
//!
//! The key-value model adds two, for values that are written only once:
//!
//! - A value may not be overwritten before every operation that saw it has been placed, as it never comes back.
//! - A value must be written with the version and revisions that its readers saw.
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
