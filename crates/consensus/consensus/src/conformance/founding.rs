//! Claims: a member is its disk. A group is founded by all of its disks, and whoever comes back without its own is
//! somebody else.

use std::time::Duration;

use super::{Lab, World, elections::others, n};
use crate::{Consensus, Membership, Role};

/// Replicas that know each other's names and have not heard of each other's disks.
fn strangers<P: Consensus>(lab: &Lab<P>) -> World<P> {
    let replicas = lab.replicas(1);
    lab.world(replicas, 0, |config| config.membership = Membership::of((1..=replicas).map(n)))
}

/// Afterwards a quorum is enough; before, one that is missing could have been part of any.
pub fn a_group_is_founded_by_everybody<P: Consensus>(lab: &Lab<P>) {
    let mut world = strangers(lab);
    let last = lab.replicas(1);
    world.isolate(last);
    assert!(!world.try_commit("too early", Duration::from_secs(20)));
    assert!(!world.up().any(|id| world.machines[&n(id)].core.is_founded()));
    world.heal();
    world.commit("founded");
    world.until("all know it", |world| world.up().all(|id| world.machines[&n(id)].core.is_founded()));
    world.crash(last);
    world.commit("without the last");
    let disks = |id| world.machines[&n(id)].core.incarnation();
    let membership = world.status(1).membership;
    assert!((1..=last).all(|id| membership.disk(n(id)) == Some(disks(id))), "{membership:?}");
}

/// Before the founding is over, nothing is lost with a disk, and its successor may take part.
pub fn a_founder_may_lose_its_disk_before_the_founding<P: Consensus>(lab: &Lab<P>) {
    for moment in [1, 5, 20, 50] {
        let mut world = strangers(lab);
        for _ in 0..moment {
            world.advance();
        }
        let is_founded = world.up().any(|id| world.machines[&n(id)].core.is_founded());
        let id = lab.replicas(1);
        world.wipe(id);
        world.commit("after");
        world.await_agreement();
        assert!(is_founded || world.role(id) != Role::Recovering, "wiped after {moment} steps");
    }
}

/// It was one of the quorum that held a command. Its empty disk, and those who lag, decide nothing; nor do they found the
/// group once more.
pub fn whoever_lost_its_disk_does_not_count<P: Consensus>(lab: &Lab<P>) {
    let mut world = strangers(lab);
    world.commit("before");
    world.await_agreement();
    let leader = world.await_leader();
    let (id, lagging) = (world.follower(), others(&world, leader).last().expect("a third replica"));
    world.isolate(lagging);
    world.commit("acknowledged");
    world.run_for(Duration::from_millis(500));
    world.crash(id);
    world.wipe(leader);
    world.heal();
    assert!(!world.try_commit("instead", Duration::from_secs(20)));
    world.restart(id);
    world.await_leader();
    world.commit("after");
    world.await_agreement();
    assert!(world.up().all(|id| world.has(id, "acknowledged")), "the new disk is sent everything");
    assert_eq!(world.role(leader), Role::Recovering, "and counts nowhere");
}

/// A founding that did not come to its end is no founding: it may be tried again with other disks.
pub fn a_founding_that_failed_leaves_nothing_behind<P: Consensus>(lab: &Lab<P>) {
    let mut world = strangers(lab);
    let last = lab.replicas(1);
    world.isolate(last);
    world.try_commit("too early", Duration::from_secs(5));
    world.crash(2);
    world.wipe(1);
    world.heal();
    assert!(!world.try_commit("too early again", Duration::from_secs(10)), "2 is not there");
    world.restart(2);
    world.commit("founded");
    world.await_agreement();
    assert!(world.up().all(|id| world.role(id) != Role::Recovering));
}

/// Whom it voted for, what it promised: nobody knows. So it is as good as lost until it is replaced.
pub fn whoever_lost_its_promises_does_not_count<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    let id = world.follower();
    world.crash(id);
    world.machine(id).disk.meta = types::SlotState::Damaged;
    world.restart(id);
    world.commit("after");
    world.await_agreement();
    assert_eq!(world.role(id), Role::Recovering, "it has everything, and counts nowhere");
    let leader = world.await_leader();
    let other = others(&world, leader).find(|other| *other != id).expect("a third replica");
    world.crash(other);
    assert!(!world.try_commit("too few", Duration::from_secs(20)));
    world.crash(id);
    world.restart(id);
    assert_eq!(world.role(id), Role::Recovering, "what it has written since does not make it whole");
    world.restart(other);
    world.commit("again");
}
