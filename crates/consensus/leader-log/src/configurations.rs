//! Tracks the configuration in force, which is the latest one in the log, committed or not.
//!
//! A *slot* is a log index, an *epoch* is a term, ballot or view, and a *checkpoint* is a snapshot of the state machine.
//!
//! ```text
//!   slot:   0 ....... 40 ........ 57 ........... last
//!                  C_old      C_old,new
//!                  settled     pending     ◀── current: in force as soon as it is appended
//! ```
//!
//! As Raft §6 requires, a configuration takes effect when it is appended, and a truncation reverts it. If it took effect only when
//! applied, a slow state machine could let two leaders be elected in one epoch (etcd #7280, #11284).

use std::sync::Arc;

use consensus::Membership;
use types::{NodeId, Slot};

/// The latest committed configuration, and the uncommitted ones after it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Configurations {
    /// In slot order, and never empty. The first is committed; the others are above the commit index.
    known: Vec<(Slot, Arc<Membership>)>,
    /// Grows whenever the configuration in force changes.
    version: u64,
}

impl Configurations {
    /// Starts with a committed `membership` from `slot` or earlier. `Slot::ZERO` means that it comes from the node's settings and is in no
    /// log yet.
    pub fn new(slot: Slot, membership: Membership) -> Configurations {
        Configurations { known: [(slot, Arc::new(membership))].into(), version: 1 }
    }

    /// Replaces all configurations with that of a checkpoint at `slot`.
    pub fn reset(&mut self, slot: Slot, membership: Membership) {
        self.known = [(slot, Arc::new(membership))].into();
        self.version += 1;
    }

    /// The configuration in force.
    #[inline]
    pub fn current(&self) -> &Arc<Membership> {
        &self.latest().1
    }

    /// The latest committed configuration.
    #[inline]
    pub fn settled(&self) -> &Arc<Membership> {
        &self.known.first().expect("a configuration is always in force").1
    }

    /// A number that grows whenever the configuration in force changes.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The slot of the configuration in force, or of the checkpoint that it came from. `ZERO` if it is in no log yet.
    #[inline]
    pub fn slot(&self) -> Slot {
        self.latest().0
    }

    /// Whether the latest committed configuration records the disk id of every voter, by which a voter whose disk was wiped can be
    /// recognised. That completes the group's bootstrap.
    pub fn is_pinned(&self) -> bool {
        self.known.first().is_some_and(|(_, membership)| membership.is_pinned())
    }

    /// Whether `node` votes in the latest committed configuration or in a later one.
    ///
    /// Such a node must be able to campaign. A leader that appended its own removal may be the only one to hold that entry, and then
    /// no other node can win against its longer log (Ongaro's Raft dissertation §4.2.2).
    pub fn may_matter(&self, node: NodeId) -> bool {
        self.known.iter().any(|(_, membership)| membership.votes(node))
    }

    #[inline]
    fn latest(&self) -> &(Slot, Arc<Membership>) {
        self.known.last().expect("a configuration is always in force")
    }

    /// Records that the log holds `membership` at `slot`, replacing those from `slot` on. Does nothing if that is already known.
    pub fn append(&mut self, slot: Slot, membership: Membership) {
        if !self.known.iter().any(|(at, known)| *at == slot && **known == membership) {
            self.truncate_from(slot);
            self.known.push((slot, Arc::new(membership)));
            self.version += 1;
        }
    }

    /// Records that `slot` was overwritten with an entry that is not a configuration, as Multi-Paxos does without truncating the log. If
    /// it held an uncommitted configuration, drops that one and all later ones.
    pub fn forget(&mut self, slot: Slot) {
        if self.known.iter().skip(1).any(|(at, _)| *at == slot) {
            self.truncate_from(slot);
        }
    }

    /// Drops the uncommitted configurations from `slot` on.
    pub fn truncate_from(&mut self, slot: Slot) {
        while self.known.len() > 1 && self.slot() >= slot {
            self.known.pop();
            self.version += 1;
        }
    }

    /// Drops the configurations before the latest one at or below `commit`.
    pub fn commit(&mut self, commit: Slot) {
        while self.known.get(1).is_some_and(|(slot, _)| *slot <= commit) {
            self.known.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(node: u64) -> Membership {
        Membership::of([NodeId(node)])
    }

    #[test]
    fn the_latest_is_in_force_until_it_is_truncated() {
        let mut configurations = Configurations::new(Slot::ZERO, of(1));
        configurations.append(Slot(4), of(2));
        configurations.append(Slot(9), of(3));
        assert_eq!((&**configurations.current(), configurations.slot()), (&of(3), Slot(9)));
        configurations.truncate_from(Slot(10));
        assert_eq!(configurations.slot(), Slot(9), "slot 9 is below the truncation point");
        configurations.truncate_from(Slot(5));
        assert_eq!((&**configurations.current(), configurations.slot()), (&of(2), Slot(4)));
        configurations.truncate_from(Slot(1));
        assert_eq!(**configurations.current(), of(1));
    }

    #[test]
    fn a_committed_configuration_is_never_reverted() {
        let mut configurations = Configurations::new(Slot::ZERO, of(1));
        configurations.append(Slot(4), of(2));
        configurations.append(Slot(9), of(3));
        configurations.commit(Slot(8));
        configurations.truncate_from(Slot(1));
        assert_eq!((&**configurations.current(), configurations.slot()), (&of(2), Slot(4)));
    }
}
