//! Where the shards of a keyspace are, as this member sees it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use keyspace_catalog::{Group, GroupId, Keyspace};
use types::NodeId;

use crate::cluster::{Keyspaces, Running};
use crate::error::KeyspaceError;
use crate::group::RunningGroup;

/// A ready keyspace other than `default`, whether or not this member hosts any of it.
#[derive(Clone, Debug)]
pub struct LocatedKeyspace {
    /// Its entry in the catalog.
    pub keyspace: Keyspace,
    /// One for each shard, in order.
    pub shards: Vec<ShardLocation>,
}

/// Where one shard is served.
#[derive(Clone, Debug)]
pub struct ShardLocation {
    /// Its group.
    pub group: GroupId,
    /// This member's replica, if requests should go to it. One that is being moved here or away is used only while it leads.
    pub local: Option<Arc<RunningGroup>>,
    /// The members that requests should go to, ascending.
    pub hosts: Vec<NodeId>,
    /// Its leader, as far as it is known.
    pub leader: Option<NodeId>,
}

impl Running {
    pub(crate) fn ready_keyspace(&self, name: &str) -> Option<&Keyspace> {
        self.catalog.as_ref()?.keyspace(name).filter(|keyspace| keyspace.is_ready())
    }

    /// As [`ShardLocation::local`].
    pub(crate) fn serving(&self, keyspace: &Keyspace, group: &Group) -> Option<&Arc<RunningGroup>> {
        let running = self.group(group.id)?;
        let is_host = !keyspace.is_placed() || group.hosts().contains(&running.replica.member);
        (group.is_ready() && (is_host || running.is_leader())).then_some(running)
    }

    fn locate(&self, name: &str) -> Option<LocatedKeyspace> {
        let keyspace = self.ready_keyspace(name)?;
        let shards = keyspace.groups.iter().map(|group| self.location(keyspace, group)).collect();
        Some(LocatedKeyspace { keyspace: keyspace.clone(), shards })
    }

    fn location(&self, keyspace: &Keyspace, group: &Group) -> ShardLocation {
        let local = self.serving(keyspace, group).cloned();
        let leader = match &local {
            Some(local) => local.node.leader(),
            None => self.leaders.get(&group.id).copied(),
        };
        ShardLocation { group: group.id, local, hosts: group.hosts(), leader }
    }
}

impl Keyspaces {
    /// The keyspace `name`, if it is ready. Never waits.
    pub fn locate(&self, name: &str) -> Option<LocatedKeyspace> {
        self.0.running.borrow().locate(name)
    }

    /// One shard of the keyspace `name`, if that is ready. Its cost does not depend on the number of shards. Never waits.
    pub fn locate_group(&self, name: &str, id: GroupId) -> Option<ShardLocation> {
        let running = self.0.running.borrow();
        let (keyspace, group) = running.catalog.as_ref()?.group(id)?;
        (keyspace.name == name && keyspace.is_ready()).then(|| running.location(keyspace, group))
    }

    /// Waits until the keyspace `name` is ready, however long it takes until somebody creates it.
    pub fn wait_until_ready<'a>(&'a self, name: &'a str) -> BoxFuture<'a, LocatedKeyspace> {
        Box::pin(async move {
            let mut running = self.0.running.subscribe();
            loop {
                if let Some(located) = running.borrow_and_update().locate(name) {
                    return located;
                }
                running.changed().await.ok(); // the sender lives in `self`
            }
        })
    }

    /// The keyspace `name`, other than `default`. One that was just created through another member is waited for.
    ///
    /// # Errors
    /// It does not exist, or is not ready in time.
    pub fn locate_current<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<LocatedKeyspace, KeyspaceError>> {
        Box::pin(async move {
            if let Some(located) = self.locate(name) {
                return Ok(located);
            }
            self.current_catalog()
                .await?
                .keyspace(name)
                .ok_or_else(|| KeyspaceError::NotFound(name.to_owned()))?;
            let located = tokio::time::timeout(self.timeout(), self.wait_until_ready(name)).await;
            located.map_err(|_| self.not_ready(name))
        })
    }

    /// The error for a keyspace that exists, and that this member does not serve yet.
    pub(crate) fn not_ready(&self, name: &str) -> KeyspaceError {
        let why = if self.is_starting() { ", which is still loading its keyspaces" } else { "" };
        KeyspaceError::Unavailable(format!("keyspace {name:?} is not ready on this member{why}"))
    }
}
