//! Asserts the catalog's invariants of each step, before the reconciler takes it.
//!
//! A step is compared only with the observation that it follows from, so no race can break one. A broken one restarts the reconciler,
//! and the step is not taken. `keyspace-catalog` defines the names.

use keyspace_catalog::{Catalog, Group, GroupChange, GroupId, Observation, Replica, Step};
use types::{NodeId, assert_invariant};

pub(crate) fn assert_step(seen: &Observation, step: &Step) {
    match step {
        Step::SetCatalog(next) => assert_successor(&seen.catalog, next),
        Step::Change(GroupId(0), GroupChange::Remove(member)) => assert_removable(seen, *member),
        Step::Change(GroupId(0), _) => {}
        Step::Change(id, change) => assert_change(seen, *id, change),
    }
}

fn assert_successor(current: &Catalog, next: &Catalog) {
    assert_invariant!(
        next.leaving().is_none() || next.leaving() == current.leaving(),
        HealsWithoutLoss,
        "nobody has asked to remove {:?}",
        next.leaving()
    );
    for (_, group) in current.groups().filter(|(_, group)| group.is_ready()) {
        assert_invariant!(
            next.group(group.id).is_some_and(|(_, group)| group.is_ready()),
            ServedWhenReady,
            "group {} is ready, and would be replaced",
            group.id
        );
    }
    for (keyspace, group) in next.groups() {
        let id = group.id;
        let Some((_, earlier)) = current.group(id) else {
            assert_invariant!(!current.is_deleted(id), UniqueIds, "group {id} has been deleted before");
            continue;
        };
        // All replicas count as retired while their keyspace is being emptied.
        if group != earlier && !keyspace.is_being_emptied() {
            let revived = group.all_replicas().find(|replica| current.is_retired(id, *replica));
            assert_invariant!(
                revived.is_none(),
                RetiredMeansRemoved,
                "group {id} would list {revived:?} again"
            );
        }
    }
}

/// Of a member that leaves group 0.
fn assert_removable(Observation { catalog, groups, .. }: &Observation, member: NodeId) {
    assert_invariant!(
        catalog.leaving() == Some(member),
        HealsWithoutLoss,
        "nobody has asked to remove {member}"
    );
    assert_invariant!(!catalog.holds_data(member), RemovedLast, "{member} still has replicas to move");
    for (_, group) in catalog.groups().filter(|(keyspace, group)| !keyspace.is_placed() && group.is_ready()) {
        let replicas = groups.get(&group.id);
        assert_invariant!(
            replicas.is_some_and(|replicas| !replicas.iter().any(|it| it.id == member && it.is_voter)),
            RemovedLast,
            "{member} may still vote in group {}",
            group.id
        );
    }
}

fn assert_change(seen: &Observation, id: GroupId, change: &GroupChange) {
    let listed = seen.catalog.group(id).filter(|(_, group)| group.is_ready());
    assert_invariant!(listed.is_some(), ServedWhenReady, "{change:?} is for group {id}, which is not ready");
    let Some((keyspace, group)) = listed else { return };
    if let GroupChange::Remove(removed)
    | GroupChange::RemoveLearner(removed)
    | GroupChange::Replace { remove: removed, .. } = change
    {
        let kept =
            group.replicas.iter().find(|replica| replica.id() == *removed && is_kept(seen, group, **replica));
        assert_invariant!(kept.is_none(), KeepsHosts, "{change:?} would take {kept:?} from group {id}");
    }
    if keyspace.is_placed() && matches!(change, GroupChange::Remove(_) | GroupChange::Demote(_)) {
        assert_invariant!(
            group.moving.is_some_and(|moving| moving.to.is_none()),
            KeepsVoters,
            "{change:?} would cost group {id} a voter, and its move is {:?}",
            group.moving
        );
    }
}

/// Whether the catalog has not let a listed replica go.
fn is_kept(seen: &Observation, group: &Group, replica: Replica) -> bool {
    let is_source = group.moving.is_some_and(|moving| moving.from == Some(replica));
    let is_member = seen.members.iter().any(|member| member.id == replica.member);
    !is_source && is_member && seen.catalog.leaving() != Some(replica.member)
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use keyspace_catalog::{Member, Signals, Spec};
    use types::BrokenInvariant;

    use super::*;

    const GROUP: GroupId = GroupId(1);

    #[test]
    fn the_steps_of_a_removal_break_nothing() {
        let mut seen = ready(None);
        seen.catalog = seen.begin_removal(NodeId(3), |_| true).unwrap();
        for remaining in [3, 2] {
            seen.groups.insert(GROUP, voters(remaining));
            let steps = seen.steps(|_| true);
            assert_eq!(Vec::from_iter(steps.iter().map(|step| broken(&seen, step))), [None]);
        }
    }

    #[test]
    fn a_wrong_change_of_a_group_is_named() {
        let remove = |group| Step::Change(group, GroupChange::Remove(NodeId(3)));
        let mut seen = ready(None);
        assert_eq!(broken(&seen, &remove(GROUP)).unwrap(), "KeepsHosts");
        assert_eq!(broken(&seen, &remove(GroupId(0))).unwrap(), "HealsWithoutLoss");
        assert_eq!(broken(&seen, &remove(GroupId(2))).unwrap(), "ServedWhenReady");

        seen.catalog = seen.begin_removal(NodeId(3), |_| true).unwrap();
        assert_eq!(broken(&seen, &remove(GroupId(0))).unwrap(), "RemovedLast");
        seen.groups.clear();
        assert_eq!(broken(&seen, &remove(GroupId(0))).unwrap(), "RemovedLast", "it could not be read");

        let demote = Step::Change(GROUP, GroupChange::Demote(NodeId(3)));
        assert_eq!(broken(&ready(Some(3)), &demote).unwrap(), "KeepsVoters");
    }

    #[test]
    fn a_wrong_catalog_is_named() {
        let seen = ready(None);
        let deleted = seen.catalog.delete("events").unwrap();
        assert_eq!(broken(&seen, &Step::SetCatalog(deleted.clone())).unwrap(), "ServedWhenReady");

        let removing = seen.begin_removal(NodeId(3), |_| true).unwrap();
        assert_eq!(broken(&seen, &Step::SetCatalog(removing)).unwrap(), "HealsWithoutLoss");

        let revived = Step::SetCatalog(seen.catalog.clone());
        assert_eq!(broken(&Observation { catalog: deleted, ..seen }, &revived).unwrap(), "UniqueIds");
    }

    /// Three members, and a keyspace with one group that is ready.
    fn ready(replicas: Option<u32>) -> Observation {
        let spec = Spec { replicas, ..Spec::new("events", "etcd", 0) };
        let registered = (1..=3).fold(Catalog::default(), |catalog, id| catalog.with_zone(NodeId(id), None));
        let mut seen = Observation {
            catalog: registered.create(&spec, &voters(3)).unwrap(),
            members: voters(3),
            groups: [(GROUP, voters(3))].into(),
            live: (1..=3).map(NodeId).collect(),
            signals: Signals::default(),
        };
        while let Some(step) = seen.steps(|_| true).pop() {
            assert_step(&seen, &step);
            let Step::SetCatalog(next) = step else { panic!("{step:?}") };
            seen.catalog = next;
        }
        seen
    }

    fn voters(count: u64) -> Vec<Member> {
        (1..=count).map(|id| Member { id: NodeId(id), is_voter: true, peer_urls: Vec::new() }).collect()
    }

    fn broken(seen: &Observation, step: &Step) -> Option<String> {
        let panic = catch_unwind(AssertUnwindSafe(|| assert_step(seen, step))).err()?;
        Some(BrokenInvariant::from_panic(&*panic).unwrap().name)
    }
}
