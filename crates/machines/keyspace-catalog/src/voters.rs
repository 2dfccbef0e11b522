//! Chooses the voters of group 0: at most five, spread over the zones. The other full members are learners that stand by.

use std::collections::BTreeSet;

use types::NodeId;

use crate::automation::Mode;
use crate::catalog::Catalog;
use crate::member::{Member, voter_ids};
use crate::reason::Reason;

/// The most voters of group 0 in a cluster with a catalog. Five survive two failures; more would only slow every commit down.
pub const VOTERS_MAX: usize = 5;

/// One change of group 0's voters. With both halves, the vote passes in one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct VoteChange {
    pub(crate) promote: Option<NodeId>,
    pub(crate) demote: Option<NodeId>,
}

impl Catalog {
    /// Why `demoted` loses its vote in group 0, or why a voter is added if nobody does.
    pub fn vote_reason(&self, demoted: Option<NodeId>) -> Reason {
        match demoted {
            None => Reason::TooFew,
            Some(voter) if self.leaving() == Some(voter) => Reason::Removal,
            Some(voter) if self.is_dead(voter) => Reason::Dead,
            Some(voter) if self.is_draining(voter) => Reason::Drain,
            Some(_) => Reason::Zones,
        }
    }

    /// The next change of group 0's voters. A drained voter keeps its vote until a learner can take it over.
    pub(crate) fn next_vote_change(&self, members: &[Member], live: &BTreeSet<NodeId>) -> Option<VoteChange> {
        let mut voters = voter_ids(members);
        let mut standbys = self.eligible();
        standbys.retain(|member| !voters.contains(member) && live.contains(member));
        let crowding = |voters: &[NodeId], member: NodeId| {
            voters.iter().filter(|voter| **voter != member && self.zone(**voter) == self.zone(member)).count()
        };
        let best_standby =
            |voters: &[NodeId]| standbys.iter().copied().min_by_key(|member| crowding(voters, *member));
        if voters.len() < VOTERS_MAX {
            return Some(VoteChange { promote: Some(best_standby(&voters)?), demote: None });
        }
        let worst = voters.iter().copied().max_by_key(|&voter| {
            let is_leaving = self.leaving() == Some(voter);
            (
                is_leaving,
                self.is_replaced(voter, live),
                self.is_draining(voter),
                crowding(&voters, voter),
                !live.contains(&voter),
            )
        })?;
        if voters.len() > VOTERS_MAX {
            return Some(VoteChange { promote: None, demote: Some(worst) });
        }
        voters.retain(|voter| *voter != worst);
        let successor = best_standby(&voters)?;
        let is_spread_better =
            self.mode() != Mode::Paused && crowding(&voters, successor) < crowding(&voters, worst);
        let must_go =
            self.leaving() == Some(worst) || self.is_draining(worst) || self.is_replaced(worst, live);
        (must_go || is_spread_better).then_some(VoteChange { promote: Some(successor), demote: Some(worst) })
    }
}
