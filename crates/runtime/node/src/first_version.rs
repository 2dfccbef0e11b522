//! The version that a member is bound to when it starts, and the file `member/founded`.
//!
//! ```text
//!   data below the oldest served version ──▶ does a member still run at such a version? ──no──▶ bind ──▶ greet peers
//!                                                          └─yes─▶ refuse to start; the data is unchanged
//! ```
//!
//! Binding cannot be undone, and cuts off every member of an older release. So the running members are asked first.

use std::fs::File;
use std::io;
use std::path::Path;

use consensus::FaultModel;
use consensus_dispatch::ProtocolName;
use state_machine::Version;
use transport::{peer_urls, split_version};

use crate::config::{Config, Storage};
use crate::errors::StartError;
use crate::identify::{Identified, holds_log};
use crate::join;
use crate::member_file::MemberIdentity;

/// An empty file. It says that this release created the directory for an initial member, so the cluster has served at no older version.
const FOUNDED: &str = "founded";

/// Checks that this start does not cut off running members of an older cluster version. Writes nothing.
///
/// # Errors
/// [`StartError::OldCluster`].
pub(crate) fn check_peers(
    config: &Config,
    protocol: ProtocolName,
    identified: &Identified,
) -> Result<(), StartError> {
    let Storage::Directory(directory) = &config.storage else { return Ok(()) };
    let member = directory.join("member");
    let is_byzantine = protocol.capabilities().fault == FaultModel::Byzantine;
    if config.group.is_some()
        || is_byzantine
        || founds_now(identified, &member)
        || member.join(FOUNDED).exists()
    {
        return Ok(());
    }
    if stored_version(&member)? >= Version::OLDEST_SERVED {
        return Ok(());
    }
    let mut oldest = None;
    for url in urls_of_others(config, &identified.identity) {
        // A member that is down is refused when it returns.
        let Ok(answer) = join::ask_with_version(config, &url) else { continue };
        if answer.cluster != identified.identity.cluster {
            continue;
        }
        let version = split_version(answer.protocol).1;
        if version >= Version::OLDEST_SERVED {
            // That member has taken the step already, for the whole cluster.
            return Ok(());
        }
        // A member that is bound to nothing shows as version 1 in `upgrade status`.
        oldest = Some(StartError::OldCluster { url, version: version.max(Version::BASE) });
    }
    oldest.map_or(Ok(()), Err)
}

/// The stored members may have been replaced since, and the flags may be as old, so both are asked.
fn urls_of_others(config: &Config, identity: &MemberIdentity) -> Vec<String> {
    let stored = identity.known.members.keys().filter(|id| **id != identity.member);
    let mut urls: Vec<_> = stored.flat_map(|id| peer_urls(&identity.known, *id)).collect();
    let listed = config.cluster.members.iter().filter(|member| member.name != config.name);
    urls.extend(listed.flat_map(|member| member.peer_urls.clone()));
    urls.sort();
    urls.dedup();
    urls
}

/// Whether this start creates the directory `member` for an initial member.
pub(crate) fn founds_now(identified: &Identified, member: &Path) -> bool {
    identified.identity.is_initial_member && !identified.is_written && !holds_log(&member.join("log"))
}

/// Creates `member/founded`, durably. Call it before the log exists, or a crash in between would leave what looks like older data.
pub(crate) fn mark_founded(member: &Path) -> Result<(), StartError> {
    let create = || -> io::Result<()> {
        File::create(member.join(FOUNDED))?.sync_all()?;
        File::open(member)?.sync_all()
    };
    create().map_err(|source| StartError::System { what: "the file member/founded", source })
}

/// Binds a member before it greets any peer. `member` is its directory, if it has one.
///
/// # Errors
/// The identity file cannot be read or written.
pub(crate) fn bind(
    config: &Config,
    identity: &MemberIdentity,
    member: Option<&Path>,
) -> Result<(), StartError> {
    let version = &config.port.version;
    let is_founder = match member {
        Some(member) => {
            let directory = member.to_owned();
            version.open(stored_version(member)?, move |raised| {
                MemberIdentity::raise_version(&directory, raised)
            });
            member.join(FOUNDED).exists()
        }
        None => identity.is_initial_member,
    };
    if is_founder {
        version.set_founder();
    }
    // No log of a PBFT cluster is ever raised, so its members promise nothing.
    if identity.protocol.name().is_some_and(|name| name.capabilities().fault == FaultModel::Byzantine) {
        return Ok(());
    }
    version
        .raise(Version::OLDEST_SERVED)
        .map_err(|source| StartError::System { what: "to store the cluster version", source })
}

fn stored_version(member: &Path) -> Result<Version, StartError> {
    Ok(MemberIdentity::read_versioned(member)?.map_or(Version::UNBOUND, |(_, version)| version))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use transport::{HELLO_LEN, JoinResponse, Verdict, answer_frame, with_version};
    use types::Wire;

    use super::*;
    use crate::cluster::Cluster;
    use crate::identify::identify;

    #[test]
    fn old_data_is_not_started_beside_a_member_that_runs_at_an_old_version() {
        let refusal = check_beside(&[Some(Version(6)), None]).unwrap_err();
        assert!(matches!(refusal, StartError::OldCluster { version: Version(6), .. }), "{refusal}");
    }

    #[test]
    fn old_data_is_started_if_the_others_are_down_or_one_has_taken_the_step() {
        check_beside(&[None, None]).unwrap();
        check_beside(&[Some(Version(6)), Some(Version::OLDEST_SERVED)]).unwrap();
    }

    /// Checks a member that is bound to no version. Each other member is bound to the given one, or is down.
    fn check_beside(others: &[Option<Version>]) -> Result<(), StartError> {
        let listeners = Vec::from_iter(others.iter().map(|_| TcpListener::bind("127.0.0.1:0").unwrap()));
        let mut members = vec![("own".to_owned(), vec!["http://127.0.0.1:1".to_owned()])];
        for (index, listener) in listeners.iter().enumerate() {
            members.push((format!("n{index}"), vec![format!("http://{}", listener.local_addr().unwrap())]));
        }
        let cluster = Cluster::new(members, "test").unwrap();
        // An ephemeral member gets its identity from the flags alone.
        let mut config = Config::new("own", cluster, Storage::Ephemeral);
        let (protocol, Identified { identity, .. }) = identify(&config).unwrap();
        let directory = tempfile::tempdir().unwrap();
        config.storage = Storage::Directory(directory.path().to_owned());
        for (listener, version) in listeners.into_iter().zip(others) {
            let Some(version) = *version else { continue };
            let response = JoinResponse {
                cluster: identity.cluster,
                protocol: with_version(identity.protocol, version),
                membership: identity.known.clone(),
                started: Vec::new(),
            };
            std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().unwrap();
                stream.read_exact(&mut [0; HELLO_LEN]).unwrap();
                stream.write_all(&Verdict::Welcome.encode()).unwrap();
                stream.write_all(&answer_frame(0, &response.to_bytes())).unwrap();
            });
        }
        check_peers(&config, protocol, &Identified { identity, is_written: true })
    }
}
