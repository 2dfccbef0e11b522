//! Locks, sagas and load balancing, and the requests that a schedule can make.

use std::collections::BTreeSet;

use sim_algorithms::Algorithm::{
    Balancer, Eventual, Locks, LocksUnfenced, Saga, ThreePhase, TwoPhase, TwoPhaseClassic,
};
use sim_algorithms::{Algorithm, Options, Planted};
use sim_kernel::schedule::REQUEST_KEYS;

use super::{failed_check, figure, run_seeds};

const PAUSED_HOLDER: &str = "at 2s for 9s lock n2\nat 2500ms for 9s lock n3\nat 3s for 2s pause n2";
const JOINING_BACKEND: &str = "at 2500ms for 0s member n4 do=add";

#[test]
fn locks_hold_while_leases_expire_and_tokens_are_refused() {
    let statistics = run_seeds(&Options::new(Locks), 8);
    for key in ["granted", "refused", "expired", "written"] {
        assert!(figure(Locks, &statistics, key) >= 3.0, "{key}");
    }
}

#[test]
fn the_fence_refuses_a_paused_holder() {
    assert_eq!(figure(Locks, &run_seeds(&scripted(Locks, PAUSED_HOLDER), 1), "fenced"), 1.0);
}

#[test]
fn without_fences_a_paused_holder_overwrites_its_successor() {
    assert_eq!(failed_check(&scripted(LocksUnfenced, PAUSED_HOLDER), 0), Some("FencesRise"));
    let takes_turns = "at 2s for 1s lock n2\nat 2500ms for 1s lock n3";
    assert_eq!(failed_check(&scripted(LocksUnfenced, takes_turns), 0), None);
}

#[test]
fn sagas_hold_while_calls_time_out_and_repeat() {
    let statistics = run_seeds(&Options::new(Saga), 40);
    for key in ["succeed", "failed", "timeouts", "repeated"] {
        assert!(figure(Saga, &statistics, key) >= 10.0, "{key}");
    }
}

#[test]
fn balancing_holds_while_backends_come_and_go() {
    assert!(figure(Balancer, &run_seeds(&Options::new(Balancer), 3), "moved") >= 10.0);
}

#[test]
fn a_change_of_weight_moves_only_the_users_of_that_backend() {
    let faults = "at 2500ms for 0s operator n2 do=weight-3\nat 5500ms for 0s operator n2 do=weight-1";
    assert!(figure(Balancer, &run_seeds(&scripted(Balancer, faults), 1), "moved") >= 10.0);
}

#[test]
fn the_checks_catch_their_planted_bugs() {
    // The actions stay in the network until the saga has timed out and is compensated.
    let late_action =
        "at 900ms for 200ms storm n1>n2 delay=8s\nat 1s for 0s saga n1\nat 1100ms for 3800ms cut n2>n1";
    for (bug, algorithm, faults, check) in [
        (Planted::FirstWaiterHolds, Locks, PAUSED_HOLDER, "QueueOrder"),
        (Planted::NoBarrier, Saga, late_action, "AllOrNothing"),
        (Planted::ForkIgnored, Saga, "at 1s for 0s saga n1", "AllOrNothing"),
        (Planted::SilenceIsSuccess, Saga, "at 1s for 0s saga n1\nat 1s for 100ms drop n1>n3", "AllOrNothing"),
        (Planted::HashDependsOnPoolSize, Balancer, JOINING_BACKEND, "MinimalMovement"),
        (Planted::IgnoresHealthChecks, Balancer, "at 1500ms for 2s crash n2", "UnhealthyGetsNothing"),
    ] {
        let correct = scripted(algorithm, faults);
        assert_eq!(
            failed_check(&Options { planted: Some(bug), ..correct.clone() }, 0),
            Some(check),
            "{bug:?}"
        );
        assert_eq!(failed_check(&correct, 0), None, "without {bug:?}");
    }
}

#[test]
fn scheduled_requests_run_alone_or_between_random_ones() {
    let faults = "at 1s for 0s write n1\nat 1s for 0s write n2\nat 1s for 0s write n3\nat 1s for 0s read n3";
    let alone = scripted(Eventual, faults);
    assert_eq!(run_seeds(&alone, 4).answered, 16);
    assert!(run_seeds(&Options { scripted: false, ..alone }, 4).answered > 100);
}

#[test]
fn a_scheduled_write_is_a_transaction_if_its_node_coordinates() {
    let faults = "at 1s for 0s write n1\nat 2s for 0s write n2\nat 3s for 0s write leader";
    for algorithm in [TwoPhase, TwoPhaseClassic, ThreePhase] {
        let statistics = run_seeds(&scripted(algorithm, faults), 1);
        assert_eq!(figure(algorithm, &statistics, "committed"), 2.0, "{algorithm}");
        assert_eq!(figure(algorithm, &statistics, "aborted"), 0.0, "{algorithm}");
    }
}

/// The lab draws each of them below a partition of its own in the Merkle tree.
#[test]
fn the_keys_of_scheduled_requests_are_in_different_partitions() {
    let partitions = REQUEST_KEYS.map(|key| anti_entropy::position_of(key.as_bytes()).to_be_bytes()[0]);
    assert_eq!(BTreeSet::from(partitions).len(), REQUEST_KEYS.len());
}

fn scripted(algorithm: Algorithm, faults: &str) -> Options {
    let schedule = Some(faults.parse().expect("a schedule"));
    Options { nodes: Some(4), schedule, scripted: true, ..Options::new(algorithm) }
}
