//! Records that one replica of a group without a quorum goes on alone. The planner then adds replicas, and the former ones are retired.

use crate::catalog::Catalog;
use crate::group::{GroupId, Replica};
use crate::keyspace::SYSTEM;
use crate::member::{Member, voter_ids};

impl Catalog {
    /// The catalog in which `survivor` is the only replica of its group. `None` if it is not one of them, or the group is `system`'s.
    ///
    /// Only a placed group can have fewer replicas than there are members. So a keyspace that was on every member is placed from now
    /// on, with a replica for each voter.
    pub fn with_survivor(&self, id: GroupId, survivor: Replica, members: &[Member]) -> Option<Catalog> {
        let (keyspace, group) = self.group(id)?;
        if keyspace.name == SYSTEM || group.replica_on(survivor.member) != Some(survivor) {
            return None;
        }
        let (mut next, voters) = (self.clone(), voter_ids(members));
        let keyspace = &mut next.keyspaces[self.position(&keyspace.name).ok()?];
        let was_placed = keyspace.is_placed();
        keyspace.replicas.get_or_insert(voters.len() as u32);
        for group in &mut keyspace.groups {
            if group.id == id {
                (group.replicas, group.moving) = (vec![survivor], None);
            } else if !was_placed {
                group.replicas.retain(|replica| voters.contains(&replica.member));
            }
        }
        Some(next.following(members))
    }

    /// As [`with_survivor`](Catalog::with_survivor), for a group whose other hosts are still there. A keyspace that is on every member
    /// stays so: each of the other members gets a new replica.
    pub fn with_copies_of(&self, id: GroupId, survivor: Replica, members: &[Member]) -> Option<Catalog> {
        let mut next = self.with_survivor(id, survivor, members)?;
        if !self.group(id)?.0.is_placed() {
            next = self.clone();
            let group = next.groups_mut().find(|group| group.id == id)?;
            (group.replicas, group.moving) = (vec![survivor], None);
            group.last_serial += 1;
        }
        Some(next.following(members))
    }

    /// The catalog after `repair-quorum`, in which `survivor` is the only replica of its group, even if this catalog had retired it
    /// or not heard of it yet. A group on every member that was never rebuilt is left as it is.
    #[must_use]
    pub fn with_adopted(mut self, id: GroupId, survivor: Replica) -> Catalog {
        let has_serials = self.group(id).is_some_and(|(keyspace, group)| {
            keyspace.is_placed() || group.last_serial.max(survivor.serial) > 0
        });
        if let Some(group) = self.groups_mut().find(|it| it.id == id && it.is_ready() && has_serials) {
            (group.replicas, group.moving) = (vec![survivor], None);
            group.last_serial = group.last_serial.max(survivor.serial);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use types::NodeId;

    use super::*;
    use crate::{Spec, Topology};

    #[test]
    fn a_repair_retires_the_other_replicas_of_one_shard_and_new_ones_are_planned() {
        for replicas in [Some(3), None] {
            let cluster =
                (1..=3).fold(Topology::default(), |cluster, id| cluster.with_member(NodeId(id), None));
            let spec = Spec { shards: 2, replicas, ..Spec::new("jobs", "redis", 1) };
            let Topology { catalog, members } = cluster.with_keyspace(&spec).unwrap();
            let [survivor, lost] = [1, 2].map(|id| Replica { member: NodeId(id), serial: 0 });

            let catalog = catalog.with_survivor(GroupId(1), survivor, &members).unwrap();
            assert_eq!(catalog.with_survivor(GroupId(1), lost, &members), None, "only one repair wins");

            let planned = Topology { catalog, members }.plan().result.catalog;
            assert_eq!(planned.group(GroupId(1)).unwrap().1.replicas.len(), 3);
            assert!(planned.is_retired(GroupId(1), lost));
            assert!(!planned.is_retired(GroupId(1), survivor) && !planned.is_retired(GroupId(2), lost));
        }
    }

    #[test]
    fn a_keyspace_that_is_copied_from_one_replica_stays_on_every_member() {
        let cluster = (1..=3).fold(Topology::default(), |cluster, id| cluster.with_member(NodeId(id), None));
        let Topology { catalog, members } = cluster.with_keyspace(&Spec::new("jobs", "redis", 1)).unwrap();
        let [survivor, other] = [1, 2].map(|id| Replica { member: NodeId(id), serial: 0 });

        let catalog = catalog.with_copies_of(GroupId(1), survivor, &members).unwrap();
        let (keyspace, group) = catalog.group(GroupId(1)).unwrap();
        assert!(!keyspace.is_placed());
        assert_eq!(Vec::from_iter(group.replicas.iter().map(|replica| replica.serial)), [0, 1, 1]);
        assert!(catalog.is_retired(GroupId(1), other) && !catalog.is_retired(GroupId(1), survivor));
        assert_eq!(catalog.with_copies_of(GroupId(1), other, &members), None, "only one repair wins");
    }
}
