//! The comparison's figures for Raft match what is known about Raft.

use super::*;

fn figures(names: &[&str]) -> Figures {
    let runs = names.iter().map(|name| {
        let scenario: Scenario = name.parse().unwrap();
        let (report, measured) = measure(ProtocolName::Raft, &scenario, 1);
        assert!(report.is_ok(), "{scenario}: {report}");
        (scenario, measured.unwrap())
    });
    Figures::of(&runs.collect::<Vec<_>>())
}

/// Raft §5.3: an entry is committed after one round trip, and the others hear of it by the next message.
#[test]
fn a_write_waits_for_one_round_trip_at_the_leader() {
    let Figures { ways_at_leader, ways_elsewhere, .. } = figures(&["far"]);
    assert_eq!(ways_at_leader, Some(2.0));
    assert!(ways_elsewhere.is_some_and(|ways| (3.0..4.0).contains(&ways)), "{ways_elsewhere:?}");
}

#[test]
fn writes_are_answered_again_once_there_is_another_leader() {
    let election = consensus::Config::new(types::NodeId(1), []).election_timeout.as_millis() as u64;
    let Figures { recovery, .. } = figures(&["leader-crash", "leader-cut", "disk-lost"]);
    let after = |name| recovery[name].median_ms.unwrap();
    assert!((election / 2..election * 4).contains(&after("leader-crash")), "{recovery:?}");
    assert!((election / 2..election * 4).contains(&after("leader-cut")), "{recovery:?}");
    assert!(after("disk-lost") < election, "{recovery:?}");
}

#[test]
fn a_scenario_is_a_schedule_that_anybody_can_replay() {
    for scenario in Scenario::ALL {
        let options = scenario.options(ProtocolName::Raft);
        let schedule = options.schedule.clone().unwrap();
        assert_eq!(schedule.to_string().parse(), Ok(schedule), "{scenario}");
        let line = options.replay_line(7);
        assert!(line.ends_with(&format!("--schedule {scenario} --baseline")), "{line}");
        assert_eq!(scenario.name.parse(), Ok(scenario));
    }
}
