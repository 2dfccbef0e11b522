//! Tests of disk identity: bootstrap, a wiped disk, a new member's disk, and a disk that loses synced writes.
//!
//! A configuration *pins* a voter's disk by recording the disk's random id, its *incarnation*, so that a wiped voter does not count.
//! *Bootstrap* ends when a committed configuration pins the disks of all initial members.
//!
//! The tests run on the in-memory cluster of `consensus::conformance`, with the additions in `fixture.rs`. Nodes are numbered from 1, and a
//! cluster method's first number is usually the node that it acts on. Messages wait in `in_flight` until a test delivers them, and
//! `run_for` lets time pass while it fires timers and delivers messages.
//!
//! `elect` runs an election for the given node and delivers all messages. `elect_silently` stops delivering as soon as the node has won.
//! `with_spares` takes the number of voters, and of further nodes that are not members yet. `deliver_until` stops before the first matching
//! message. `wipe` replaces a node's disk with an empty one. `assert_safe` fails if the cluster's checker has seen a broken invariant.

use crate::Message;
use leader_log::Common;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Change, Consensus, Membership, Role};
use types::Slot;

use super::fixture::Cluster;
use super::fixture::n;
use crate::Config;

/// Three initial members whose disks are not pinned yet.
fn before_bootstrap(adjust: impl Fn(&mut Config)) -> Cluster {
    Cluster::with(3, |config| {
        config.membership = Membership::of([n(1), n(2), n(3)]);
        adjust(config);
    })
}

/// The incarnations that the configuration of node `of` records, in the order of the members' ids.
fn disks(cluster: &Cluster, of: u64) -> Vec<u64> {
    let membership = cluster.raft(of).membership();
    membership.members.values().map(|member| member.incarnation).collect()
}

/// The incarnation of the disk that node `id` is running on.
fn own_disk(cluster: &Cluster, id: u64) -> u64 {
    cluster.raft(id).stamp.incarnation
}

#[test]
fn a_group_of_one_bootstraps_at_once() {
    let mut cluster = Cluster::with(1, |config| config.membership = Membership::of([n(1)]));
    cluster.timer(1);
    assert_eq!((disks(&cluster, 1), cluster.committed_last()), (vec![own_disk(&cluster, 1)], Some(Slot(1))));
}

#[test]
fn a_disk_that_is_replaced_during_bootstrap_is_pinned_again() {
    let mut cluster = before_bootstrap(|_| {});
    cluster.elect_silently(1);
    // Stop just before node 3 receives a configuration that pins all disks. Then replace its disk.
    cluster.deliver_until(|it| it.from == n(1) && it.to == n(3) && pins_all_disks(&it.message));
    assert!(cluster.raft(1).membership().is_pinned(), "the leader has learned the disk of every member");
    cluster.in_flight.retain(|it| it.to != n(3) && it.from != n(3));
    let before = own_disk(&cluster, 3);
    cluster.wipe(3);
    assert_ne!(own_disk(&cluster, 3), before);
    cluster.run_for(Duration::from_secs(10));
    assert_eq!(disks(&cluster, 1)[2], own_disk(&cluster, 3));
    assert_eq!(cluster.role(3), Role::Follower);
    assert!(cluster.committed_last() > Some(Slot(1)));
    cluster.assert_safe();
}

/// Whether the message carries a configuration that pins all disks.
fn pins_all_disks(message: &crate::Message) -> bool {
    let Message::Common(Common::Append { entries, .. }) = message else { return false };
    entries.iter().any(|record| record.entry.membership().is_some_and(|it| it.is_pinned()))
}

/// After a voter's disk is wiped, its acknowledgements do not count, and it reports that it is recovering.
#[test]
fn a_new_voter_counts_only_with_the_disk_it_was_promoted_with() {
    let mut cluster = Cluster::with_spares(3, 1, |_| {});
    cluster.elect(1);
    cluster.reconfigure(1, &[Change::AddVoter { node: n(4), context: Bytes::new() }]);
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(cluster.voters(1), [1, 2, 3, 4]);
    cluster.wipe(4);
    cluster.crash(3);
    cluster.run_for(Duration::from_secs(5));
    assert_eq!(cluster.role(4), Role::Recovering);
    cluster.propose(1, "needs three");
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.applied(1), [""; 0], "only nodes 1 and 2 count, of four voters");
}

/// The last replica to restart replays configurations that pin an earlier disk of the leader.
#[test]
fn a_readmitted_replica_can_lead_those_that_restart_after_it() {
    let mut cluster = Cluster::with(3, |config| config.readmits_new_disks = true);
    cluster.elect(1);
    for id in [2, 3, 1, 2, 3] {
        // Enough for the log to be sent in several messages.
        let leader = (1..=3).find(|id| cluster.role(*id) == Role::Leader).unwrap();
        for _ in 0..40 {
            cluster.propose(leader, &"x".repeat(64 << 10));
            cluster.deliver_all();
        }
        cluster.wipe(id);
        cluster.run_for(Duration::from_secs(20));
        assert_eq!(cluster.voters(id), [1, 2, 3]);
        assert_eq!(disks(&cluster, id), [1, 2, 3].map(|id| own_disk(&cluster, id)));
    }
    cluster.assert_safe();
}

/// The disk loses writes that it had synced. The node cannot detect that, but the leader sees the restart and resends them.
#[test]
fn writes_that_a_disk_lost_are_resent_within_the_term() {
    let mut cluster = Cluster::new(3);
    cluster.elect(1);
    cluster.propose(1, "a");
    cluster.deliver_all();
    let before = cluster.nodes[&n(3)].disk.clone();
    cluster.propose(1, "b");
    cluster.run_for(Duration::from_secs(1));
    cluster.crash(3);
    cluster.node(3).disk = before;
    cluster.restart(3);
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.raft(1).status().epoch.number, 1, "the same leader");
    assert_eq!(cluster.applied(3), ["a", "b"]);
    cluster.assert_safe();
}
