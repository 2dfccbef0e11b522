//! Tracks which membership configurations may be in force, and so which faults a correct cluster must survive.

use std::collections::BTreeSet;
use std::time::Duration;

use consensus::{FaultModel, Membership, Standing};
use types::{NodeId, Slot, Time};

/// The configurations that anybody has ever put in force, and when somebody last asked for another.
#[derive(Debug)]
pub(crate) struct MembershipTracker {
    /// Which faults the protocol survives: what a quorum is follows from it.
    fault: FaultModel,
    /// Those at or above the latest committed one, with their slots.
    announced: Vec<(Slot, Membership)>,
    /// The latest committed one.
    committed: Option<(Slot, Membership)>,
    /// When the operator last asked for something.
    asked_at: Option<Time>,
    /// Initial members that do not know yet, durably, that the group is bootstrapped.
    bootstrapping: BTreeSet<NodeId>,
    /// Configurations that were committed.
    pub(crate) changes: u64,
}

impl MembershipTracker {
    /// A group that begins with these voters.
    pub(crate) fn new(voters: &[NodeId], fault: FaultModel) -> MembershipTracker {
        let first = (Slot::ZERO, Membership::of(voters.iter().copied()));
        MembershipTracker {
            fault,
            announced: vec![first.clone()],
            committed: Some(first),
            asked_at: None,
            bootstrapping: voters.iter().copied().collect(),
            changes: 0,
        }
    }

    /// A node knows durably that the group is bootstrapped.
    pub(crate) fn knows_bootstrapped(&mut self, node: NodeId) {
        self.bootstrapping.remove(&node);
    }

    /// Whether anybody can be done without: not as long as some do not know whose disks count.
    pub(crate) fn is_bootstrapped(&self) -> bool {
        self.bootstrapping.is_empty()
    }

    /// A node put a configuration in force.
    pub(crate) fn announce(&mut self, slot: Slot, membership: &Membership) {
        let is_known = self.announced.iter().any(|(at, known)| *at == slot && known == membership);
        let is_old = self.committed.as_ref().is_some_and(|(at, _)| slot < *at);
        if !is_known && !is_old && !membership.members.is_empty() {
            self.announced.push((slot, membership.clone()));
        }
    }

    /// A configuration is committed: those before it do not matter any more.
    pub(crate) fn commit(&mut self, slot: Slot, membership: Membership) {
        self.changes += 1;
        self.announced.retain(|(at, _)| *at >= slot);
        self.announce(slot, &membership);
        self.committed = Some((slot, membership));
    }

    /// Who takes part by the latest committed configuration.
    pub(crate) fn members(&self) -> BTreeSet<NodeId> {
        let members = self.committed.iter().flat_map(|(_, membership)| membership.members.keys().copied());
        members.collect()
    }

    /// The latest committed configuration.
    pub(crate) fn latest(&self) -> Option<&Membership> {
        self.committed.as_ref().map(|(_, membership)| membership)
    }

    /// Whether `has` is true of a quorum of some configuration, asked for that configuration, that may have been in force
    /// when a slot at or above the latest committed configuration was committed.
    pub(crate) fn is_some_quorum(&self, has: impl Fn(&Membership, NodeId) -> bool) -> bool {
        let is_quorum = |it: &Membership| it.is_quorum_of(self.fault, |node| has(it, node));
        self.announced.iter().any(|(_, membership)| is_quorum(membership))
    }

    /// Whether those of whom `has` is true can go on without anybody else, whichever of the configurations that are
    /// on their way prevails.
    pub(crate) fn can_do_with(&self, has: impl Fn(NodeId) -> bool + Copy) -> bool {
        let is_quorum = |it: &Membership| it.is_quorum_of(self.fault, has);
        self.announced.iter().all(|(_, membership)| {
            is_quorum(&membership.settled()) && is_quorum(&with_joining(membership)) && is_quorum(membership)
        })
    }

    /// The operator has asked for a change.
    pub(crate) fn record_request(&mut self, now: Time) {
        self.asked_at = Some(now);
    }

    /// Whether something that was asked for may still be on its way.
    pub(crate) fn is_busy(&self, now: Time, timeout: Duration) -> bool {
        self.asked_at.is_some_and(|at| now.since(at) < timeout)
    }
}

/// As it will be when those who are joining vote.
fn with_joining(membership: &Membership) -> Membership {
    let mut next = membership.settled();
    for member in next.members.values_mut().filter(|member| member.standing == Standing::Joining) {
        member.standing = Standing::Voter;
    }
    next
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use consensus::Change;

    use super::*;

    fn group(voters: &[u64]) -> Membership {
        Membership::of(voters.iter().map(|number| NodeId(*number)))
    }

    fn memberships() -> MembershipTracker {
        MembershipTracker::new(&[NodeId(1), NodeId(2), NodeId(3)], FaultModel::Crash)
    }

    #[test]
    fn who_may_fail_is_decided_by_every_configuration_on_its_way() {
        let mut memberships = memberships();
        let without = |node: u64| move |other: NodeId| other.0 != node;
        assert!(memberships.can_do_with(without(3)));
        let smaller = group(&[1, 2, 3]).changed(&[Change::Remove { node: NodeId(2) }]).expect("a change");
        memberships.announce(Slot(9), &smaller);
        assert!(!memberships.can_do_with(without(3)), "1 and 3 may be all that is left");
        memberships.commit(Slot(12), group(&[1, 2, 3]));
        assert!(memberships.can_do_with(without(3)), "it came to nothing");
    }

    #[test]
    fn byzantine_faults_make_a_quorum_larger() {
        let voters = [1, 2, 3, 4, 5].map(NodeId);
        let can_spare =
            |fault, spared: u64| MembershipTracker::new(&voters, fault).can_do_with(|node| node.0 > spared);
        assert!(can_spare(FaultModel::Crash, 2) && !can_spare(FaultModel::Crash, 3));
        assert!(can_spare(FaultModel::Byzantine, 1) && !can_spare(FaultModel::Byzantine, 2));
    }

    #[test]
    fn whoever_joins_counts_as_if_it_voted_already() {
        let mut memberships = memberships();
        let add = Change::AddVoter { node: NodeId(4), context: Bytes::new() };
        memberships.commit(Slot(5), group(&[1, 2, 3]).changed(&[add]).expect("a change"));
        assert!(!memberships.can_do_with(|node| node.0 <= 2), "two of four");
        assert!(memberships.can_do_with(|node| node.0 <= 3));
    }
}
