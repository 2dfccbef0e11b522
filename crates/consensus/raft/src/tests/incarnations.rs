//! Disks: founding a group, losing a disk, joining with one, and a disk that forgets.

use crate::Message;
use leader_log::Common;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Change, Consensus, Membership, Role};
use types::Slot;

use super::stage::Cluster;
use super::stage::n;
use crate::Config;

/// Three nodes that know each other and have not heard of each other's disks.
fn strangers(adjust: impl Fn(&mut Config)) -> Cluster {
    Cluster::with(3, |config| {
        config.membership = Membership::of([n(1), n(2), n(3)]);
        adjust(config);
    })
}

fn disks(cluster: &Cluster, of: u64) -> Vec<u64> {
    let membership = cluster.raft(of).membership();
    membership.members.values().map(|member| member.incarnation).collect()
}

fn own_disk(cluster: &Cluster, id: u64) -> u64 {
    cluster.raft(id).stamp.incarnation
}

#[test]
fn a_group_of_one_is_founded_at_once() {
    let mut cluster = Cluster::with(1, |config| config.membership = Membership::of([n(1)]));
    cluster.timer(1);
    assert_eq!((disks(&cluster, 1), cluster.committed_last()), (vec![own_disk(&cluster, 1)], Some(Slot(1))));
}

#[test]
fn a_founder_that_loses_its_disk_before_the_founding_is_over_is_pinned_anew() {
    let mut cluster = strangers(|_| {});
    cluster.elect_silently(1);
    cluster.deliver_until(|it| it.from == n(1) && it.to == n(3) && world_is_pinned(&it.message));
    assert!(cluster.raft(1).membership().is_pinned(), "it has heard all of them");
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

/// The configuration that pins the disks.
fn world_is_pinned(message: &crate::Message) -> bool {
    let Message::Common(Common::Append { entries, .. }) = message else { return false };
    entries.iter().any(|record| record.entry.membership().is_some_and(|it| it.is_pinned()))
}

/// What it acknowledges with the next disk does not count, and it is told.
#[test]
fn a_newcomer_has_the_disk_that_it_was_promoted_with() {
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
    assert_eq!(cluster.applied(1), [""; 0], "1, 2 and another disk than 4's");
}

/// A disk that confirmed its last writes and forgot them: the node cannot know, and is sent them again all the same.
#[test]
fn a_disk_that_forgets_is_brought_up_to_date_within_the_term() {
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
