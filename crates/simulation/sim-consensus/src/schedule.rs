//! Chooses the fault schedule of a run.

#[cfg(test)]
mod tests;

use sim_kernel::schedule::{Schedule, generate};

use crate::options::Options;
use crate::setup::Setup;

/// The fault schedule that `seed` generates, to be printed, edited and replayed.
pub fn schedule_of(options: &Options, seed: u64) -> Schedule {
    generate(seed, &Setup::draw(seed, options).schedule_parameters())
}

/// The schedule in `options`, or else the one that `seed` generates.
pub(crate) fn for_run(options: &Options, seed: u64, setup: &Setup) -> Schedule {
    options.schedule.clone().unwrap_or_else(|| generate(seed, &setup.schedule_parameters()))
}
