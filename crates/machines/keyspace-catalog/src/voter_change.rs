//! Whether an operator may change the cluster's voters now. One change has to reach every group before the next begins.

use types::NodeId;

use crate::catalog::Catalog;
use crate::error::PlacementError;
use crate::member::{Member, find, votes};
use crate::reconcile::Observation;
use crate::topology::Topology;

/// Why the voters cannot be changed now. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VoterChangeError {
    /// Another removal is not finished.
    #[error("member {:x} is still being removed from the keyspaces", .0.0)]
    Removing(NodeId),
    /// An earlier addition has not reached a keyspace.
    #[error("member {:x} has not caught up in keyspace {keyspace:?}", member.0)]
    Behind {
        /// The keyspace.
        keyspace: String,
        /// The member that votes in group 0, and not there.
        member: NodeId,
    },
    /// A keyspace's members could not be read.
    #[error("keyspace {0:?} is not available")]
    Unavailable(String),
    /// There is no such member.
    #[error("there is no member {:x}", .0.0)]
    Unknown(NodeId),
    /// A group would be left without a voter.
    #[error("the last voter cannot be removed")]
    LastVoter,
    /// A group would be left without a quorum.
    #[error("too few of the remaining voters can be reached")]
    Unhealthy,
    /// A placed group with a replica on the member has no quorum to move it.
    #[error("keyspace {0:?} has no quorum; bring its members back, or run `althing keyspace repair {0}`")]
    NoQuorum(String),
    /// A ring takes over a member's keys only while all of its members answer.
    #[error("keyspace {keyspace:?} cannot take over the keys while member {:x} is down; start or remove that one first", member.0)]
    RingMemberDown {
        /// The keyspace.
        keyspace: String,
        /// The member that is down.
        member: NodeId,
    },
    /// Until a new replica is filled, another removal could take the last copy of a key.
    #[error("member {:x} is still copying the keys of keyspace {keyspace:?}; try again when `althing doctor` no longer reports that", member.0)]
    Joining {
        /// The eventual keyspace.
        keyspace: String,
        /// The member with the new replica.
        member: NodeId,
    },
    /// The member is up, and the others cannot take its replicas.
    #[error(transparent)]
    Placement(#[from] PlacementError),
}

impl Observation {
    /// Checks that a voter may be added, or a learner promoted.
    ///
    /// # Errors
    /// [`VoterChangeError`] while an earlier change is unfinished.
    pub fn check_new_voter(&self) -> Result<(), VoterChangeError> {
        if let Some(member) = self.catalog.leaving() {
            return Err(VoterChangeError::Removing(member));
        }
        for (keyspace, current) in self.ready_configurations()? {
            if let Some(member) =
                self.members.iter().find(|member| member.is_voter && !votes(&current, member.id))
            {
                return Err(VoterChangeError::Behind { keyspace: keyspace.to_owned(), member: member.id });
            }
        }
        Ok(())
    }

    /// Returns the catalog that begins the removal of `member`.
    ///
    /// A member that does not vote everywhere yet may always go: it may never catch up, and would block every other change. A member that
    /// is down may go even if nobody can take its replicas, so that a new member can take its address. One that is up hands over
    /// the keys of its rings first, unless the removal is repeated while it is down.
    ///
    /// # Errors
    /// [`VoterChangeError`] while an earlier change is unfinished, or if a group would lose its quorum.
    pub fn begin_removal(
        &self,
        member: NodeId,
        is_reachable: impl Fn(NodeId) -> bool,
    ) -> Result<Catalog, VoterChangeError> {
        find(&self.members, member).ok_or(VoterChangeError::Unknown(member))?;
        match self.catalog.leaving() {
            Some(leaving) if leaving == member && is_reachable(member) => return Ok(self.catalog.clone()),
            Some(leaving) if leaving == member => return Ok(self.catalog.clone().without_handover(member)),
            Some(other) => return Err(VoterChangeError::Removing(other)),
            None => {}
        }
        // A rebuild cannot drop its replica while another voter is down, so that voter's removal must not wait for it.
        let seen = if is_reachable(member) { self } else { &self.without_rebuilds_of_working_replicas() };
        let mut configurations = vec![self.members.clone()];
        configurations.extend(seen.ready_configurations()?.into_iter().map(|(_, current)| current));
        if configurations.iter().all(|current| votes(current, member)) {
            seen.check_new_voter()?;
        }
        for current in configurations.iter().filter(|current| votes(current, member)) {
            check_quorum_without(current, member, &is_reachable)?;
        }
        for (keyspace, group) in self.catalog.placed_groups().filter(|(_, group)| group.is_ready()) {
            // A memory-only group that lacks the votes is emptied once the member is leaving, which needs only answers.
            let counts = |host| {
                is_reachable(host) && (keyspace.is_memory_only() || self.signals.fault(group, host).is_none())
            };
            if group.replica_on(member).is_some() && !group.has_quorum(counts) {
                return Err(VoterChangeError::NoQuorum(keyspace.name.clone()));
            }
        }
        let catalog = self.catalog.with_leaving(member, &self.members);
        if !is_reachable(member) {
            return Ok(catalog.without_handover(member));
        }
        check_handover(&catalog, member, &is_reachable)?;
        let next = Topology { catalog, members: self.members.clone() };
        next.check_evacuation(member)?;
        next.check_room_without(member, &self.live, &self.signals)?;
        Ok(next.catalog)
    }

    fn without_rebuilds_of_working_replicas(&self) -> Observation {
        let mut seen = self.clone();
        for group in seen.catalog.groups_mut() {
            if group.source().is_some_and(|source| self.signals.fault(group, source.member).is_none()) {
                group.moving = None;
            }
        }
        seen
    }

    /// The members of each ready group that runs on every member, with the name of its keyspace.
    fn ready_configurations(&self) -> Result<Vec<(&str, Vec<Member>)>, VoterChangeError> {
        let mut configurations = Vec::new();
        for (keyspace, group) in self.unplaced_groups() {
            let unavailable = || VoterChangeError::Unavailable(keyspace.name.clone());
            configurations.push((&keyspace.name[..], self.members_of(group).ok_or_else(unavailable)?));
        }
        Ok(configurations)
    }
}

/// A handover that cannot end would block the removal of the member that it waits for.
fn check_handover(
    catalog: &Catalog,
    leaving: NodeId,
    is_reachable: impl Fn(NodeId) -> bool,
) -> Result<(), VoterChangeError> {
    for keyspace in catalog.keyspaces() {
        let Some(ring) = keyspace.ring.as_ref().filter(|ring| ring.handing_over.contains(&leaving)) else {
            continue;
        };
        if let Some(&member) =
            ring.hosts.iter().chain(&ring.handing_over).find(|member| !is_reachable(**member))
        {
            return Err(VoterChangeError::RingMemberDown { keyspace: keyspace.name.clone(), member });
        }
    }
    Ok(())
}

fn check_quorum_without(
    current: &[Member],
    leaving: NodeId,
    is_reachable: impl Fn(NodeId) -> bool,
) -> Result<(), VoterChangeError> {
    let voters: Vec<_> = current.iter().filter(|member| member.is_voter && member.id != leaving).collect();
    let reachable = voters.iter().filter(|member| is_reachable(member.id)).count();
    match voters.len() {
        0 => Err(VoterChangeError::LastVoter),
        count if reachable <= count / 2 => Err(VoterChangeError::Unhealthy),
        _ => Ok(()),
    }
}
