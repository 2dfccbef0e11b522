//! Claims: a member is its disk. A group is founded by all of its disks, and whoever comes back without its own is
//! somebody else.

use std::time::Duration;

use super::{Cluster, Harness, elections::others, n};
use crate::{Consensus, Membership, Role};

/// Replicas that know each other's names and have not heard of each other's disks.
fn strangers<P: Consensus>(harness: &Harness<P>) -> Cluster<P> {
    let replicas = harness.replicas(1);
    harness.cluster(replicas, 0, |config| config.membership = Membership::of((1..=replicas).map(n)))
}

/// Afterwards a quorum is enough; before, one that is missing could have been part of any.
pub fn bootstrap_needs_every_initial_member<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = strangers(harness);
    let last = harness.replicas(1);
    cluster.isolate(last);
    assert!(!cluster.try_commit("too early", Duration::from_secs(20)));
    assert!(!cluster.up().any(|id| cluster.nodes[&n(id)].core.is_founded()));
    cluster.heal();
    cluster.commit("founded");
    cluster.until("all know it", |cluster| cluster.up().all(|id| cluster.nodes[&n(id)].core.is_founded()));
    cluster.crash(last);
    cluster.commit("without the last");
    let disks = |id| cluster.nodes[&n(id)].core.incarnation();
    let membership = cluster.status(1).membership;
    assert!((1..=last).all(|id| membership.disk(n(id)) == Some(disks(id))), "{membership:?}");
}

/// Before the founding is over, nothing is lost with a disk, and its successor may take part.
pub fn an_initial_member_may_lose_its_disk_before_bootstrap<P: Consensus>(harness: &Harness<P>) {
    for moment in [1, 5, 20, 50] {
        let mut cluster = strangers(harness);
        for _ in 0..moment {
            cluster.advance();
        }
        let is_founded = cluster.up().any(|id| cluster.nodes[&n(id)].core.is_founded());
        let id = harness.replicas(1);
        cluster.wipe(id);
        cluster.commit("after");
        cluster.await_agreement();
        assert!(is_founded || cluster.role(id) != Role::Recovering, "wiped after {moment} steps");
    }
}

/// It was one of the quorum that held a command. Its empty disk, and those who lag, decide nothing; nor do they found the
/// group once more.
pub fn a_wiped_replica_does_not_count<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = strangers(harness);
    cluster.commit("before");
    cluster.await_agreement();
    let leader = cluster.await_leader();
    let (id, lagging) = (cluster.follower(), others(&cluster, leader).last().expect("a third replica"));
    cluster.isolate(lagging);
    cluster.commit("acknowledged");
    cluster.run_for(Duration::from_millis(500));
    cluster.crash(id);
    cluster.wipe(leader);
    cluster.heal();
    assert!(!cluster.try_commit("instead", Duration::from_secs(20)));
    cluster.restart(id);
    cluster.await_leader();
    cluster.commit("after");
    cluster.await_agreement();
    assert!(cluster.up().all(|id| cluster.has(id, "acknowledged")), "the new disk is sent everything");
    assert_eq!(cluster.role(leader), Role::Recovering, "and counts nowhere");
}

/// A founding that did not come to its end is no founding: it may be tried again with other disks.
pub fn a_failed_bootstrap_can_be_retried<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = strangers(harness);
    let last = harness.replicas(1);
    cluster.isolate(last);
    cluster.try_commit("too early", Duration::from_secs(5));
    cluster.crash(2);
    cluster.wipe(1);
    cluster.heal();
    assert!(!cluster.try_commit("too early again", Duration::from_secs(10)), "2 is not there");
    cluster.restart(2);
    cluster.commit("founded");
    cluster.await_agreement();
    assert!(cluster.up().all(|id| cluster.role(id) != Role::Recovering));
}

/// Whom it voted for, what it promised: nobody knows. So it is as good as lost until it is replaced.
pub fn a_replica_with_a_damaged_meta_record_does_not_count<P: Consensus>(harness: &Harness<P>) {
    let mut cluster = harness.running();
    let id = cluster.follower();
    cluster.crash(id);
    cluster.node(id).disk.meta = types::SlotState::Damaged;
    cluster.restart(id);
    cluster.commit("after");
    cluster.await_agreement();
    assert_eq!(cluster.role(id), Role::Recovering, "it has everything, and counts nowhere");
    let leader = cluster.await_leader();
    let other = others(&cluster, leader).find(|other| *other != id).expect("a third replica");
    cluster.crash(other);
    assert!(!cluster.try_commit("too few", Duration::from_secs(20)));
    cluster.crash(id);
    cluster.restart(id);
    assert_eq!(cluster.role(id), Role::Recovering, "what it has written since does not make it whole");
    cluster.restart(other);
    cluster.commit("again");
}
