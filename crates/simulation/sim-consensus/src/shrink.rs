//! Minimises the fault schedule and the cluster size of a failing seed.

use sim_kernel::shrink::{Case, Tried};

use crate::options::Options;
use crate::report::Failure;
use crate::run::run_seed;
use crate::schedule;
use crate::setup::Setup;

/// A failing run with a minimal fault schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shrunk {
    /// The run's options, with its schedule and perhaps fewer nodes.
    pub options: Options,
    /// How it fails.
    pub failure: Failure,
    /// Runs that it took.
    pub runs: u64,
}

/// Why there is nothing to shrink.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("seed {seed} breaks no promise")]
pub struct NothingFails {
    /// The seed.
    pub seed: u64,
}

/// Shrinks the fault schedule of `seed`, in at most `runs_max` runs. The same options, seed and build give the same result.
///
/// # Errors
/// [`NothingFails`] if the run keeps every promise as it is.
pub fn shrink(
    options: &Options,
    seed: u64,
    runs_max: u64,
    watch: &mut dyn FnMut(&Tried),
) -> Result<Shrunk, NothingFails> {
    let setup = Setup::draw(seed, options);
    let start = Case { nodes: setup.nodes, schedule: schedule::for_run(options, seed, &setup) };
    let options_of = |case: &Case| Options {
        nodes: if case.nodes == setup.nodes { options.nodes } else { Some(case.nodes) },
        schedule: Some(case.schedule.clone()),
        ..options.clone()
    };
    let mut run = |case: &Case| run_seed(&options_of(case), seed).failure;
    let minimal =
        sim_kernel::shrink::shrink(start, runs_max, &mut run, watch).ok_or(NothingFails { seed })?;
    Ok(Shrunk { options: options_of(&minimal.case), failure: minimal.failure, runs: minimal.runs })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::schedule_of;

    #[test]
    fn a_run_that_keeps_its_promises_is_not_shrunk() {
        let options = Options { nodes: Some(1), ..Options::default() };
        assert_eq!(shrink(&options, 3, 10, &mut |_| {}), Err(NothingFails { seed: 3 }));
    }

    /// The bug needs a failed sync at the right moment and little else: of dozens of faults less than a tenth is left, and
    /// what is left fails again when it is read back from its text.
    #[cfg(development)]
    #[test]
    #[ignore = "slow; `cargo xtask check simulator` runs it"]
    fn only_the_faults_that_the_bug_needs_are_left() {
        use crate::bugbank::Bug;
        let bug = Bug::Log(storage::Planted::FailedSyncIsRetried);
        let options = Options { planted: Some(bug), ..Options::default() };
        let caught = crate::bugbank::run(bug, 0, 200).expect("the bank catches it");
        let mut tried = Vec::new();
        let shrunk = shrink(&options, caught.seed, 80, &mut |it| tried.push(*it)).unwrap();
        let schedule = shrunk.options.schedule.clone().unwrap();
        let before = schedule_of(&options, caught.seed).faults.len();
        assert!(before > 20 && schedule.faults.len() * 10 <= before, "{before} faults became {schedule}");
        assert_eq!(shrunk.failure.broken.check, caught.broken.check);
        assert_eq!(schedule.to_string().parse().as_ref(), Ok(&schedule));
        assert_eq!(run_seed(&shrunk.options, caught.seed).failure.as_ref(), Some(&shrunk.failure));
        assert_eq!(tried.len() as u64 + 1, shrunk.runs);
        assert_eq!(shrink(&options, caught.seed, 80, &mut |_| {}), Ok(shrunk), "the same again");
    }
}
