//! Finds the other members again after all of them have moved to new addresses.
//!
//! ```text
//!   --initial-cluster ──▶ further addresses to dial ──▶ group 0 has a leader ──▶ its members' URLs are updated ──▶ the other groups
//! ```
//!
//! Dialling a wrong address is harmless, because a connection names the member that it wants. A stored URL is replaced only by one at
//! which that member answers, and only by a member that has moved itself.

use std::collections::{BTreeMap, BTreeSet};

use consensus::Change;
use node::{MemberContext, MemberInfo, Version};
use types::{NodeId, Wire};

use crate::cluster::Keyspaces;

/// For each member, the lists of URLs at which it may be now.
type Candidates = BTreeMap<NodeId, Vec<Vec<String>>>;

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    let default = keyspaces.default_store();
    let mut candidates = candidates(&keyspaces.0.config, default.id(), &default.members());
    for (member, lists) in &candidates {
        default.transport().introduce(*member, lists.concat());
    }
    let mut introduced = BTreeSet::new();
    loop {
        tokio::time::sleep(keyspaces.scaled(keyspaces.0.config.election_timeout)).await;
        if !candidates.is_empty() && default.is_serving() && default.trusts_peers() {
            update_stored_urls(&keyspaces, &mut candidates).await;
        }
        reconnect_groups(&keyspaces, &mut introduced);
    }
}

/// Empty unless this member's own address differs from the stored one.
fn candidates(config: &node::Config, me: NodeId, stored: &[MemberInfo]) -> Candidates {
    let (own, listed): (Vec<_>, Vec<_>) =
        config.cluster.members.iter().partition(|it| it.name == config.name);
    let is_unmoved =
        |member: &MemberInfo| member.id == me && own.iter().any(|own| own.peer_urls == member.peer_urls);
    if stored.iter().any(is_unmoved) {
        return Candidates::new();
    }
    let of_member = |member: &MemberInfo| {
        // After a crash, the names may be only in the log.
        let is_named = listed.iter().any(|it| it.name == member.name);
        let possible = listed
            .iter()
            .filter(|it| (!is_named || it.name == member.name) && it.peer_urls != member.peer_urls);
        (member.id, possible.map(|it| it.peer_urls.clone()).collect::<Vec<_>>())
    };
    stored
        .iter()
        .filter(|member| member.id != me)
        .map(of_member)
        .filter(|(_, lists)| !lists.is_empty())
        .collect()
}

/// Keeps the candidates of the members that answer nowhere yet.
async fn update_stored_urls(keyspaces: &Keyspaces, candidates: &mut Candidates) {
    let default = keyspaces.default_store();
    let members = default.members();
    candidates.retain(|id, _| members.iter().any(|member| member.id == *id));
    for member in members {
        let Some(lists) = candidates.get(&member.id) else { continue };
        let at = |urls: &Vec<String>| MemberInfo { peer_urls: urls.clone(), ..member.clone() };
        let places: Vec<_> = [&member.peer_urls].into_iter().chain(lists).map(at).collect();
        let answers = keyspaces.ask_versions(&places, Version::UNBOUND).await;
        let Some(found) = answers.iter().position(Result::is_ok) else { continue };
        if found > 0 {
            let urls = places[found].peer_urls.clone();
            let change =
                Change::Describe { node: member.id, context: MemberContext::at(urls.clone()).to_bytes() };
            if default.reconfigure(&[change], keyspaces.timeout()).await.is_err() {
                continue;
            }
            tracing::info!(
                member = member.name,
                ?urls,
                "updated a member's peer URLs: it answers only where --initial-cluster says"
            );
        }
        candidates.remove(&member.id);
    }
}

/// A group follows group 0's URLs only through its leader. One without a leader is told them directly.
fn reconnect_groups(keyspaces: &Keyspaces, introduced: &mut BTreeSet<(u64, NodeId, Vec<String>)>) {
    let mut leaderless = keyspaces.groups();
    leaderless.retain(|group| group.node.leader().is_none());
    if leaderless.is_empty() {
        return introduced.clear();
    }
    let (catalog, members) = (keyspaces.catalog(), keyspaces.default_store().members());
    for group in leaderless {
        let Some((_, listed)) = catalog.group(group.id) else { continue };
        let known = group.node.members();
        for replica in listed.all_replicas() {
            let [old, new] = [&known, &members]
                .map(|all| all.iter().find(|it| it.id == replica.member).map(|it| &it.peer_urls));
            if let Some(urls) = new.filter(|_| old.is_some() && old != new)
                && introduced.insert((group.id.0, replica.id(), urls.clone()))
            {
                group.node.transport().introduce(replica.id(), urls.clone());
            }
        }
    }
}
