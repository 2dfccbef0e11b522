//! Asks the members for their versions, and binds them to one: the step from which older programs can no longer be members.
//!
//! ```text
//!   ask every member for its version ──all support it──▶ bind every member to it, durably ──▶ the first entry that needs it
//! ```
//!
//! An older program would skip that entry and diverge in silence. Binding comes first, so that no member can be downgraded, and no
//! older one can join, between the check and the entry.

use std::io;

use consensus::FaultModel;
use futures_util::future::join_all;
use node::{MemberInfo, Version, VersionAnswer, VersionQuery};

use crate::cluster::{Keyspaces, unavailable};
use crate::error::KeyspaceError;

impl Keyspaces {
    /// Creates an empty catalog, unless there is one. Call it only when an operator asks for something that needs it.
    ///
    /// # Errors
    /// The cluster runs PBFT, or group 0 is not available.
    pub(crate) async fn ensure_catalog(&self) -> Result<(), KeyspaceError> {
        if self.is_catalog_stored()? {
            return Ok(());
        }
        self.check_not_byzantine()?;
        self.barrier().await?;
        if self.is_catalog_stored()? {
            return Ok(());
        }
        self.replace_catalog(0, &Keyspaces::empty_catalog()).await.map(drop) // or another member has just done it
    }

    pub(crate) fn is_catalog_stored(&self) -> Result<bool, KeyspaceError> {
        Ok(self.0.default.reader().cluster_version().map_err(unavailable)? > 0)
    }

    pub(crate) fn check_not_byzantine(&self) -> Result<(), KeyspaceError> {
        match self.0.default.protocol().name().map(|protocol| protocol.capabilities().fault) {
            Some(FaultModel::Crash) => Ok(()),
            _ => Err(KeyspaceError::Byzantine),
        }
    }

    /// Group 0 takes rows of the catalog and cluster records only once it is raised, which it never is under PBFT.
    pub(crate) fn check_raised(&self) -> Result<(), KeyspaceError> {
        self.check_not_byzantine()?;
        match self.0.default.version() >= Version::OLDEST_SERVED {
            true => Ok(()),
            false => Err(unavailable("the cluster is starting, and has not raised its version yet")),
        }
    }

    pub(crate) async fn current_members(&self) -> Result<Vec<MemberInfo>, KeyspaceError> {
        self.barrier().await?;
        self.0.default.applied_members().map_err(unavailable)
    }

    /// Binds every member to `version`, those that are added meanwhile too. Binds none unless all answer and support it.
    pub(crate) async fn bind_members(&self, version: Version) -> Result<(), KeyspaceError> {
        let mut members = self.current_members().await?;
        self.check_versions(&members, version).await?;
        let unfinished = |error| {
            KeyspaceError::Unfinished(format!(
                "{error}; some members are bound to version {version} already, so try again"
            ))
        };
        loop {
            check_answers(&members, self.ask_versions(&members, version).await, version)
                .map_err(unfinished)?;
            let bound = std::mem::replace(&mut members, self.current_members().await.map_err(unfinished)?);
            if members.iter().all(|member| bound.iter().any(|known| known.id == member.id)) {
                return Ok(());
            }
        }
    }

    /// Checks that all `members` answer and support `needed`.
    pub(crate) async fn check_versions(
        &self,
        members: &[MemberInfo],
        needed: Version,
    ) -> Result<(), KeyspaceError> {
        check_answers(members, self.ask_versions(members, Version::UNBOUND).await, needed)
    }

    /// Binds each of `members` to `bind_to`, and returns its answer.
    pub(crate) async fn ask_versions(
        &self,
        members: &[MemberInfo],
        bind_to: Version,
    ) -> Vec<io::Result<VersionAnswer>> {
        let default = &self.0.default;
        let ask = |member: &MemberInfo| {
            let query = VersionQuery {
                cluster: default.cluster_id(),
                protocol: default.protocol(),
                from: default.id(),
                to: member.id,
                peer_urls: member.peer_urls.clone(),
                bind_to,
            };
            let config = self.0.config.clone();
            // The question is not signed, so the member would report it as an intrusion.
            let needs_signature = query.to != query.from && self.check_not_byzantine().is_err();
            supervisor::spawn_blocking(move || match needs_signature {
                true => Err(io::Error::other("not asked under pbft")),
                false => query.ask(&config).map_err(|error| match error.kind() {
                    // This is how a socket reports its read timeout.
                    io::ErrorKind::WouldBlock => io::Error::new(io::ErrorKind::TimedOut, "no answer in time"),
                    _ => error,
                }),
            })
        };
        let answers = join_all(members.iter().map(ask)).await;
        answers.into_iter().map(|answer| answer.map_err(io::Error::other)?).collect()
    }
}

fn check_answers(
    members: &[MemberInfo],
    answers: Vec<io::Result<VersionAnswer>>,
    needed: Version,
) -> Result<(), KeyspaceError> {
    let (mut older, mut silent) = (Vec::new(), Vec::new());
    for (member, answer) in members.iter().zip(answers) {
        match answer {
            Ok(answer) if answer.supported >= needed => {}
            Ok(_) => older.push(describe(member)),
            Err(error) => silent.push(format!("{}: {error}", describe(member))),
        }
    }
    match (older.is_empty(), silent.is_empty()) {
        (false, _) => Err(KeyspaceError::NotUpgraded(older.join(", "))),
        (true, false) => Err(KeyspaceError::Unreachable(silent.join(", "))),
        (true, true) => Ok(()),
    }
}

fn describe(member: &MemberInfo) -> String {
    match member.is_started() {
        true => format!("member {} ({:x})", member.name, member.id.0),
        false => format!("member {:x}", member.id.0),
    }
}
