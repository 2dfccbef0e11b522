//! Keeps the stored URLs in step with members that move, or that are cloned.
//!
//! ```text
//!   a new process announces its URLs ──▶ peers dial it there ──▶ group 0's URLs are updated ──▶ the other groups
//!   --initial-cluster ──▶ further addresses to dial, for a member whose peers have moved too
//! ```
//!
//! Dialling a wrong address is harmless, because a connection names the member that it wants. A stored URL is replaced only if the member
//! does not answer there, and only by one at which another member has reached it. So a URL of a proxy stays, and a flag that was left at its
//! default changes nothing. A sole member has no peer to do this, and stores its own URLs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use consensus::Change;
use etcd_machine::{Caller, Command};
use member_starts::Announcement;
use node::{MemberContext, MemberInfo};
use types::{NodeId, Wire};

use crate::cluster::Keyspaces;

/// For each member, the lists of URLs at which it may be now.
type Candidates = BTreeMap<NodeId, Vec<Vec<String>>>;

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    let default = keyspaces.default_store();
    for (member, lists) in candidates(&keyspaces.0.config, default.id(), &default.members()) {
        default.transport().suggest(member, lists.concat());
    }
    tokio::join!(follow_peers(&keyspaces), store_own_urls(&keyspaces));
}

async fn follow_peers(keyspaces: &Keyspaces) {
    let mut introduced = BTreeSet::new();
    let mut checked = BTreeMap::new();
    loop {
        tokio::time::sleep(keyspaces.scaled(keyspaces.0.config.election_timeout)).await;
        // Under PBFT the members never change.
        if keyspaces.default_store().trusts_peers() {
            store_announced_urls(keyspaces, &mut checked).await;
        }
        reconnect_groups(keyspaces, &mut introduced);
        restore_publication(keyspaces).await;
    }
}

/// A process publishes its name and client URLs when it starts. Under PBFT a clone can do so while its original goes on, and clients
/// would then be sent to the clone's address until the original restarts.
async fn restore_publication(keyspaces: &Keyspaces) {
    let (default, config) = (keyspaces.default_store(), &keyspaces.0.config);
    if !default.is_serving() {
        return;
    }
    // The members are not known while a checkpoint replaces the state.
    let Ok(members) = default.applied_members() else { return };
    let Some(stored) = members.iter().find(|member| member.id == default.id()) else { return };
    if stored.name == config.name && stored.client_urls == config.client_urls {
        return;
    }
    let own = etcd_machine::Member {
        id: stored.id.0,
        name: config.name.clone(),
        peer_urls: Vec::new(),
        client_urls: config.client_urls.clone(),
    };
    match default.propose(Command::PublishMember(own).by(Caller::Server), keyspaces.timeout()).await {
        Ok(_) => tracing::warn!(
            replaced = ?stored.client_urls,
            "another process had published itself as this member; published this one's client URLs again"
        ),
        Err(error) => tracing::debug!("this member's client URLs are not published again yet: {error}"),
    }
}

/// Stores the URLs of a sole member that has moved, so that a new member can join it there. It does so once, as soon as the member serves.
async fn store_own_urls(keyspaces: &Keyspaces) {
    let default = keyspaces.default_store();
    if !default.trusts_peers() || !default.wait_ready().await {
        return;
    }
    let own = default.transport().starts().own();
    loop {
        let mut started = default.members();
        started.retain(MemberInfo::is_started);
        let [stored] = &started[..] else { return };
        if stored.id != default.id() || stored.peer_urls == own.peer_urls {
            return;
        }
        // A URL of a proxy stays. That this machine answers at a loopback URL says nothing about what other machines reach.
        let is_routable = !stored.peer_urls.iter().all(|url| is_loopback(url));
        if is_routable && answers_at(keyspaces, stored.id, own.process, &stored.peer_urls).await {
            return;
        }
        if store_urls(keyspaces, stored, &own.peer_urls).await {
            return;
        }
        tokio::time::sleep(keyspaces.0.config.election_timeout).await;
    }
}

fn is_loopback(url: &str) -> bool {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest);
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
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
    if answers_at(keyspaces, member.id, start.process, &member.peer_urls).await {
        return true;
    }
    answers_at(keyspaces, member.id, start.process, &start.peer_urls).await
        && store_urls(keyspaces, member, &start.peer_urls).await
}

/// Whether this `process` of `member` answers at one of `urls`.
async fn answers_at(keyspaces: &Keyspaces, member: NodeId, process: u64, urls: &[String]) -> bool {
    let (peers, urls) = (keyspaces.default_store().transport().clone(), urls.to_vec());
    let found = supervisor::spawn_blocking(move || peers.process_at(member, &urls)).await;
    matches!(found, Ok(Ok(found)) if found == process)
}

/// Returns whether group 0 has stored them.
async fn store_urls(keyspaces: &Keyspaces, member: &MemberInfo, urls: &[String]) -> bool {
    let change = [Change::Describe { node: member.id, context: MemberContext::at(urls.to_vec()).to_bytes() }];
    let is_stored = keyspaces.default_store().reconfigure(&change, keyspaces.timeout()).await.is_ok();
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
