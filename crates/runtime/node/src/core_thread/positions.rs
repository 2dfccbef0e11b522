//! Keeps track of how far the replicas hold the log, so that one that returns with less is found to have an old disk.
//!
//! A leader knows what its followers have acknowledged. Nobody knows that of the leader, or of a PBFT replica, so those say it themselves.
//! Both happen with the heartbeats, and so cost no packet and keep no idle group awake.

use consensus::{Dest, FaultModel, Lane};
use member_starts::Position;
use transport::answer_frame;
use types::{Slot, Wire};

use super::CoreThread;
use crate::driven::Driven;
use crate::errors::NodeError;
use crate::shared::POSITION;

impl<P: Driven> CoreThread<P> {
    /// An old disk has voted unnoticed. The outputs are dropped, since the leader's read index says nothing about this state.
    #[cold]
    pub(super) fn stop_diverged(&mut self, slot: Slot) {
        tracing::error!(
            keyspace = self.shared.keyspace,
            %slot,
            "the leader lacks entries that this replica has committed, so acknowledged writes are lost: \
             a member has probably voted on an old copy of its disk"
        );
        let path = self.shared.member_dir.as_deref().map(|it| it.display().to_string()).unwrap_or_default();
        self.shared.fail(NodeError::Diverged { path, slot });
        self.shared.halt();
    }

    /// Call it before the core's timer, at which a leader may step down and forget its followers.
    pub(super) fn share_positions(&mut self) {
        let is_reporter = self.was_leading || P::CAPABILITIES.fault == FaultModel::Byzantine;
        if !is_reporter {
            return;
        }
        let starts = self.peers.starts();
        let (group, status) = (self.shared.cluster_id(), self.core.status());
        // Only committed entries count, because a later leader may truncate the others.
        self.core.visit_matched(&mut |replica, matched| {
            let slot = matched.min(status.committed);
            // A new leader knows nothing of a follower that is down, and must not erase what was known.
            if slot > Slot::ZERO {
                starts.acknowledged(self.shared.host_of(replica), Position { group, replica, slot });
            }
        });
        let held = status.durable.min(status.committed);
        if std::mem::replace(&mut self.reported_position, held) != held {
            let others = status.membership.members.keys().copied().filter(|node| *node != self.shared.id);
            let frame = answer_frame(POSITION, &held.to_bytes());
            self.outbox.push(&Dest::Nodes(others.collect()), Lane::Control, &frame);
        }
    }
}
