//! A group's membership: who votes, what counts as a quorum, and how both change.
//!
//! ```text
//!   C_old ──change──▶ C_old,new  (joint: a majority of each)  ──committed──▶ C_new
//! ```
//!
//! A change to the set of voters passes through a joint configuration. Learners are added and removed in one step.
//!
//! Invariants, asserted when a membership is derived from another:
//!
//! - `OutgoingAreMembers`: every outgoing voter is still a member, so the leader keeps replicating to it.
//! - `SettlingKeepsVoters`: leaving a joint configuration does not change the voters of its new half.
//!
//! # Source
//! Raft (Ongaro & Ousterhout 2014) §6; learners: Ongaro's dissertation §4.2.1.

use std::collections::BTreeSet;

use bytes::Bytes;
use types::{NodeId, Reader, Wire, WireError, assert_invariant};

use crate::{FaultModel, NodeMap};

/// The members of a group at one position in its log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    /// All members, by id.
    pub members: NodeMap<Member>,
    /// In a joint configuration, the voters of the old configuration; a quorum needs a majority of them too. Otherwise empty.
    pub outgoing: BTreeSet<NodeId>,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    /// Whether it votes.
    pub standing: Standing,
    /// The random number that identifies its disk, or 0 while that is unknown. A replica with the same id and another incarnation has
    /// lost its disk, and with it its votes and acknowledgements, so it does not count as this member.
    pub incarnation: u64,
    /// The server's data about the member, such as its name and addresses. Opaque to the protocol.
    pub context: Bytes,
}

/// Whether a member votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Standing {
    /// It votes.
    Voter,
    /// It receives the log and does not vote.
    Learner,
    /// A learner that is made a voter as soon as it has caught up.
    Joining,
    /// It is being removed: it still votes in the old half of a joint configuration.
    Leaving,
}

/// A change to one member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// Add a member that does not vote.
    AddLearner {
        /// An id that was never used before in this group.
        node: NodeId,
        /// As [`Member::context`].
        context: Bytes,
    },
    /// Add a learner that is promoted automatically once it has caught up, so that no quorum waits for an empty replica.
    AddVoter {
        /// An id that was never used before in this group.
        node: NodeId,
        /// As [`Member::context`].
        context: Bytes,
    },
    /// Make a learner a voter; refused unless it has caught up.
    Promote {
        /// The learner.
        node: NodeId,
    },
    /// Make a voter a learner. Applied to a learner, it only cancels any automatic promotion.
    Demote {
        /// The voter.
        node: NodeId,
    },
    /// Remove a member permanently.
    Remove {
        /// The member.
        node: NodeId,
    },
    /// Replace a member's [`Member::context`].
    Describe {
        /// The member.
        node: NodeId,
        /// As [`Member::context`].
        context: Bytes,
    },
}

/// Why a membership change is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum ChangeRefusal {
    /// An earlier change is still under way.
    #[error("another change of membership is under way")]
    Pending,
    /// This member already has the id, or the context, of the one that is added.
    #[error("member {0} exists already")]
    Exists(NodeId),
    /// There is no such member.
    #[error("there is no member {0}")]
    Unknown(NodeId),
    /// Only a learner can be promoted.
    #[error("member {0} is not a learner")]
    NotLearner(NodeId),
    /// The learner lags too far to be promoted.
    #[error("member {0} has not caught up with the leader")]
    NotCaughtUp(NodeId),
    /// No voter would remain.
    #[error("the last voter cannot be removed")]
    LastVoter,
    /// The leader has not recently heard from a quorum of the new configuration.
    #[error("too few of the remaining voters can be reached")]
    Unhealthy,
}

impl Membership {
    /// Returns a membership of these voters, with unknown incarnations.
    pub fn of(voters: impl IntoIterator<Item = NodeId>) -> Membership {
        let member = |node| (node, Member::new(Standing::Voter, Bytes::new()));
        Membership { members: voters.into_iter().map(member).collect(), outgoing: BTreeSet::new() }
    }

    /// Returns a membership of these voters, each with its [`Member::incarnation`].
    pub fn of_disks(voters: impl IntoIterator<Item = (NodeId, u64)>) -> Membership {
        let voter = |incarnation| Member { incarnation, ..Member::new(Standing::Voter, Bytes::new()) };
        let members = voters.into_iter().map(|(node, incarnation)| (node, voter(incarnation))).collect();
        Membership { members, outgoing: BTreeSet::new() }
    }

    /// Returns a member's incarnation, if it is known.
    #[inline]
    pub fn disk(&self, node: NodeId) -> Option<u64> {
        self.members.get(&node).map(|member| member.incarnation).filter(|incarnation| *incarnation != 0)
    }

    /// Whether the incarnation of every voter, including the outgoing ones, is known.
    pub fn is_pinned(&self) -> bool {
        self.voters().chain(self.outgoing.iter().copied()).all(|node| self.disk(node).is_some())
    }

    /// The voters. In a joint configuration, these are the voters of the new half.
    #[inline]
    pub fn voters(&self) -> impl Iterator<Item = NodeId> + Clone + '_ {
        self.with(Standing::Voter)
    }

    /// The learners, including those that wait for automatic promotion.
    pub fn learners(&self) -> impl Iterator<Item = NodeId> + '_ {
        let is_learner = |member: &Member| matches!(member.standing, Standing::Learner | Standing::Joining);
        self.members.iter().filter(move |(_, member)| is_learner(member)).map(|(node, _)| *node)
    }

    /// The members of one standing.
    #[inline]
    pub fn with(&self, standing: Standing) -> impl Iterator<Item = NodeId> + Clone + '_ {
        self.members
            .as_slice()
            .iter()
            .filter(move |(_, member)| member.standing == standing)
            .map(|(node, _)| *node)
    }

    /// Whether this node votes in either configuration.
    #[inline]
    pub fn votes(&self, node: NodeId) -> bool {
        self.standing(node) == Some(Standing::Voter) || self.outgoing.contains(&node)
    }

    /// A node's standing, or `None` if it is not a member.
    #[inline]
    pub fn standing(&self, node: NodeId) -> Option<Standing> {
        self.members.get(&node).map(|member| member.standing)
    }

    /// Whether this is a joint configuration.
    #[inline]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether the nodes that satisfy `has` form a majority of the voters, in both halves if the configuration is joint.
    pub fn is_quorum(&self, has: impl Fn(NodeId) -> bool) -> bool {
        // `false < true`, so the greatest value that a quorum has reached is `true` exactly if a quorum satisfies `has`.
        self.quorum_value(has).unwrap_or(false)
    }

    /// As [`is_quorum`](Membership::is_quorum), with the quorum size of the given fault model.
    pub fn is_quorum_of(&self, fault: FaultModel, has: impl Fn(NodeId) -> bool) -> bool {
        let is_quorum = |voters: &mut dyn Iterator<Item = NodeId>| {
            let (all, with) = voters.fold((0, 0), |(all, with), node| (all + 1, with + u64::from(has(node))));
            with >= fault.quorum(all)
        };
        is_quorum(&mut self.voters()) && (!self.is_joint() || is_quorum(&mut self.outgoing.iter().copied()))
    }

    /// The greatest value, such as a replicated log position, that a quorum has reached; `None` if there are no voters.
    ///
    /// The order of the voters does not matter.
    ///
    /// # Source
    /// Raft §5.3 and Figure 2, "Rules for Servers: Leaders"; §6 for joint configurations.
    pub fn quorum_value<T: Ord + Copy>(&self, value: impl Fn(NodeId) -> T) -> Option<T> {
        let new = majority_value(self.voters().map(&value))?;
        match self.is_joint() {
            true => Some(new.min(majority_value(self.outgoing.iter().copied().map(&value))?)),
            false => Some(new),
        }
    }

    /// Returns the membership that results from `changes`. It is joint if the set of voters changes.
    ///
    /// # Errors
    /// A change is invalid, or this configuration is still joint. The caller must check that a promoted learner has caught up, and that
    /// enough voters are reachable.
    pub fn changed(&self, changes: &[Change]) -> Result<Membership, ChangeRefusal> {
        if self.is_joint() {
            return Err(ChangeRefusal::Pending);
        }
        let mut next = self.clone();
        changes.iter().try_for_each(|change| next.change(change, self))?;
        if next.voters().next().is_none() {
            return Err(ChangeRefusal::LastVoter);
        }
        if !next.voters().eq(self.voters()) {
            next.outgoing = self.voters().collect();
        } else {
            // The voters stay the same, so no joint configuration follows and removed members can go at once.
            next.members.retain(|_, member| member.standing != Standing::Leaving);
        }
        assert_invariant!(
            next.outgoing.iter().all(|node| next.members.contains_key(node)),
            OutgoingAreMembers,
            "outgoing voters {:?}, members {:?}",
            next.outgoing,
            next.members.keys()
        );
        Ok(next)
    }

    /// Returns the membership that follows a joint configuration: its new half alone.
    #[must_use]
    pub fn settled(&self) -> Membership {
        let mut next = self.clone();
        next.outgoing.clear();
        next.members.retain(|_, member| member.standing != Standing::Leaving);
        assert_invariant!(next.voters().eq(self.voters()), SettlingKeepsVoters, "{self:?} became {next:?}");
        next
    }

    /// Applies one of several changes that take effect together. `before` is the membership before the first of them.
    fn change(&mut self, change: &Change, before: &Membership) -> Result<(), ChangeRefusal> {
        match change {
            Change::AddLearner { node, context } => self.add(*node, Standing::Learner, context),
            Change::AddVoter { node, context } => self.add(*node, Standing::Joining, context),
            Change::Promote { node } => match &mut self.member(*node)?.standing {
                standing @ (Standing::Learner | Standing::Joining) => {
                    *standing = Standing::Voter;
                    Ok(())
                }
                Standing::Voter | Standing::Leaving => Err(ChangeRefusal::NotLearner(*node)),
            },
            Change::Demote { node } => {
                self.member(*node)?.standing = Standing::Learner;
                Ok(())
            }
            Change::Remove { node } => {
                let member = self.member(*node)?;
                // The joint configuration needs the old voters, even one that an earlier change in the same list demoted.
                if before.votes(*node) || matches!(member.standing, Standing::Voter | Standing::Leaving) {
                    member.standing = Standing::Leaving;
                } else {
                    self.members.remove(node);
                }
                Ok(())
            }
            Change::Describe { node, context } => {
                self.member(*node)?.context = context.clone();
                Ok(())
            }
        }
    }

    fn add(&mut self, node: NodeId, standing: Standing, context: &Bytes) -> Result<(), ChangeRefusal> {
        if self.members.contains_key(&node) {
            return Err(ChangeRefusal::Exists(node));
        }
        // The context is the member's address. A request that is repeated with a new id must not add it twice.
        let twin = self.members.iter().find(|(_, member)| !context.is_empty() && member.context == *context);
        if let Some((twin, _)) = twin {
            return Err(ChangeRefusal::Exists(*twin));
        }
        self.members.insert(node, Member::new(standing, context.clone()));
        Ok(())
    }

    fn member(&mut self, node: NodeId) -> Result<&mut Member, ChangeRefusal> {
        self.members.get_mut(&node).ok_or(ChangeRefusal::Unknown(node))
    }
}

impl Member {
    /// Returns a member whose incarnation is not known yet.
    pub fn new(standing: Standing, context: Bytes) -> Member {
        Member { standing, incarnation: 0, context }
    }
}

/// The greatest value that a majority has reached. A leader asks after every acknowledgement, so usual groups need no allocation.
fn majority_value<T: Ord + Copy>(mut values: impl Iterator<Item = T>) -> Option<T> {
    const USUAL_VOTERS_MAX: usize = 7;
    let of = |values: &mut [T]| {
        values.sort_unstable_by(|a, b| b.cmp(a));
        // In descending order, the values up to and including this index are a majority.
        values[values.len() / 2]
    };
    let mut usual = [values.next()?; USUAL_VOTERS_MAX];
    for count in 1..USUAL_VOTERS_MAX {
        match values.next() {
            Some(value) => usual[count] = value,
            None => return Some(of(&mut usual[..count])),
        }
    }
    Some(of(&mut Vec::from_iter(usual.into_iter().chain(values))))
}

/// Encodes the member count; each member's id, standing, incarnation and context; and then the outgoing voters.
impl Wire for Membership {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.members.len() as u32).encode(out);
        for (node, member) in &self.members {
            node.encode(out);
            member.encode(out);
        }
        self.outgoing.iter().copied().collect::<Vec<_>>().encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        let mut members: Vec<(NodeId, Member)> = Vec::new();
        for _ in 0..u32::decode(input)? {
            members.push((NodeId::decode(input)?, Member::decode(input)?));
        }
        let outgoing = Vec::<NodeId>::decode(input)?;
        // Accept only the canonical order, because replicas compare their states byte by byte.
        let ascends = |ids: &mut dyn Iterator<Item = NodeId>| ids.is_sorted_by(|a, b| a < b);
        if !ascends(&mut members.iter().map(|(node, _)| *node)) || !ascends(&mut outgoing.iter().copied()) {
            return Err(WireError::Range { what: "order of members" });
        }
        Ok(Membership { members: members.into_iter().collect(), outgoing: outgoing.into_iter().collect() })
    }
}

impl Wire for Member {
    fn encode(&self, out: &mut Vec<u8>) {
        self.standing.encode(out);
        self.incarnation.encode(out);
        self.context.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(Member {
            standing: Standing::decode(input)?,
            incarnation: u64::decode(input)?,
            context: Bytes::decode(input)?,
        })
    }
}

types::wire_enum!(Standing as "standing" {
    0 => Voter,
    1 => Learner,
    2 => Joining,
    3 => Leaving,
});

types::wire_enum!(Change as "change of membership" {
    0 => AddLearner { node, context },
    1 => AddVoter { node, context },
    2 => Promote { node },
    3 => Remove { node },
    4 => Describe { node, context },
    5 => Demote { node },
});

types::wire_enum!(ChangeRefusal as "refused change" {
    0 => Pending,
    1 => Exists(node),
    2 => Unknown(node),
    3 => NotLearner(node),
    4 => NotCaughtUp(node),
    5 => LastVoter,
    6 => Unhealthy,
});

#[cfg(test)]
mod tests;
