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
fn every_demo_plays_with_another_seed() {
    for topic in Topic::all() {
        let Demo { text, is_as_expected } = topic.play(Some(u64::MAX)).unwrap();
        assert!(is_as_expected && text.contains(&u64::MAX.to_string()), "{text}");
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
