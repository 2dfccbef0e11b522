//! Disks: founding a group, losing a disk, joining with one, and a disk that forgets.

use crate::Message;
use leader_log::Common;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Change, Consensus, Membership, Role};
use types::Slot;

use super::stage::World;
use super::stage::n;
use crate::Config;

/// Three nodes that know each other and have not heard of each other's disks.
fn strangers(adjust: impl Fn(&mut Config)) -> World {
    World::with(3, |config| {
        config.membership = Membership::of([n(1), n(2), n(3)]);
        adjust(config);
    })
}

fn disks(world: &World, of: u64) -> Vec<u64> {
    let membership = world.raft(of).membership();
    membership.members.values().map(|member| member.incarnation).collect()
}

fn own_disk(world: &World, id: u64) -> u64 {
    world.raft(id).stamp.incarnation
}

#[test]
fn a_group_of_one_is_founded_at_once() {
    let mut world = World::with(1, |config| config.membership = Membership::of([n(1)]));
    world.timer(1);
    assert_eq!((disks(&world, 1), world.committed_last()), (vec![own_disk(&world, 1)], Some(Slot(1))));
}

#[test]
fn a_founder_that_loses_its_disk_before_the_founding_is_over_is_pinned_anew() {
    let mut world = strangers(|_| {});
    world.elect_silently(1);
    world.deliver_until(|it| it.from == n(1) && it.to == n(3) && world_is_pinned(&it.message));
    assert!(world.raft(1).membership().is_pinned(), "it has heard all of them");
    world.bag.retain(|it| it.to != n(3) && it.from != n(3));
    let before = own_disk(&world, 3);
    world.wipe(3);
    assert_ne!(own_disk(&world, 3), before);
    world.run_for(Duration::from_secs(10));
    assert_eq!(disks(&world, 1)[2], own_disk(&world, 3));
    assert_eq!(world.role(3), Role::Follower);
    assert!(world.committed_last() > Some(Slot(1)));
    world.assert_sound();
}

/// The configuration that pins the disks.
fn world_is_pinned(message: &crate::Message) -> bool {
    let Message::Common(Common::Append { entries, .. }) = message else { return false };
    entries.iter().any(|record| record.entry.membership().is_some_and(|it| it.is_pinned()))
}

/// What it acknowledges with the next disk does not count, and it is told.
#[test]
fn a_newcomer_has_the_disk_that_it_was_promoted_with() {
    let mut world = World::with_spares(3, 1, |_| {});
    world.elect(1);
    world.reconfigure(1, &[Change::AddVoter { node: n(4), context: Bytes::new() }]);
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.voters(1), [1, 2, 3, 4]);
    world.wipe(4);
    world.crash(3);
    world.run_for(Duration::from_secs(5));
    assert_eq!(world.role(4), Role::Recovering);
    world.propose(1, "needs three");
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.applied(1), [""; 0], "1, 2 and another disk than 4's");
}

/// A disk that confirmed its last writes and forgot them: the node cannot know, and is sent them again all the same.
#[test]
fn a_disk_that_forgets_is_brought_up_to_date_within_the_term() {
    let mut world = World::new(3);
    world.elect(1);
    world.propose(1, "a");
    world.deliver_all();
    let before = world.machines[&n(3)].disk.clone();
    world.propose(1, "b");
    world.run_for(Duration::from_secs(1));
    world.crash(3);
    world.machine(3).disk = before;
    world.restart(3);
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.raft(1).status().epoch.number, 1, "the same leader");
    assert_eq!(world.applied(3), ["a", "b"]);
    world.assert_sound();
}
