//! Correct algorithms hold, the classic ones fail as they are known to, and each planted bug is caught by a known seed.
//!
//! If a change moves a seed, `cargo test -p sim-algorithms -- --ignored --nocapture` prints the first that catches its bug now.

use anti_entropy::Planted as EventualBug;
use atomic_commit::Planted as CommitBug;
use event_schema::Recorder;
use proof_of_work::Planted as PowBug;
use sim_algorithms::Algorithm::{
    Balancer, Eventual, Locks, ProofOfWork, Redis, Saga, Swim, ThreePhase, ThreePhaseClassic, TwoPhase,
    TwoPhaseClassic, ZooKeeper,
};
use sim_algorithms::{Algorithm, Options, Planted, Report, Statistics, run, schedule_of, shrink};
use swim::Planted as SwimBug;
use zookeeper_machine::Planted as ZnodesBug;

#[path = "seeds/archive.rs"]
mod archive;
#[path = "seeds/eventual.rs"]
mod eventual;
#[path = "seeds/pow.rs"]
mod pow;
#[path = "seeds/queue.rs"]
mod queue;
#[path = "seeds/saga_queue.rs"]
mod saga_queue;
#[path = "seeds/services.rs"]
mod services;
#[path = "seeds/tx_recovery.rs"]
mod tx_recovery;

/// Each bug with the algorithm that it is planted in, the check that catches it, and a seed with which it does.
const BUGS: &[(Planted, Algorithm, &str, u64)] = &[
    (Planted::Commit(CommitBug::CommitBeforeDurable), TwoPhase, "Atomicity", 15),
    (Planted::Commit(CommitBug::MissingVoteIsYes), TwoPhase, "Validity", 8),
    (Planted::Commit(CommitBug::PreparedAbortsAlone), TwoPhase, "Atomicity", 4),
    (Planted::Commit(CommitBug::NeverInquires), TwoPhase, "Termination", 1),
    (Planted::VoteBeforeDurable, TwoPhase, "Completion", 3),
    (Planted::SkipsRunningTransactions, TwoPhase, "Termination", 62),
    (Planted::NoFence, TwoPhase, "Atomicity", 62),
    (Planted::Commit(CommitBug::MinorityTerminates), ThreePhase, "Atomicity", 4),
    (Planted::Commit(CommitBug::IgnoresPromise), ThreePhase, "Atomicity", 107),
    (Planted::Swim(SwimBug::RefutesWithSameIncarnation), Swim, "Convergence", 1),
    (Planted::Swim(SwimBug::StaleAliveWins), Swim, "Monotonicity", 7),
    (Planted::Swim(SwimBug::SuspicionNeverExpires), Swim, "Completeness", 1),
    (Planted::Swim(SwimBug::NoIndirectProbes), Swim, "Accuracy", 0),
    (Planted::Swim(SwimBug::KeepsStaleMetadata), Swim, "Convergence", 9),
    (Planted::Swim(SwimBug::NeverReconnects), Swim, "Convergence", 325),
    (Planted::ProofOfWork(PowBug::SkipsProofCheck), ProofOfWork, "ValidChain", 0),
    (Planted::ProofOfWork(PowBug::TrustsClaimedDifficulty), ProofOfWork, "ValidChain", 0),
    (Planted::ProofOfWork(PowBug::NeverRetargets), ProofOfWork, "ValidChain", 0),
    (Planted::ProofOfWork(PowBug::SkipsSpentCheck), ProofOfWork, "ValidChain", 1),
    (Planted::ProofOfWork(PowBug::LongestChainWins), ProofOfWork, "MostWork", 1),
    (Planted::ProofOfWork(PowBug::LastSeenWinsTie), ProofOfWork, "MostWork", 1),
    (Planted::ProofOfWork(PowBug::KeepsStaleRewards), ProofOfWork, "Ledger", 1),
    (Planted::ProofOfWork(PowBug::DropsDisconnectedTransactions), ProofOfWork, "Inclusion", 1),
    (Planted::ProofOfWork(PowBug::NeverFetchesBlocks), ProofOfWork, "Convergence", 0),
    (Planted::ProofOfWork(PowBug::NeverBroadcastsBlocks), ProofOfWork, "Agreement", 15),
    (Planted::LeaseIgnoresCommitSlot, Redis, "Linearizable", 1),
    (Planted::LeaseNeverExpires, Redis, "Linearizable", 3),
    (Planted::Replica(leader_log::Planted::AnswersFollowersWithoutLease), Redis, "Linearizable", 3),
    (Planted::AppliesByLocalClock, Redis, "SameReplies", 1),
    (Planted::Znodes(ZnodesBug::EphemeralsSurviveSession), ZooKeeper, "EphemeralsFollowSession", 11),
    (Planted::Znodes(ZnodesBug::NewLeaderExpiresEarly), ZooKeeper, "NoEarlyExpiry", 11),
    (Planted::Znodes(ZnodesBug::AcceptsMovedSession), ZooKeeper, "SessionOrder", 11),
    (Planted::Znodes(ZnodesBug::ReadOvertakesWrite), ZooKeeper, "SessionOrder", 11),
    (Planted::Znodes(ZnodesBug::EventsAreLate), ZooKeeper, "WatchBeforeData", 11),
    (Planted::Znodes(ZnodesBug::ForgetsMissedEvents), ZooKeeper, "WatchBeforeData", 11),
    (Planted::Eventual(EventualBug::NoAntiEntropy), Eventual, "Convergence", 0),
    (Planted::Eventual(EventualBug::ReusesDotsAfterWipe), Eventual, "NoLostWrite", 12),
    (Planted::Eventual(EventualBug::AcksBeforeDurable), Eventual, "NoLostWrite", 9),
    (Planted::Eventual(EventualBug::VectorsWithoutDots), Eventual, "BoundedSiblings", 0),
    (Planted::Eventual(EventualBug::DropsTombstonesByAge), Eventual, "DeletesStay", 7),
    (Planted::Eventual(EventualBug::ReapsDespiteHints), Eventual, "DeletesStay", 94),
    (Planted::Eventual(EventualBug::CountsStandIns), Eventual, "QuorumReads", 14),
    (Planted::Eventual(EventualBug::ResetForgetsTotals), Eventual, "ResetsHold", 12),
    (Planted::Eventual(EventualBug::DeltaClaimsAllDots), Eventual, "NoLostWrite", 1),
    (Planted::Eventual(EventualBug::SweepsAlone), Eventual, "ExpiresOnTime", 289),
    (Planted::Eventual(EventualBug::ExpiresByOwnClock), Eventual, "ExpiresOnTime", 934),
    (Planted::Eventual(EventualBug::WritesWithUncheckedClock), Eventual, "ExpiresOnTime", 313),
    (Planted::Eventual(EventualBug::AppliesDuplicates), Eventual, "RefusalsChangeNothing", 106),
];

#[test]
#[ignore = "slow; `cargo xtask check bugbank/algorithms` runs it"]
fn every_planted_bug_is_caught_by_its_seed() {
    for &(bug, algorithm, check, seed) in BUGS {
        let correct = Options::new(algorithm);
        assert_eq!(
            failed_check(&Options { planted: Some(bug), ..correct.clone() }, seed),
            Some(check),
            "{bug:?}"
        );
        assert_eq!(failed_check(&correct, seed), None, "seed {seed} without {bug:?}");
    }
}

#[test]
#[ignore = "a search, to update the seeds above"]
fn find_the_seeds_that_catch_planted_bugs() {
    for &(bug, algorithm, check, known_seed) in BUGS {
        let options = Options { planted: Some(bug), ..Options::new(algorithm) };
        if failed_check(&options, known_seed) == Some(check) {
            continue;
        }
        let seed = (0..1_500).find(|seed| failed_check(&options, *seed) == Some(check));
        println!("{bug:?}: {seed:?}");
    }
}

#[test]
fn commit_protocols_hold_while_they_commit_abort_and_recover() {
    for algorithm in [TwoPhase, ThreePhase] {
        let statistics = run_seeds(&Options::new(algorithm), 20);
        for key in ["committed", "aborted", "recovered"] {
            assert!(figure(algorithm, &statistics, key) >= 20.0, "{algorithm}: {key}");
        }
    }
}

#[test]
fn gossip_holds_and_detects_crashes() {
    assert!(figure(Swim, &run_seeds(&Options::new(Swim), 20), "failures_detected") >= 10.0);
}

#[test]
fn redis_holds_with_lease_reads_expiry_eviction_blocking_and_transfers() {
    let statistics = run_seeds(&Options::new(Redis), 12);
    for key in ["lease_reads", "logged_reads", "waits_served", "evictions", "installs", "digests"] {
        assert!(figure(Redis, &statistics, key) >= 5.0, "{key}");
    }
    assert_eq!(figure(Redis, &statistics, "undecided"), 0.0);
}

#[test]
fn zookeeper_holds_while_sessions_move_close_and_expire() {
    let statistics = run_seeds(&Options::new(ZooKeeper), 5);
    for key in ["sessions_resumed", "sessions_expired", "sessions_closed", "watch_events", "digests"] {
        assert!(figure(ZooKeeper, &statistics, key) >= 3.0, "{key}");
    }
}

/// In these seeds a pause holds back an accusation until after the group has agreed.
#[test]
fn a_delayed_accusation_does_not_violate_accuracy() {
    for seed in [515, 1352] {
        assert_eq!(failed_check(&Options::new(Swim), seed), None, "seed {seed}");
    }
}

#[test]
fn a_large_group_detects_a_crash_and_declares_no_running_node_dead() {
    let statistics = run_seeds(&Options { nodes: Some(50), ..Options::new(Swim) }, 1);
    assert!((6.0..20.0).contains(&figure(Swim, &statistics, "detect_max_seconds")));
    assert_eq!(figure(Swim, &statistics, "false_deaths"), 0.0);
}

#[test]
fn classic_two_phase_commit_blocks_and_classic_three_phase_commit_splits() {
    for (classic, check) in [(TwoPhaseClassic, "Termination"), (ThreePhaseClassic, "Atomicity")] {
        let options = Options::new(classic);
        let seed = (0..100).find(|seed| failed_check(&options, *seed).is_some()).expect("a failing seed");
        let shrunk = shrink(&options, seed, 60, &mut |_| {}).expect("it fails");
        assert_eq!(failed_check(&shrunk.options, seed), Some(check), "{classic}");
        assert!(schedule_of(&shrunk.options, seed).faults.len() < schedule_of(&options, seed).faults.len());

        let without_faults = Options { schedule: Some("".parse().expect("an empty schedule")), ..options };
        assert_eq!(failed_check(&without_faults, seed), None, "{classic}");
    }
}

#[test]
fn a_printed_schedule_repeats_its_run() {
    for algorithm in
        [TwoPhase, ThreePhase, Swim, ProofOfWork, Redis, ZooKeeper, Eventual, Locks, Saga, Balancer]
    {
        let options = Options::new(algorithm);
        let schedule = schedule_of(&options, 3).to_string().parse().ok();
        assert_eq!(report(&Options { schedule, ..options.clone() }, 3), report(&options, 3));
    }
}

#[test]
fn the_smallest_clusters_hold() {
    for algorithm in
        [TwoPhase, ThreePhase, Swim, ProofOfWork, Redis, ZooKeeper, Eventual, Locks, Saga, Balancer]
    {
        for nodes in [1, 2] {
            assert!(run_seeds(&Options { nodes: Some(nodes), ..Options::new(algorithm) }, 3).events > 0);
        }
    }
}

fn report(options: &Options, seed: u64) -> Report {
    run(options, seed, Recorder::off())
}

fn failed_check(options: &Options, seed: u64) -> Option<&'static str> {
    report(options, seed).failure.map(|failure| failure.violation.check)
}

/// Runs the first `count` seeds, which must all hold.
fn run_seeds(options: &Options, count: u64) -> Statistics {
    let mut sum = Statistics::default();
    for report in (0..count).map(|seed| report(options, seed)) {
        assert!(report.failure.is_none(), "{report}");
        sum.add(&report.statistics);
    }
    sum
}

fn figure(algorithm: Algorithm, statistics: &Statistics, key: &str) -> f64 {
    let figure = algorithm.figures(statistics).into_iter().find(|figure| figure.key == key);
    figure.and_then(|figure| figure.value).expect("a measured figure")
}
