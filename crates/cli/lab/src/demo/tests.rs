use sim_consensus::bugbank::Bug;

use super::*;

/// A tall terminal.
const LINES_MAX: usize = 45;

/// When a snapshot changes, check that the guide's text still describes the lines below it.
#[test]
fn every_demo_ends_as_its_guide_expects_and_fits_a_screen() {
    for topic in Topic::all() {
        let name = topic.names()[0].to_owned();
        let Demo { text, is_as_expected } = topic.play(None).unwrap();
        assert!(is_as_expected, "{text}");
        assert!(text.lines().count() <= LINES_MAX, "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH), "{text}");
        insta::assert_snapshot!(name, text);
    }
}

#[test]
fn only_a_demo_whose_text_holds_for_any_run_takes_a_seed() {
    for topic in Topic::all() {
        let is_guide = matches!(topic.0, Source::Guide(_));
        match topic.play(Some(u64::MAX)) {
            Ok(Demo { text, is_as_expected }) => {
                assert!(!is_guide && is_as_expected && text.contains(&u64::MAX.to_string()), "{text}");
            }
            Err(failure) => assert!(is_guide && failure.what().contains("takes no --seed")),
        }
    }
}

#[test]
fn the_steps_of_one_run_never_go_back_in_time() {
    for guide in Guide::all() {
        let run = Run::simulate(&guide, &guide.flags["protocol"], &guide.faults, &|_| {}).unwrap();
        let steps = guide.steps.iter().filter(|step| step.faults.is_none());
        let excerpts = steps.filter_map(|step| Some(events::select(&run, step.print.as_ref()?, step.at)));
        let times: Vec<f64> = excerpts
            .flat_map(line::merge)
            .map(|line| line.cells("")[1].trim_end_matches('s').parse().unwrap())
            .collect();
        assert!(times.is_sorted(), "{}: {times:?}", guide.topic);
    }
}

#[test]
fn no_two_topics_share_a_name() {
    let topics = Topic::all();
    for name in topics.iter().flat_map(Topic::names) {
        assert_eq!(topics.iter().filter(|topic| topic.names().contains(&name)).count(), 1, "{name}");
    }
}

#[test]
fn a_proposer_that_ignores_accepted_values_changes_the_verdict() {
    assert_violation("paxos", &|subject| {
        let Subject::Consensus(options) = subject else { unreachable!() };
        options.planted = Bug::named("MultiPaxos(IgnoresAccepted)");
    });
}

#[test]
fn a_coordinator_that_takes_silence_for_yes_changes_the_verdict() {
    assert_violation("2pc", &|subject| {
        let Subject::Algorithm(options) = subject else { unreachable!() };
        options.planted = Some(sim_algorithms::Planted::Commit(atomic_commit::Planted::MissingVoteIsYes));
    });
}

#[test]
fn a_guide_cannot_tell_of_an_event_that_did_not_happen() {
    let mut guide = guide("sagas");
    guide.faults.retain(|fault| !fault.contains("refuse"));
    assert!(play(&guide, &|_| {}).is_err_and(|failure| failure.what().contains("no such event")));
}

fn assert_violation(topic: &str, plant: &dyn Fn(&mut Subject)) {
    let Demo { text, is_as_expected } = play(&guide(topic), plant).unwrap();
    assert!(!is_as_expected, "{text}");
    insta::assert_snapshot!(format!("{topic}-with-a-bug"), text);
}

fn guide(topic: &str) -> Guide {
    Guide::all().into_iter().find(|guide| guide.topic == topic).unwrap()
}
