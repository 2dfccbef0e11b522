//! Keeps the stored peer URLs in step with members that move.
//!
//! ```text
//!   a new process announces its URLs ──▶ peers dial it there ──▶ group 0's URLs are updated ──▶ the other groups
//!   --initial-cluster ──▶ further addresses to dial, for a member whose peers have moved too
//! ```
//!
//! Dialling a wrong address is harmless, because a connection names the member that it wants. A stored URL is replaced only if the member
//! does not answer there, and only by one at which another member has reached it. So a URL of a proxy stays, and a flag that was left at its
//! default changes nothing.

mod legacy;

use std::collections::{BTreeMap, BTreeSet};

use consensus::Change;
use member_starts::Announcement;
use node::{Feature, MemberContext, MemberInfo};
use types::{NodeId, Wire};

use crate::cluster::Keyspaces;

/// For each member, the lists of URLs at which it may be now.
type Candidates = BTreeMap<NodeId, Vec<Vec<String>>>;

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    let default = keyspaces.default_store();
    let mut candidates = candidates(&keyspaces.0.config, default.id(), &default.members());
    for (member, lists) in &candidates {
        default.transport().suggest(*member, lists.concat());
    }
    let mut introduced = BTreeSet::new();
    let mut checked = BTreeMap::new();
    loop {
        tokio::time::sleep(keyspaces.scaled(keyspaces.0.config.election_timeout)).await;
        if keyspaces.has(Feature::MemberStarts) {
            store_announced_urls(&keyspaces, &mut checked).await;
        } else if !candidates.is_empty() && default.is_serving() && default.trusts_peers() {
            legacy::update_stored_urls(&keyspaces, &mut candidates).await;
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

/// Compares each new process's URLs with the stored ones. It does so once, because `members update` may name an address ahead of a move.
async fn store_announced_urls(keyspaces: &Keyspaces, checked: &mut BTreeMap<NodeId, u64>) {
    let default = keyspaces.default_store();
    // Until it has replayed its log, a member has outdated URLs, and a peer may have moved back to those.
    if !default.is_serving() {
        return;
    }
    let followed = default.transport().starts().followed();
    let members = default.members();
    checked.retain(|id, _| followed.contains_key(id));
    for member in members {
        let Some(start) = followed.get(&member.id) else { continue };
        if checked.get(&member.id) == Some(&start.process) {
            continue;
        }
        let is_first = start.history.latest().is_none_or(|latest| latest.number == 1);
        // The leader checks the others, and they check the leader.
        let is_checker = default.leader().is_some_and(|leader| [default.id(), member.id].contains(&leader));
        let is_done = is_first
            || start.peer_urls == member.peer_urls
            || (is_checker && store_if_moved(keyspaces, &member, start).await);
        if is_done {
            checked.insert(member.id, start.process);
        }
    }
}

/// Returns whether the member answers at its stored URLs now.
async fn store_if_moved(keyspaces: &Keyspaces, member: &MemberInfo, start: &Announcement) -> bool {
    let default = keyspaces.default_store();
    if !default.transport().is_connected(member.id) {
        return false;
    }
    let answers_at = |urls: Vec<String>| {
        let peers = default.transport().clone();
        let id = member.id;
        let process = start.process;
        let found = supervisor::spawn_blocking(move || peers.process_at(id, &urls));
        async move { matches!(found.await, Ok(Ok(found)) if found == process) }
    };
    if answers_at(member.peer_urls.clone()).await {
        return true;
    }
    let urls = &start.peer_urls;
    let change = [Change::Describe { node: member.id, context: MemberContext::at(urls.clone()).to_bytes() }];
    let is_stored =
        answers_at(urls.clone()).await && default.reconfigure(&change, keyspaces.timeout()).await.is_ok();
    if is_stored {
        tracing::info!(member = member.name, ?urls, "updated the peer URLs of a member that has moved");
    }
    is_stored
}

/// A group follows group 0's URLs only through its leader. One without a leader is told them directly.
fn reconnect_groups(keyspaces: &Keyspaces, introduced: &mut BTreeSet<(u64, NodeId, Vec<String>)>) {
    let mut leaderless = keyspaces.groups();
    leaderless.retain(|group| group.node.leader().is_none());
    if leaderless.is_empty() {
        return introduced.clear();
    }
    let catalog = keyspaces.catalog();
    let members = keyspaces.default_store().members();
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
