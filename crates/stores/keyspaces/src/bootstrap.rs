//! Replaces a new group whose bootstrap cannot finish, because one of its initial replicas may not vote.
//!
//! A bootstrap needs the vote of every initial replica. A replica on an old or damaged disk votes again only once a leader has repaired
//! it, and no leader is elected without that vote. A group that is not ready has served no client, so replacing it loses nothing.

use keyspace_catalog::{Catalog, GroupId};
use sim_hooks::{planted, reached};

use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;

/// Returns whether this member blocks a bootstrap in `glanced`, which may be outdated.
pub(crate) async fn restart_blocked(keyspaces: &Keyspaces, glanced: &Catalog) -> Result<bool, KeyspaceError> {
    planted!(BootstrapWaitsForOldDisk => return Ok(false));
    let blocked = blocked_groups(keyspaces, glanced);
    if blocked.is_empty() {
        return Ok(false);
    }
    // A group that has become ready since the glance is left as it is. If it does so from now on, the catalog is not replaced.
    let (generation, seen) = keyspaces.observe(&|_, _| false).await?;
    let mut next = seen.catalog.clone();
    for id in blocked {
        next = next.with_new_bootstrap(id, &seen.members).unwrap_or(next);
    }
    if next != seen.catalog && keyspaces.replace_catalog(generation, &next).await? {
        reached!("a new group is replaced because a replica may not vote");
        tracing::info!("replaced the new groups that waited for a vote which this member's disk cannot give");
    }
    Ok(true)
}

fn blocked_groups(keyspaces: &Keyspaces, catalog: &Catalog) -> Vec<GroupId> {
    let mut blocked = Vec::new();
    // The replicas of a memory-only keyspace have no disk, and `memory_only` looks after their votes.
    for (_, listed) in
        catalog.groups().filter(|(keyspace, group)| !group.is_ready() && !keyspace.is_memory_only())
    {
        let Some(own) = keyspaces.group(listed.id) else { continue };
        let is_initial = listed.initial_members.iter().any(|member| member.id == own.node.replica_id());
        if is_initial && own.node.is_recovering() {
            blocked.push(listed.id);
        }
    }
    blocked
}
