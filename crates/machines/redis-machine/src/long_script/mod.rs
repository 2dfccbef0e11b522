//! Scripts that need more than the small budget that they have in the log.
//!
//! ```text
//!   in the log ──over budget──▶ undone; the shard is held ──▶ one replica runs it on a copy ──▶ its writes are logged; the hold ends
//!                                      └── SCRIPT KILL, or that replica falls silent ──▶ the hold ends; nothing was written
//! ```
//!
//! The unit is a step of a batch: one command, or a whole transaction.
//!
//! **Invariant:** while a shard is held, its keys and its time do not change. So the logged writes meet the state that the script saw.

mod cost;
mod detached;
mod hold;
mod journal;
mod overlay;
mod tracker;

pub(crate) use cost::{
    COMPARISON_FUEL, ELEMENT_FUEL, FUEL_MAX, LOOKUP_FUEL, command_fuel, fuel_after, scan_count,
};
pub use detached::{LongScript, ScriptRun};
pub(crate) use hold::{Hold, IDLE_GRACE_MS, answer_while_held, apply_step, begin_hold, end_if_abandoned};
pub use hold::{HoldStatus, SCRIPT_LEASE_MS, ScriptStep};
pub(crate) use overlay::run_on_overlay;
pub(crate) use tracker::{Tracker, is_script_call, run_or_undo};
