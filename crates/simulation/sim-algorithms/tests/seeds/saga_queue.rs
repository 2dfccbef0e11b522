//! The scheduler of the sagas' calls.

use sim_algorithms::Algorithm::SagaQueue;
use sim_algorithms::{Options, Planted};

use super::{failed_check, figure, run_seeds};

#[test]
fn under_overload_nearly_all_of_the_capacity_goes_to_sagas_that_succeed_in_time() {
    let statistics = run_seeds(&Options::new(SagaQueue), 60);
    for key in ["refused", "stopped", "skipped", "withdrawn"] {
        assert!(figure(SagaQueue, &statistics, key) >= 10.0, "{key}");
    }
    let share = figure(SagaQueue, &statistics, "useful_share");
    assert!(share >= 0.9, "{share}");
}

#[test]
fn each_planted_bug_of_the_scheduler_is_caught() {
    for (bug, check) in [
        (Planted::TurnTrustsItsPlan, "NoStaleCall"),
        (Planted::EverySagaIsAdmitted, "NoCollapse"),
        (Planted::BegunSagasWaitInLine, "BegunGoFirst"),
    ] {
        let planted = Options { planted: Some(bug), ..Options::new(SagaQueue) };
        assert_eq!((0..12).find_map(|seed| failed_check(&planted, seed)), Some(check), "{bug:?}");
    }
}
