//! Determines a member's identity at start-up.
//!
//! ```text
//!   member/identity exists ──▶ use it; the flags must not contradict it
//!   empty directory ──▶ joining: ask the members      bootstrapping: use the flags, unless a member knows that it ran before
//! ```

use std::path::Path;

use consensus_dispatch::ProtocolName;
use storage::OpenLogError;
use transport::{JoinResponse, peer_urls};

use crate::config::{Config, GroupConfig, Storage};
use crate::errors::{JoinError, StartError};
use crate::join;
use crate::member_file::MemberIdentity;
use crate::starts_file::last_name;

/// This member's identity, and where it came from.
pub(crate) struct Identified {
    pub(crate) identity: MemberIdentity,
    /// Whether the identity is stored in the data directory.
    pub(crate) is_written: bool,
}

/// Determines this member's identity and protocol from its data directory, from other members, or from its flags. Writes nothing.
///
/// # Errors
/// [`StartError`] if the data is another member's, no member knows this one, or the protocol differs from the flags'.
pub(crate) fn identify(config: &Config) -> Result<(ProtocolName, Identified), StartError> {
    let identified = resolve(config)?;
    let found = identified.identity.protocol;
    let asked = config.consensus.map_or(found, ProtocolName::number);
    match found.name() {
        Some(protocol) if asked == found => Ok((protocol, identified)),
        _ => {
            let whose = match &config.storage {
                Storage::Directory(path) if identified.is_written => {
                    format!("the member whose data is in {}", path.display())
                }
                _ => "the cluster".to_owned(),
            };
            Err(StartError::other_protocol(whose, found, asked))
        }
    }
}

/// As [`identify`], without checking the protocol.
fn resolve(config: &Config) -> Result<Identified, StartError> {
    if let Some(group) = &config.group {
        return group_member(config, group);
    }
    let Storage::Directory(directory) = &config.storage else {
        let identity = match config.joins {
            true => join::discover(config)?.without_data()?,
            false => initial_member(config)?,
        };
        return Ok(Identified { identity, is_written: false });
    };
    let member = directory.join("member");
    let log_path = member.join("log");
    if let Some(found) = MemberIdentity::read(&member)? {
        check_same_member(&found, config, &member)?;
        if found.is_removed {
            return Err(StartError::Removed { path: directory.display().to_string() });
        }
        return Ok(Identified { identity: found, is_written: true });
    }
    // A member without a log may have forgotten its votes, so it must be new. An existing log names its owner in its header.
    let is_new = !holds_log(&log_path);
    let identity = match (config.joins, is_new) {
        (true, true) => join::discover(config)?.without_data()?,
        (true, false) => {
            join::discover(config).map(|found| found.identity).or_else(|_| initial_member(config))?
        }
        (false, _) => initial_member(config)?,
    };
    if is_new {
        join::ask_other_members(config, identity.member)
            .try_for_each(|answer| check_is_new(&identity, &answer))?;
    }
    Ok(Identified { identity, is_written: false })
}

/// The identity of a replica of a further group: the stored one, or the one that the catalog gives it.
fn group_member(config: &Config, group: &GroupConfig) -> Result<Identified, StartError> {
    if let Storage::Directory(directory) = &config.storage
        && let Some(found) = MemberIdentity::read(&directory.join("member"))?
    {
        let path = directory.display().to_string();
        let source = match found {
            MemberIdentity { cluster: found, .. } if found != group.cluster => {
                OpenLogError::OtherCluster { found, expected: group.cluster }
            }
            MemberIdentity { member: found, .. } if found != group.member => {
                OpenLogError::OtherMember { found, expected: group.member }
            }
            MemberIdentity { is_removed: true, .. } => return Err(StartError::Removed { path }),
            identity => return Ok(Identified { identity, is_written: true }),
        };
        return Err(StartError::Log { path, source });
    }
    let identity = MemberIdentity {
        cluster: group.cluster,
        member: group.member,
        protocol: config.consensus.unwrap_or_default().number(),
        token: config.cluster.token.clone(),
        is_initial_member: group.is_initial_member,
        is_removed: false,
        known: group.known.clone(),
    };
    Ok(Identified { identity, is_written: false })
}

/// Checks an empty data directory against another member's response: this member must never have started, and must run the same protocol.
fn check_is_new(identity: &MemberIdentity, other: &JoinResponse) -> Result<(), StartError> {
    let own_urls = peer_urls(&identity.known, identity.member);
    let mut unstarted = other.membership.members.keys().filter(|id| !other.started.contains(id));
    if identity.is_initial_member
        && unstarted.any(|id| *id != identity.member && peer_urls(&other.membership, *id) == own_urls)
    {
        return Err(JoinError::Replaced { id: identity.member }.into());
    }
    if other.started.contains(&identity.member) {
        return Err(JoinError::StartedBefore { id: identity.member }.into());
    }
    if other.protocol != identity.protocol {
        let whose = "another member of the cluster".to_owned();
        return Err(StartError::other_protocol(whose, other.protocol, identity.protocol));
    }
    Ok(())
}

/// The identity of an initial member, according to its flags.
fn initial_member(config: &Config) -> Result<MemberIdentity, StartError> {
    Ok(MemberIdentity {
        cluster: config.cluster.id,
        member: config.cluster.member(&config.name)?.id,
        protocol: config.consensus.unwrap_or_default().number(),
        token: config.cluster.token.clone(),
        is_initial_member: true,
        is_removed: false,
        known: config.cluster.membership(),
    })
}

/// Checks that the flags do not describe another member or cluster. Apart from that, the stored identity overrides their member list.
fn check_same_member(found: &MemberIdentity, config: &Config, member: &Path) -> Result<(), StartError> {
    let log_path = member.join("log");
    let refused = |source| StartError::Log { path: log_path.display().to_string(), source };
    let by_flags = config.cluster.member(&config.name)?.id;
    let is_anothers = config.cluster.members.iter().any(|member| member.id == found.member);
    if found.token != config.cluster.token {
        let (found, expected) = (found.cluster, config.cluster.id);
        return Err(refused(OpenLogError::OtherCluster { found, expected }));
    }
    // Ids come from the first URLs, so a member that takes over another's address looks like that one, except by its name.
    if is_anothers && by_flags != found.member && last_name(member).as_ref() != Some(&config.name) {
        return Err(refused(OpenLogError::OtherMember { found: found.member, expected: by_flags }));
    }
    if found.is_initial_member && !config.joins && found.cluster != config.cluster.id {
        tracing::warn!(
            path = %log_path.display(),
            "the flags describe another initial cluster than this member was bootstrapped with; its data takes precedence"
        );
    }
    Ok(())
}

/// Whether a member has used this data directory before.
pub fn holds_member(directory: &Path) -> bool {
    let member = directory.join("member");
    !matches!(MemberIdentity::read(&member), Ok(None)) && member.is_dir() || holds_log(&member.join("log"))
}

/// The `--initial-cluster-token` that the data in this directory was created with, if that can be read.
pub fn stored_token(directory: &Path) -> Option<String> {
    Some(MemberIdentity::read(&directory.join("member")).ok()??.token)
}

/// Whether a member has kept its log here before.
pub(crate) fn holds_log(directory: &Path) -> bool {
    let is_segment = |entry: std::fs::DirEntry| entry.file_name().to_string_lossy().starts_with("log-");
    std::fs::read_dir(directory).is_ok_and(|mut entries| entries.any(|entry| entry.is_ok_and(is_segment)))
}
