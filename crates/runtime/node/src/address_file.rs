//! `member/address`: the peer URLs of the member's last start. A disk that turns up elsewhere starts only if an operator says so.
//!
//! Nothing on a disk tells a member that has moved from a copy of a member that is down. The copy would take the member's place, and
//! its clients would write to the cluster. So the check comes before the start is counted, and before any peer is greeted.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::{fs, io};

use consensus::Membership;
use transport::{Address, peer_urls};

use crate::config::Config;
use crate::errors::StartError;
use crate::join;
use crate::member_file::MemberIdentity;
use crate::starts_file::{has_met_peers, read, write};

const FILE: &str = "address";

/// What a member advertises without any setting.
const DEFAULT_AUTHORITY: &str = "localhost:2380";

/// Refuses a start at another address than the last one, unless the move is confirmed. Otherwise it records the address.
/// `applied` is the membership in the member's state, if that has one.
pub(crate) fn check_and_record(
    config: &Config,
    member: &Path,
    identity: &MemberIdentity,
    applied: Option<&Membership>,
) -> Result<(), StartError> {
    let own = config.peer_urls();
    // A disk of release 0.8.0 has no record.
    if let Some(last) = read::<Vec<String>>(member, FILE) {
        if last == own || own.iter().all(|url| names_no_machine(url)) {
            return Ok(());
        }
        let membership = applied.filter(|it| !it.members.is_empty()).unwrap_or(&identity.known);
        // A sole member has no cluster that could take its copy for it. After a crash, the state may lack the latest members.
        let has_peers = membership.members.len() > 1 || has_met_peers(member);
        sim_hooks::planted!(CopyTakesThePlace => let has_peers = false);
        if has_peers && !is_same_place(&last, &own) && !is_confirmed(config, identity, membership) {
            sim_hooks::reached!("a disk at a new address is refused");
            return Err(StartError::Moved {
                name: config.name.clone(),
                last: last.join(","),
                now: own.join(","),
            });
        }
    }
    // A member must start on a full disk, to free space.
    if let Err(error) = write(member, FILE, &own) {
        tracing::warn!("cannot record this member's address in member/{FILE}: {error}");
    }
    Ok(())
}

/// Lets the next start be anywhere.
pub(crate) fn forget(member: &Path) -> io::Result<()> {
    match fs::remove_file(member.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| fs::File::open(member)?.sync_all()),
    }
}

/// Whether `--moved-to` names the address, or `members update` has stored it. The member may have been down for that command.
fn is_confirmed(config: &Config, identity: &MemberIdentity, membership: &Membership) -> bool {
    let (own, id) = (config.peer_urls(), identity.member);
    let is_stored_in = |membership: &Membership| overlap(&peer_urls(membership, id), &own);
    if overlap(&config.moved_to, &own) || is_stored_in(membership) {
        return true;
    }
    let mut others = Vec::from_iter(membership.members.keys().flat_map(|id| peer_urls(membership, *id)));
    for url in config.cluster.members.iter().flat_map(|member| &member.peer_urls) {
        if !others.contains(url) {
            others.push(url.clone());
        }
    }
    // This process listens already, and would not answer.
    others.retain(|url| !own.contains(url));
    let mut answers = others.iter().filter_map(|url| join::ask(config, url).ok());
    answers.any(|answer| answer.cluster == identity.cluster && is_stored_in(&answer.membership))
}

/// A member may change its scheme, add a URL, or be given its IP address in place of its name, and stay where it is.
fn is_same_place(last: &[String], own: &[String]) -> bool {
    let resolved = |urls: &[String]| -> Vec<SocketAddr> {
        authorities(urls).filter_map(|authority| authority.to_socket_addrs().ok()).flatten().collect()
    };
    if overlap(last, own) {
        return true;
    }
    let earlier = resolved(last);
    resolved(own).iter().any(|address| earlier.contains(address))
}

/// etcd ignores `--initial-advertise-peer-urls` after the first start, so operators drop it. What is left then shows no move.
fn names_no_machine(url: &str) -> bool {
    Address::of(url).is_ok_and(|Address { authority, .. }| {
        authority == DEFAULT_AUTHORITY
            || authority.parse::<SocketAddr>().is_ok_and(|it| it.ip().is_unspecified())
    })
}

fn overlap(some: &[String], others: &[String]) -> bool {
    authorities(some).any(|one| authorities(others).any(|other| one == other))
}

fn authorities(urls: &[String]) -> impl Iterator<Item = String> {
    urls.iter().filter_map(|url| Some(Address::of(url).ok()?.authority))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_host_or_port_is_another_place() {
        let list = |urls: &str| Vec::from_iter(urls.split(',').map(str::to_owned));
        for (last, own, expected) in [
            ("http://n1.pods.invalid:2380", "https://n1.pods.invalid:2380", true),
            ("http://10.0.0.1:2380", "http://10.0.0.1:2380,http://10.1.0.1:2380", true),
            ("http://localhost:2480", "http://127.0.0.1:2480", true),
            ("http://10.0.0.1:2380", "http://10.0.0.2:2380", false),
            ("http://10.0.0.1:2380", "http://10.0.0.1:2480", false),
        ] {
            assert_eq!(is_same_place(&list(last), &list(own)), expected, "{last} to {own}");
        }
        let urls =
            ["http://0.0.0.0:2380", "http://[::]:2380", "http://localhost:2380", "http://localhost:2480"];
        assert_eq!(urls.map(names_no_machine), [true, true, true, false]);
    }
}
