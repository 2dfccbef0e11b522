//! The bug bank: searches seeds for planted bugs, to show that the checks catch them.
//!
//! If the simulator misses a planted bug, the simulator is at fault. The number of seeds that each bug needs sets the seed
//! budget of continuous integration: openraft's sub-quorum commit survived four years, and its simulator ran fewer
//! iterations than it takes to find it.

use sim_kernel::Violation;
use types::BrokenInvariant;

use crate::options::Options;
pub use crate::planted::{Bug, CoreBug, DriverBug, SimulatorBug, all};
use crate::run::run_seed;

/// How a bug was caught.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CaughtAt {
    /// How many seeds it took, the one that caught it included.
    pub seeds: u64,
    /// The seed that caught it.
    pub seed: u64,
    /// What was broken.
    pub broken: Violation,
}

/// What caught a bug: the name of the invariant if a replica noticed the fault itself, and otherwise the simulator's check.
pub fn caught_by(violation: &Violation) -> String {
    let message = violation.detail.find("invariant ").map(|at| violation.detail[at..].to_owned());
    let broken = message.and_then(|message| BrokenInvariant::from_panic(&message));
    broken.map_or_else(|| violation.check.to_owned(), |broken| broken.name)
}

/// Runs up to `seeds_max` seeds from `from` on, until one fails with the bug and passes without it.
pub fn run(bug: Bug, from: u64, seeds_max: u64) -> Option<CaughtAt> {
    search(&bug.options(), from, seeds_max)
}

fn search(options: &Options, from: u64, seeds_max: u64) -> Option<CaughtAt> {
    (0..seeds_max).find_map(|count| {
        let seed = from + count;
        let failure = run_seed(options, seed).failure?;
        // What breaks without the bug too is another bug, and no catch.
        let without = Options { planted: None, idle: None, ..options.clone() };
        run_seed(&without, seed).is_ok().then_some(())?;
        Some(CaughtAt { seeds: count + 1, seed, broken: failure.broken })
    })
}

impl Bug {
    /// A run that suffers from it.
    pub fn options(self) -> Options {
        let protocol = match self {
            Bug::Core(bug) => bug.protocol,
            _ => Options::default().protocol,
        };
        Options { protocol, planted: Some(self), narrow: self.row() == "bandwidth", ..Options::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Bugs that the first few seeds catch, but only if the simulator both injects faults and checks the outcome.
    const CANARIES: [&str; 3] = ["Replica(NeverReplays)", "Log(SyncDoesNothing)", "Log(NameIsNotSynced)"];

    fn caught(idle: Option<SimulatorBug>) -> usize {
        let bugs = CANARIES.iter().map(|name| Bug::named(name).expect("a bug of the bank"));
        bugs.filter(|bug| search(&Options { idle, ..bug.options() }, 0, 12).is_some()).count()
    }

    #[test]
    fn a_simulator_that_does_nothing_is_noticed() {
        assert_eq!(caught(None), CANARIES.len());
        assert_eq!(caught(Some(SimulatorBug::ChecksNothing)), 0);
        assert_eq!(caught(Some(SimulatorBug::InjectsNothing)), 0);
    }

    #[test]
    fn a_failed_assertion_is_reported_by_the_name_of_its_invariant() {
        let bug = Bug::named("Replica(AcksBeforeDurable)").expect("a bug of the bank");
        let broken = run(bug, 0, 12).expect("a seed that shows it").broken;
        assert_eq!(
            (broken.check, caught_by(&broken).as_str()),
            ("invariant of the core", "DurableBeforeReply")
        );
    }

    /// Skipping authentication is harmless until a node is Byzantine.
    #[test]
    fn a_bug_that_needs_a_byzantine_node_is_found() {
        let bug = Bug::named("Pbft(SkipsSignatureCheck)").expect("a bug of the bank");
        let fails = |seed: u64, text: &str, planted| {
            let schedule = Some(text.parse().expect("a schedule"));
            let options = Options { schedule, nodes: Some(4), planted, ..bug.options() };
            !run_seed(&options, seed).is_ok()
        };
        let byzantine = "liar n1 parts=200ms replayed=10% forged=20%";
        let seed = (0..20).find(|seed| fails(*seed, byzantine, Some(bug))).expect("a seed that shows it");
        assert!(!fails(seed, byzantine, None) && !fails(seed, "", Some(bug)));
    }

    #[test]
    fn serving_right_after_a_restart_is_found_under_every_protocol() {
        for &protocol in consensus_dispatch::ProtocolName::ALL {
            let options = Options { protocol, ..Bug::Driver(DriverBug::ServesAtOnce).options() };
            let caught = search(&options, 0, 12).map(|caught| caught.broken.check);
            assert_eq!(caught, Some("monotonic reads"), "{protocol}");
        }
    }

    #[test]
    fn every_bug_has_a_name_of_its_own() {
        let mut names: Vec<String> = all().into_iter().map(Bug::name).collect();
        let count = names.len();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), count);
    }
}
