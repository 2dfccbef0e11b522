//! Reads from the catalog which slots the shards of a keyspace have, and where they run.

use bytes::Bytes;
use keyspaces::{GroupId, Keyspace, Keyspaces};
use redis_machine::reshard::Layout;
use types::{NodeId, Wire};

use crate::model::MODEL;
use crate::shard::Shard;

/// The layout of a Redis keyspace; `None` for another model, or a layout that this program cannot read.
pub fn layout_of(keyspace: &Keyspace) -> Option<Layout> {
    if keyspace.model != MODEL {
        return None;
    }
    if keyspace.layout.is_empty() {
        return Some(Layout::initial(keyspace.groups.len()));
    }
    let layout = Layout::from_bytes(Bytes::copy_from_slice(&keyspace.layout)).ok()?;
    (layout.group_count() == keyspace.groups.len()).then_some(layout)
}

/// Where a shard runs.
pub(crate) struct Replicas {
    /// This member's, if it has caught up and serves.
    pub(crate) local: Option<Shard>,
    /// The members that should have one.
    pub(crate) hosts: Vec<NodeId>,
    pub(crate) leader: Option<NodeId>,
}

impl Replicas {
    /// `None` if the group is not a shard of a ready keyspace, as far as this member knows.
    pub(crate) fn find(keyspaces: &Keyspaces, name: &str, group: GroupId) -> Option<Replicas> {
        let location = keyspaces.locate_group(name, group)?;
        let local = location
            .local
            .filter(|running| !running.is_draining())
            .and_then(|running| running.machine::<Shard>().cloned());
        Some(Replicas {
            local: local.filter(|shard| shard.node().waiting().is_none()),
            hosts: location.hosts,
            leader: location.leader,
        })
    }
}
