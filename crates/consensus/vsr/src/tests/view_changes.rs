//! How views change (Liskov and Cowling 2012, §4.2).

use std::time::Duration;

use consensus::conformance::{Cluster, n};
use consensus::{Change, Role};

use super::stage::{deliver_but, led, primary, time_out, vsr};
use crate::{Message, Vsr};

/// All who miss the primary ask for the same view, whoever is first.
#[test]
fn views_are_led_in_turn() {
    let mut cluster = led(3, |_| {});
    for (round, next) in [2, 3, 1, 2].into_iter().enumerate() {
        let old = cluster.await_leader();
        cluster.crash(old);
        cluster.commit(&format!("{round}: without {old}"));
        assert_eq!(cluster.leader(), Some(next));
        cluster.restart(old);
        cluster.await_agreement();
        cluster.run_for(Duration::from_secs(3));
    }
    assert_eq!(vsr(&cluster, 1).epoch.number, 5, "one view for each");
}

/// The next in turn is down too: whoever notices asks for a view of its own, much sooner than for a lost primary.
#[test]
fn a_useless_primary_is_skipped_soon() {
    let mut cluster = led(5, |_| {});
    cluster.crash(1);
    cluster.crash(2);
    let timeout = vsr(&cluster, 3).config.election_timeout;
    assert!(
        cluster.until_within(timeout * 3, |cluster| cluster.leader().is_some()),
        "{}",
        cluster.describe()
    );
    assert!(vsr(&cluster, 3).epoch.number <= 4);
}

/// Nobody's view changes because somebody asks.
#[test]
fn a_view_begins_only_where_a_quorum_hears_no_primary() {
    let mut cluster = led(3, |_| {});
    cluster.isolate(3);
    cluster.run_for(Duration::from_secs(60));
    assert_eq!((cluster.role(3), vsr(&cluster, 3).epoch.number), (Role::PreCandidate, 1));
    cluster.heal();
    cluster.run_for(Duration::from_secs(5));
    assert_eq!((cluster.leader(), vsr(&cluster, 3).epoch.number), (Some(1), 1));
}

/// Its word that it takes part in a view, and in none before it, must survive a crash.
#[test]
fn do_view_change_waits_for_the_disk() {
    let mut cluster = led(3, |_| {});
    cluster.crash(1);
    cluster.node(3).auto_sync = false;
    time_out(&mut cluster, 3);
    cluster.deliver_all();
    assert_eq!((vsr(&cluster, 3).epoch.number, vsr(&cluster, 2).epoch.number), (2, 1));
    cluster.sync(3);
    cluster.deliver_all();
    assert_eq!((primary(&cluster, 2), cluster.leader()), (2, Some(2)));
}

/// What it would begin with may be another history by then.
#[test]
fn a_primary_that_restarts_does_not_lead_its_view_again() {
    let mut cluster = led(3, |_| {});
    let view = vsr(&cluster, 1).epoch;
    cluster.crash(1);
    cluster.restart(1);
    cluster.await_leader();
    assert!(vsr(&cluster, 1).epoch > view);
    cluster.commit("after");
}

/// Its view was asked for by a quorum, and it knows at once that it cannot lead it any longer.
#[test]
fn a_primary_that_hears_no_quorum_abdicates() {
    let mut cluster = led(3, |_| {});
    cluster.isolate(1);
    let timeout = vsr(&cluster, 1).config.election_timeout;
    cluster.run_for(timeout + vsr(&cluster, 1).config.heartbeat_interval * 2);
    assert_eq!(cluster.role(1), Role::PreCandidate);
}

/// R4: copies count only once they are part of the history of the view.
#[test]
fn nothing_is_committed_before_a_quorum_took_over_the_history() {
    let mut cluster = led(3, |_| {});
    cluster.crash(1);
    cluster.node(3).auto_sync = false;
    time_out(&mut cluster, 3);
    for _ in 0..3 {
        cluster.deliver_all();
        if cluster.leader().is_none() {
            cluster.sync(3);
        }
    }
    assert_eq!(cluster.leader(), Some(2));
    cluster.propose(2, "a");
    cluster.deliver_all();
    assert!(!cluster.has(2, "a") && vsr(&cluster, 3).log_view == vsr(&cluster, 2).epoch);
    cluster.node(3).auto_sync = true;
    cluster.sync(3);
    cluster.deliver_all();
    assert!(cluster.has(2, "a"));
}

/// The target needs nobody's leave, and what its predecessor was promised is void.
#[test]
fn the_primary_sends_another_into_a_view_of_its_own() {
    let mut cluster = led(3, |config| config.lease_drift_ppm = Some(1_000));
    cluster.run_for(Duration::from_secs(2));
    cluster.transfer(1, Some(3));
    let asked = deliver_but(&mut cluster, |message| matches!(message, Message::StartViewChange { .. }));
    assert!(asked.is_empty());
    assert_eq!((cluster.leader(), vsr(&cluster, 1).epoch.number), (Some(3), 2));
}

/// Seed 273 of the simulator: the only one who knows that a learner votes now needs its vote to go on.
#[test]
fn whoever_does_not_know_that_it_votes_has_a_voice_all_the_same() {
    let mut cluster = Cluster::<Vsr>::with_spares(1, 1, |_| {});
    cluster.commit("before");
    cluster.reconfigure(1, &[Change::AddVoter { node: n(2), context: Default::default() }]);
    for _ in 0..1000 {
        if vsr(&cluster, 1).membership().is_joint() {
            break;
        }
        cluster.advance();
    }
    cluster.in_flight.clear();
    cluster.crash(1);
    cluster.restart(1);
    assert!(!vsr(&cluster, 2).membership().votes(n(2)));
    cluster.commit("after");
    assert_eq!(cluster.voters(1), [1, 2]);
}
