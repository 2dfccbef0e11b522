//! A simulated operator, who changes the membership and transfers leadership during a run.

use bytes::Bytes;
use consensus::{AdminRequest, Change, Consensus};
use sim_kernel::Violation;
use sim_kernel::random::{self, Purpose};
use sim_kernel::schedule::{MemberChange, Target};
use types::NodeId;

use super::Cluster;
use crate::process::Incoming;

impl<P: Consensus> Cluster<P> {
    /// Asks for a change of membership. Not once a disk has rotted, unless a person has written the schedule for a baseline
    /// cluster: whoever removes the healthy then, removes the last copy.
    pub(crate) fn change_members(
        &mut self,
        key: u64,
        who: Target,
        change: MemberChange,
    ) -> Result<(), Violation> {
        let Some(node) = self.resolve(who).first().copied() else { return Ok(()) };
        if !self.options.baseline && self.nodes.values().any(|node| node.was_rotten()) {
            return Ok(());
        }
        let context = Bytes::from(format!("n{}", node.0));
        let changes = match change {
            MemberChange::Add => vec![Change::AddVoter { node, context }],
            MemberChange::AddLearner => vec![Change::AddLearner { node, context }],
            MemberChange::Promote => vec![Change::Promote { node }],
            MemberChange::Remove => vec![Change::Remove { node }],
            MemberChange::Describe => vec![Change::Describe { node, context }],
            MemberChange::Replace(old) => vec![Change::Promote { node }, Change::Remove { node: old }],
        };
        self.errand(key, AdminRequest::Reconfigure(changes))
    }

    /// Asks for another leader.
    pub(crate) fn transfer_leadership(&mut self, key: u64, to: Target) -> Result<(), Violation> {
        let to = match to {
            Target::All => None,
            _ => self.resolve(to).first().copied(),
        };
        self.errand(key, AdminRequest::TransferLeadership(to))
    }

    /// The operator asks the leader, or now and then, but not in a baseline cluster, anybody.
    fn errand(&mut self, key: u64, errand: AdminRequest) -> Result<(), Violation> {
        let mut rng = random::rng(self.shared.seed, Purpose::Operator, [key, 0, 0]);
        let all: Vec<NodeId> = self.nodes.keys().copied().collect();
        let anybody = rng.pick(&all).copied();
        let asked =
            if rng.below(4) == 0 && !self.options.baseline { anybody } else { self.leader().or(anybody) };
        let Some(asked) = asked else { return Ok(()) };
        let now = self.shared.now();
        self.shared.oracle.memberships.record_request(now);
        self.with_process(asked, |process, shared| {
            process.take(Incoming::AdminRequest(errand), shared);
            Ok(())
        })
    }
}
