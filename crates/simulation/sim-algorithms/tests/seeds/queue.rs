//! The queues before a shard's log.

use sim_algorithms::Algorithm::Queue;
use sim_algorithms::{Options, Planted};
use write_queue::Planted as Bug;

use super::{failed_check, figure, report, run_seeds};

/// The seeds take turns with their crowds.
const COSTLY: u64 = 0;
const LARGE: u64 = 1;
const SCRIPTS: u64 = 2;

#[test]
fn the_queues_hold_through_pauses_and_crashes() {
    assert!(figure(Queue, &run_seeds(&Options::new(Queue), 12), "dropped") >= 100.0);
}

/// Two members restart while a dead one is first in the line after a script.
#[test]
fn restarted_members_do_not_starve_the_scripts_of_another() {
    assert_eq!(failed_check(&Options::new(Queue), 14), None);
}

#[test]
fn a_member_that_is_paused_beyond_the_faults_is_judged_after_it_wakes() {
    for others in ["", "at 10s for 5s crash n1\nat 10s for 5s crash n3\n"] {
        let schedule = Some(format!("{others}at 11s for 8s pause n2").parse().expect("a schedule"));
        assert_eq!(failed_check(&Options { schedule, ..without_faults() }, COSTLY), None, "{others}");
    }
}

/// Each member's probe waits for the others' large writes. If that counts as the base latency, all windows grow too far.
#[test]
fn five_members_with_large_writes_keep_the_log_short() {
    assert_eq!(failed_check(&Options { nodes: Some(5), ..without_faults() }, 265), None);
}

#[test]
fn at_twice_the_capacity_nearly_all_work_is_useful() {
    for seed in [COSTLY, LARGE, SCRIPTS] {
        let statistics = report(&without_faults(), seed).statistics;
        let [useful, wasted] = ["useful", "wasted"].map(|key| figure(Queue, &statistics, key));
        assert!(useful > 0.85 * (useful + wasted), "seed {seed}: {useful} useful, {wasted} wasted");
    }
}

#[test]
fn each_planted_bug_of_the_queue_is_caught() {
    let bugs = [
        (Bug::NewestAlwaysWins, COSTLY, "PatientIsServed"),
        (Bug::AbandonedIsAdmitted, COSTLY, "LeftIsNotBegun"),
        (Bug::BytesWeighNothing, LARGE, "PatientIsServed"),
        (Bug::ScriptsTakeNoTurns, SCRIPTS, "HeldUpGoesFirst"),
    ];
    for (bug, seed, check) in bugs {
        assert_eq!(failed_check(&without_faults(), seed), None, "seed {seed}");
        let planted = Options { planted: Some(Planted::Queue(bug)), ..without_faults() };
        assert_eq!(failed_check(&planted, seed), Some(check), "{bug:?}");
    }
}

fn without_faults() -> Options {
    Options { nodes: Some(3), schedule: Some("".parse().expect("an empty schedule")), ..Options::new(Queue) }
}
