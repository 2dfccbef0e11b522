//! Phase 0: an election ends soon, with the best that can be had, and disturbs nobody who has a leader.

use std::time::Duration;

use bytes::Bytes;
use consensus::conformance::n;
use consensus::{Change, Input, Role};
use types::Rng;

use super::stage::{Cluster, Given, await_message, deliver_until, histories, lose, start, take};
use crate::Message;

/// (epoch, zxid, sid), in this order.
#[test]
fn the_most_recent_history_wins() {
    let cases: [(&[Given], u64); 4] = [
        (&[(1, 1, &[1]), (1, 1, &[1]), (1, 1, &[1])], 3),
        (&[(1, 1, &[1]), (1, 1, &[1, 1]), (1, 1, &[1])], 2),
        (&[(2, 2, &[1, 2]), (2, 1, &[1, 1, 1]), (2, 1, &[1])], 1),
        (&[(3, 3, &[1]), (3, 2, &[1, 2, 2]), (3, 3, &[1])], 3),
    ];
    for (given, best) in cases {
        let mut cluster = histories(given, &|_| {});
        start(&mut cluster, &[1, 2, 3]);
        assert_eq!(cluster.await_leader(), best, "{given:?}");
        cluster.commit("after");
        cluster.await_agreement();
    }
}

/// If everybody has voted, nobody better can turn up.
#[test]
fn an_election_takes_no_time_if_nobody_is_missing() {
    for nodes in 1..=5 {
        let mut cluster = Cluster::new(nodes);
        let before = cluster.now;
        cluster.deliver_all();
        assert_eq!((cluster.leader(), cluster.now), (Some(nodes), before));
    }
}

/// The finalize wait: a better one may be late, but nobody waits for long.
#[test]
fn an_election_waits_a_moment_for_whoever_is_missing() {
    let mut cluster = Cluster::new(3);
    cluster.crash(3);
    let moment = cluster.node(1).config.heartbeat_interval;
    cluster.run_for(moment / 2);
    assert_eq!(cluster.leader(), None);
    cluster.run_for(moment);
    assert_eq!(cluster.leader(), Some(2));
    cluster.restart(3);
    cluster.deliver_all();
    assert_eq!((cluster.leader(), cluster.status(3).leader), (Some(2), Some(n(2))), "it is too late now");
}

/// The leader answers whoever looks for one, and the followers' silence keeps it from standing.
#[test]
fn whoever_comes_late_joins_at_once_and_disturbs_nobody() {
    let mut cluster = Cluster::new(5);
    let leader = cluster.await_leader();
    let epoch = cluster.status(leader).epoch;
    for id in (1..=5).filter(|id| *id != leader) {
        cluster.crash(id);
        cluster.run_for(Duration::from_secs(3));
        cluster.restart(id);
        cluster.deliver_all();
        assert_eq!((cluster.status(id).leader, cluster.status(id).epoch), (Some(n(leader)), epoch));
    }
    cluster.assert_safe();
}

/// Links are not FIFO: what the leader said while it looked for one itself arrives when it leads.
#[test]
fn old_votes_of_the_leader_are_no_reason_to_leave_it() {
    let mut cluster = Cluster::new(3);
    let old: Vec<_> =
        cluster.in_flight.iter().filter(|it| matches!(it.message, Message::Vote { .. })).cloned().collect();
    let leader = cluster.await_leader();
    let events = cluster.node(1).events.len();
    old.into_iter().filter(|it| it.from == n(leader)).for_each(|it| cluster.deliver(it));
    assert_eq!((cluster.role(1), cluster.status(1).leader), (Role::Follower, Some(n(leader))));
    assert_eq!(cluster.node(1).events.len(), events, "nothing happened");
}

/// Found by the simulator (seeds 511053340 and 511053559): connections broke all the time, and every old vote that reached a follower just then
/// began a new round, in which everybody voted, which brought others to do the same.
#[test]
fn what_was_said_in_an_earlier_round_begins_no_new_one() {
    let mut cluster = Cluster::new(5);
    let old: Vec<_> =
        cluster.in_flight.iter().filter(|it| matches!(it.message, Message::Vote { .. })).cloned().collect();
    let leader = cluster.await_leader();
    cluster.run_for(Duration::from_secs(1));
    let follower = leader % 5 + 1;
    let votes = old.into_iter().filter(|it| it.to == n(follower) && it.from != n(leader));
    for vote in votes {
        cluster.step(follower, Input::Unreachable { peer: n(leader) });
        cluster.deliver(vote);
        assert_eq!(cluster.role(follower), Role::Follower);
    }
    cluster.crash(leader);
    let timeout = cluster.node(follower).config.election_timeout;
    assert!(
        cluster.until_within(timeout * 3, |cluster| cluster.leader().is_some()),
        "{}",
        cluster.describe()
    );
}

/// A vote for somebody who has died since is forgotten with its round.
#[test]
fn votes_of_an_earlier_round_do_not_count() {
    let mut cluster = Cluster::new(5);
    // Everybody votes for node 5, and it dies.
    deliver_until(&mut cluster, |it| matches!(it.message, Message::NewEpoch { .. }));
    take(&mut cluster, |_| true);
    cluster.crash(5);
    let timeout = cluster.node(1).config.election_timeout;
    assert!(
        cluster.until_within(timeout * 4, |cluster| cluster.leader() == Some(4)),
        "{}",
        cluster.describe()
    );
    cluster.assert_safe();
}

/// Node 1 has made learner 2 a voter, and restarts, cut off, before that one has heard of it.
fn promoted_unheard() -> Cluster {
    let mut cluster = Cluster::with_spares(1, 1, |_| {});
    assert_eq!(cluster.await_leader(), 1);
    cluster.reconfigure(1, &[Change::AddLearner { node: n(2), context: Bytes::new() }]);
    cluster.until("it has caught up", |cluster| cluster.status(2).committed == cluster.status(1).last);
    cluster.isolate(1);
    cluster.reconfigure(1, &[Change::Promote { node: n(2) }]);
    assert_eq!((cluster.voters(1), cluster.voters(2)), (vec![1, 2], vec![1]));
    lose(&mut cluster, &[1]);
    cluster.restart(1);
    cluster
}

/// Found by the simulator (seed 273): node 1 needs the vote of somebody who knows of none that it has.
#[test]
fn a_learner_votes_for_whoever_knows_it_as_a_voter() {
    let mut cluster = promoted_unheard();
    cluster.heal();
    cluster.commit("after");
    assert_eq!(cluster.voters(2), [1, 2]);
}

/// Found by the simulator (seed 521049197): the learner has accepted the epoch of a candidate that restarts without it, and has
/// no vote that it knows of, so that it never looks for a leader by itself.
#[test]
fn whoever_accepted_a_lost_epoch_votes_again() {
    let mut cluster = promoted_unheard();
    cluster.node(1).auto_sync = false;
    cluster.heal();
    await_message(&mut cluster, |it| matches!(it.message, Message::NewEpoch { .. }));
    deliver_until(&mut cluster, |it| matches!(it.message, Message::AckEpoch { .. }));
    lose(&mut cluster, &[1]);
    cluster.node(1).auto_sync = true;
    cluster.restart(1);
    assert!(cluster.status(1).epoch < cluster.status(2).epoch);
    cluster.commit("after");
}

/// With a third of all messages lost and the others in any order, and with nobody led astray afterwards.
#[test]
fn an_election_ends_although_messages_are_lost() {
    let mut times = Vec::new();
    for seed in 0..300 {
        let mut cluster = Cluster::new(3 + 2 * (seed % 2));
        let mut rng = Rng::new(seed);
        let timeout = cluster.node(1).config.election_timeout;
        let (begin, nodes) = (cluster.now, cluster.nodes.len() as u64);
        let is_led = |cluster: &Cluster| {
            let leader = cluster.leader();
            let followers = (1..=nodes).filter(|id| cluster.status(*id).leader == leader.map(n)).count();
            leader.is_some() && followers as u64 > nodes / 2
        };
        while !is_led(&cluster) {
            lose_some(&mut cluster, &mut rng, 330_000);
            assert!(cluster.now < begin + timeout * 6, "seed {seed}:\n{}", cluster.describe());
        }
        times.push(cluster.now.since(begin));
        cluster.assert_safe();
    }
    times.sort();
    assert!(
        times[times.len() / 2] < Duration::from_millis(500),
        "the median is {:?}",
        times[times.len() / 2]
    );
}

/// One thing happens: any of the messages arrives or is lost, or, if there are none, time passes.
fn lose_some(cluster: &mut Cluster, rng: &mut Rng, loss_ppm: u32) {
    match cluster.pick_message(rng) {
        Some(_) if rng.chance_ppm(loss_ppm) => {}
        Some(envelope) => cluster.deliver(envelope),
        None => cluster.advance(),
    }
}
