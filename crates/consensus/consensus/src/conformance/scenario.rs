//! Tools for a protocol's own scripted tests: losing chosen messages, partial connectivity, and regression tests for *planted* bugs, the
//! known bugs that a test can switch on.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use super::{Cluster, Envelope};
use crate::Consensus;

impl<P: Consensus> Cluster<P> {
    /// Delivers all messages, and those that they cause, except those that match. Returns the messages that were not delivered.
    pub fn deliver_except(&mut self, matches: impl Fn(&Envelope<P>) -> bool) -> Vec<Envelope<P>> {
        let mut skipped = Vec::new();
        while let Some(next) = self.in_flight.pop_front() {
            if matches(&next) { skipped.push(next) } else { self.deliver(next) }
        }
        skipped
    }

    /// Cuts every link except `links`, which are undirected.
    pub fn keep_links(&mut self, links: &[(u64, u64)]) {
        let ids: Vec<u64> = self.nodes.keys().map(|id| id.0).collect();
        for &a in &ids {
            for &b in ids.iter().filter(|b| **b > a) {
                if !links.contains(&(a, b)) && !links.contains(&(b, a)) {
                    self.cut(a, b);
                }
            }
        }
    }
}

/// Runs a scenario in which `bug` is planted, and asserts that an invariant is broken. If `invariant` names one, it must be that one.
///
/// # Panics
/// If the bug goes unnoticed, or another invariant catches it.
#[track_caller]
pub fn assert_caught<P: Consensus>(
    bug: &str,
    invariant: Option<&str>,
    scenario: impl FnOnce() -> Cluster<P>,
) {
    let is_expected =
        |text: &String| invariant.is_some_and(|name| text.contains(&format!("invariant {name} ")));
    match catch_unwind(AssertUnwindSafe(scenario)) {
        Ok(cluster) => {
            let Some(violation) = cluster.checker.violation else { panic!("{bug} went unnoticed") };
            assert!(
                invariant.is_none() || is_expected(&violation),
                "{bug} should break {invariant:?}: {violation}"
            );
        }
        // The violation may come early, and then the scenario's next wait panics with it.
        Err(panic) if panic.downcast_ref().is_some_and(is_expected) => {}
        Err(panic) => resume_unwind(panic),
    }
}

/// Defines a test from a scenario, a function that takes a hook to adjust each replica's configuration, runs a cluster and returns it.
///
/// Correct replicas must survive the scenario. The scenario also runs once with each
/// listed bug, and must catch it. `Bug => Name` says which invariant the replica itself must report as broken.
///
/// `regression_test! { a_new_leader_fills_gaps, [Planted::LeavesGaps => NoGapsAfterPhase1], |plant| { ... } }`
#[macro_export]
macro_rules! regression_test {
    ($(#[$doc:meta])* $name:ident, [$($bug:path $(=> $invariant:ident)?),+], $scenario:expr) => {
        $(#[$doc])*
        #[test]
        fn $name() {
            let scenario: fn(&dyn Fn(&mut $crate::Config)) -> $crate::conformance::Cluster<_> = $scenario;
            scenario(&|_| {}).assert_safe();
            $(
                #[cfg(development)]
                $crate::conformance::assert_caught(stringify!($bug), [$(stringify!($invariant))?].first().copied(), || {
                    scenario(&|config| config.planted = Some($bug.id()))
                });
            )+
        }
    };
}
