//! The catalog and the reconciler hold their invariants, and the checks catch each planted bug.

use std::ops::Range;

use sim_keyspaces::{Bug, Counts, run, schedule};

#[test]
fn the_groups_follow_the_cluster_under_faults() {
    let runs = sweep(0..12);
    let total = |count: fn(&Counts) -> u64| runs.iter().map(count).sum::<u64>();
    let totals = [
        total(|it| it.created),
        total(|it| it.deleted),
        total(|it| it.promoted),
        total(|it| it.removed),
        total(|it| it.writes),
        total(|it| it.moved),
        total(|it| it.returned),
        total(|it| it.cancelled),
        total(|it| it.swapped),
        total(|it| it.transferred),
        total(|it| it.rebuilt),
    ];
    assert!(totals.iter().all(|total| *total > 0), "the runs do too little: {totals:?}");
}

#[test]
#[ignore = "takes a minute or two; `cargo xtask check keyspaces` runs it"]
fn the_groups_follow_the_cluster_for_many_seeds() {
    sweep(12..500);
}

#[test]
fn a_seed_repeats_its_run() {
    let first = sweep(3..4);
    assert_eq!(first, sweep(3..4));
    assert_ne!(first, sweep(4..5));
}

/// The sweeps above run the same seeds without the bug.
#[test]
fn each_planted_bug_is_caught() {
    for (bug, seed, check) in [
        (Bug::TrustsLocalCatalog, 35, "KeepsHosts"),
        (Bug::OverwritesCatalog, 10, "KeepsHosts"),
        (Bug::RemovesFromGroup0First, 5, "RemovedLast"),
        (Bug::ServesBeforeReady, 5, "KeepsData"),
        (Bug::RemovesUnlistedGroups, 1, "VotersKeepFiles"),
        (Bug::LeavesAtOnce, 33, "Converges"),
        (Bug::RemovesUnlistedReplicas, 7, "VotersKeepFiles"),
        (Bug::RemovesSourceAtOnce, 1, "VotersKeepFiles"),
        (Bug::ReusesOldFiles, 1, "Converges"),
        (Bug::ReplacesInTwoSteps, 1, "KeepsVoters"),
        (Bug::CancelsUnconditionally, 146, "KeepsVoters"),
        (Bug::IgnoresZones, 6, "KeepsSpread"),
        (Bug::HandsOverToAnyVoter, 0, "Converges"),
    ] {
        let found = run(seed, schedule(seed), Some(bug)).err().map(|violation| violation.check);
        assert_eq!(found, Some(check), "{bug:?}");
    }
}

#[test]
fn a_planner_that_ignores_memory_is_caught() {
    let mut found =
        (0..80).step_by(4).filter_map(|seed| run(seed, schedule(seed), Some(Bug::IgnoresMemory)).err());
    assert_eq!(found.next().map(|violation| violation.check), Some("MovesFit"));
}

fn sweep(seeds: Range<u64>) -> Vec<Counts> {
    let one = |seed| run(seed, schedule(seed), None).unwrap_or_else(|found| panic!("seed {seed}: {found}"));
    seeds.map(one).collect()
}
