//! Phase 1: an epoch has one leader, and that one lacks nothing.

use std::time::Duration;

use bytes::Bytes;
use consensus::conformance::{Envelope, n};
use consensus::{Change, Config, Role};

use super::connectivity;
use super::stage::{Cluster, go_on, lose, take, tell_to_lead};
use crate::{Message, Zab};

/// Two candidates want the same epoch, because the leader before them told one after the other. Node 2 has accepted it
/// from node 1 when `meanwhile` happens, and is then asked by node 3.
fn two_candidates(plant: &dyn Fn(&mut Config), auto_sync: bool, meanwhile: fn(&mut Cluster)) -> Cluster {
    let mut cluster = Cluster::with(3, plant);
    cluster.node(2).auto_sync = auto_sync;
    cluster.in_flight.clear();
    cluster.cut(1, 3);
    tell_to_lead(&mut cluster, 2, 1);
    tell_to_lead(&mut cluster, 2, 3);
    let is_proposal = |it: &Envelope<Zab>| matches!(it.message, Message::NewEpoch { .. });
    let from_first = take(&mut cluster, |it| it.from == n(1) && is_proposal(it));
    let from_third = take(&mut cluster, |it| it.from == n(3) && is_proposal(it));
    from_first.into_iter().for_each(|it| cluster.deliver(it));
    let answers = take(&mut cluster, |it| matches!(it.message, Message::AckEpoch { .. }));
    meanwhile(&mut cluster);
    from_third.into_iter().for_each(|it| cluster.deliver(it));
    answers.into_iter().for_each(|it| cluster.deliver(it));
    cluster.deliver_all();
    cluster
}

fn restart_voter(cluster: &mut Cluster) {
    cluster.crash(2);
    cluster.restart(2);
    cluster.node(2).auto_sync = true;
    cluster.in_flight.clear();
}

story! {
    /// A follower accepts only an epoch that is later than the one it has accepted.
    an_epoch_is_accepted_from_one_candidate_only, crate::Planted::AcceptsTwice, |plant| two_candidates(plant, true, |_| {})
}

story! {
    /// That it has accepted the epoch survives a crash, although it forgets from whom.
    an_accepted_epoch_survives_a_crash, crate::Planted::ForgetsAccepted, |plant| two_candidates(plant, true, restart_voter)
}

story! {
    /// It crashes before the epoch is on its disk: then nobody may have heard that it accepted it.
    an_acceptance_waits_for_the_disk, crate::Planted::AcceptsEarly, |plant| two_candidates(plant, false, restart_voter)
}

story! {
    /// DSN'11, Phase 1: the leader begins with the most recent history of its quorum. Only node 1 hears a quorum, and
    /// it has missed what the others committed: one of them leads until node 1 has it too.
    whoever_has_the_most_recent_history_leads, crate::Planted::LeadsWithLess, |plant| {
        let mut cluster = Cluster::with(5, plant);
        assert_eq!(cluster.await_leader(), 5);
        cluster.isolate(1);
        cluster.commit("a");
        lose(&mut cluster, &[5]);
        cluster.heal();
        connectivity::connect(&mut cluster, &[(1, 2), (1, 3), (1, 4)]);
        go_on(cluster)
    }
}

/// Found by the simulator (seed 5037): two members are a quorum of the configuration that one of them remembers, but
/// not of the one that the other remembers, whose history is the more recent.
#[test]
fn a_quorum_of_an_old_configuration_makes_no_leader() {
    let mut cluster = Cluster::with_spares(3, 2, |_| {});
    assert_eq!(cluster.await_leader(), 3);
    cluster.commit("a");
    cluster.isolate(1);
    for node in [4, 5] {
        cluster.reconfigure(3, &[Change::AddVoter { node: n(node), context: Bytes::new() }]);
        cluster.until("it votes", |cluster| {
            cluster.voters(3).contains(&node) && cluster.voters(2).contains(&node)
        });
    }
    cluster.heal();
    (1..=2).for_each(|old| (3..=5).for_each(|new| cluster.cut(old, new)));
    cluster.commit("b");
    let has_led = cluster.until_within(Duration::from_secs(30), |cluster| cluster.role(2) == Role::Leader);
    assert!(!has_led && cluster.role(1) != Role::Leader, "{}", cluster.describe());
    cluster.assert_safe();
}
