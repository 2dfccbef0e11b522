//! The effects of faults, as seen in the report of a run.

use std::time::Duration;

use consensus_dispatch::ProtocolName;

use super::*;
use crate::options::Options;
use crate::report::Report;
use crate::run::run_seed;
use crate::setup::Setup;

/// A cluster of three nodes whose election time-outs are long enough to tell why a leader was replaced.
fn seed() -> (u64, Duration) {
    let options = Options { nodes: Some(3), ..Options::default() };
    let patient = |seed: &u64| {
        let Setup { tuning, pace, .. } = Setup::draw(*seed, &options);
        tuning.election >= tuning.heartbeat * 8 && pace.drift_ppm == 0 && tuning.lease_drift_ppm.is_none()
    };
    let seed = (0..).find(patient).unwrap();
    (seed, Setup::draw(seed, &options).tuning.heartbeat)
}

fn run(seed: u64, faults: &str) -> Report {
    let schedule = format!("net delay=0.1ms..0.2ms\n{faults}").parse().unwrap();
    let report = run_seed(&Options { nodes: Some(3), schedule: Some(schedule), ..Options::default() }, seed);
    assert!(report.is_ok(), "{report}");
    report
}

#[test]
fn a_leader_that_everybody_lost_is_replaced_sooner_if_they_are_told() {
    let (seed, heartbeat) = seed();
    let cut = format!("at 2s for {}ms cut leader\n", (heartbeat * 6).as_millis());
    assert_eq!(run(seed, &cut).counters.leaders, 1);
    assert!(run(seed, &format!("{cut}at 2.001s for 1ms reset leader\n")).counters.leaders > 1);
}

#[test]
fn starved_processors_take_longer_to_answer() {
    let (seed, _) = seed();
    let answered = |faults: &str| run(seed, faults).counters.answered;
    assert!(answered("at 1s for 2s slowcpu all extra=300ms") < answered(""));
}

#[test]
fn what_is_no_command_is_replicated_and_changes_nothing() {
    let (seed, _) = seed();
    let committed = |faults: &str| run(seed, faults).counters.committed;
    let poison: String =
        (0..50).map(|number| format!("at {}ms for 1ms poison all\n", 500 + number * 20)).collect();
    assert!(committed(&poison) > committed("") + 20);
}

/// A person may write down more Byzantine nodes than a protocol survives: the extra ones are ignored.
#[test]
fn byzantine_nodes_are_capped_at_what_the_protocol_tolerates() {
    let schedule: Schedule =
        "liar n2 parts=100ms forged=1% forgets=500ms\nliar n3 parts=100ms".parse().unwrap();
    let byzantine_nodes = |protocol, nodes| {
        let schedule = Some(schedule.clone());
        let report = run_seed(&Options { protocol, nodes: Some(nodes), schedule, ..Options::default() }, 3);
        assert!(report.is_ok(), "{report}");
        report.counters.faults.get("liar").copied().unwrap_or(0)
    };
    assert_eq!([4, 7].map(|nodes| byzantine_nodes(ProtocolName::Pbft, nodes)), [1, 2]);
    assert_eq!(byzantine_nodes(ProtocolName::Raft, 5), 0);
}

#[test]
fn every_generated_schedule_parses_back_to_itself() {
    let mut byzantine_nodes = 0;
    for (seed, protocol) in (0..400).zip([ProtocolName::default(), ProtocolName::Pbft].into_iter().cycle()) {
        let setup = Setup::draw(seed, &Options { protocol, ..Options::default() });
        let schedule = generate(seed, &setup.schedule_parameters());
        byzantine_nodes += schedule.byzantine_nodes.len();
        assert_eq!(schedule.to_string().parse(), Ok(schedule), "seed {seed}");
    }
    assert!(byzantine_nodes > 100, "{byzantine_nodes}");
}
