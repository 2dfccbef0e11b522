//! The configuration that a replica of a group other than group 0 starts with.

use std::sync::Arc;

use consensus::{Membership, Standing};
use consensus_dispatch::ProtocolNumber;
use keyspace_catalog::{Group, Keyspace, ListenerAddress, Member, Replica};
use node::{GroupConfig, MemberContext, ReplicaHosts, Storage};
use types::Wire;

use crate::cluster::Keyspaces;
use crate::directory;
use crate::observe::catalog_members;

/// Group 0's settings, with the identity, directory and protocol of another group.
///
/// A ready group has no initial members, so a member that has lost a group's files waits for the others instead of bootstrapping
/// an empty group.
pub(crate) fn group_config(
    keyspaces: &Keyspaces,
    keyspace: &Keyspace,
    group: &Group,
    replica: Replica,
    hosts: Arc<ReplicaHosts>,
) -> node::Config {
    let default = keyspaces.default_store();
    let mut config = keyspaces.0.config.clone();
    if keyspace.is_memory_only() {
        config.storage = Storage::Ephemeral;
    }
    if let Storage::Directory(path) = &mut config.storage {
        *path = directory::replica_directory(path, group.id, replica.serial);
    }
    config.consensus = ProtocolNumber(keyspace.protocol).name();
    let addresses = keyspaces.0.settings.addresses.iter().filter(|address| address.listener == keyspace.name);
    config.client_urls = addresses.map(client_url).collect();
    let is_initial_member = group.initial_members.iter().any(|member| member.id == replica.id());
    let known = match is_initial_member {
        true => membership(&group.initial_members),
        false => membership(&group.contacts(&catalog_members(&default.members()))),
    };
    config.group = Some(GroupConfig {
        keyspace: keyspace.name.clone(),
        cluster: keyspaces.cluster_id_of(group.id),
        member: replica.id(),
        hosts,
        is_initial_member,
        known,
    });
    config
}

fn client_url(address: &ListenerAddress) -> String {
    format!("{}://{}", if address.is_tls { "https" } else { "http" }, address.address)
}

fn membership(members: &[Member]) -> Membership {
    let voter = |member: &Member| {
        let context = MemberContext::at(member.peer_urls.clone()).to_bytes();
        (member.id, consensus::Member::new(Standing::Voter, context))
    };
    Membership { members: members.iter().map(voter).collect(), ..Membership::default() }
}
