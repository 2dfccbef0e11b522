//! The side that the simulator controls. Until it does, the hooks behave as in a release.

mod bugs;
mod faults;
mod knobs;
mod marks;
mod statics;

use std::cell::Cell;

pub use bugs::{Bug, bugs, plant};
pub use faults::{buggify, enable_buggify, fail_requests, is_failing, rest_buggify};
#[doc(hidden)]
pub use inventory::submit;
pub use knobs::{Knob, KnobEntry, KnobValue, knobs, turn_knobs};
pub use marks::{Mark, marks};
pub use statics::ProcessLocal;

thread_local! {
    static PROCESS: Cell<usize> = const { Cell::new(0) };
}

/// Makes the calling thread part of a simulated process.
pub fn enter_process(process: usize) {
    PROCESS.set(process);
}

/// Whether the calling thread belongs to a simulated process, where rare but legal behaviour may be made common.
pub fn is_simulated() -> bool {
    PROCESS.get() != 0
}

/// The crate of a `module_path!()`, as Cargo spells it.
fn crate_of(module: &str) -> String {
    module.split("::").next().unwrap_or(module).replace('_', "-")
}
