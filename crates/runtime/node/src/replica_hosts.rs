//! Which member runs which replica of a group.
//!
//! No group accepts an id again that it has removed. So a replica that is moved to a member gets a new id, and can come back to a member
//! that had one before. Clients and operators know only member ids: a node's handle translates.

use std::collections::BTreeMap;
use std::sync::RwLock;

use types::NodeId;
use types::sync::IgnorePoison;

/// The members behind one group's replica ids. An id that is not recorded is its member's own.
#[derive(Debug, Default)]
pub struct ReplicaHosts(RwLock<BTreeMap<NodeId, NodeId>>);

impl ReplicaHosts {
    /// Records that `member` runs `replica`.
    pub fn insert(&self, replica: NodeId, member: NodeId) {
        self.0.write().ignore_poison().insert(replica, member);
    }

    pub(crate) fn member_of(&self, replica: NodeId) -> NodeId {
        self.0.read().ignore_poison().get(&replica).copied().unwrap_or(replica)
    }
}
