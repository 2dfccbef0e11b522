//! Finalizes an upgrade: makes this program's version the active one in every group.
//!
//! ```text
//!   bind every member ──▶ raise group 0 ──▶ each other group's leader raises it ──▶ each replica writes a checkpoint
//! ```
//!
//! From the entry in group 0 on, the steps follow by themselves, whichever members crash. Before it, they can be repeated.

use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, join_all};
use keyspace_catalog::{DEFAULT, GroupId};
use node::{MemberInfo, Version, VersionAnswer};
use types::NodeId;

use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;

/// Between two looks at a finalization that is under way.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The versions of a cluster.
#[derive(Clone, Debug)]
pub struct UpgradeStatus {
    /// The active version of group 0.
    pub version: Version,
    /// The version that [`Keyspaces::finalize`] activates: this program's, or [`Version::BASE`] under PBFT.
    pub supported: Version,
    /// Ascending by id.
    pub members: Vec<MemberVersions>,
    /// The ready groups, group 0 first.
    pub groups: Vec<GroupVersion>,
}

/// One member in an [`UpgradeStatus`].
#[derive(Clone, Debug)]
pub struct MemberVersions {
    /// Its id.
    pub id: NodeId,
    /// Empty if it has never started.
    pub name: String,
    /// Its answer, or why there is none.
    pub answer: Result<VersionAnswer, String>,
}

/// One group in an [`UpgradeStatus`].
#[derive(Clone, Debug)]
pub struct GroupVersion {
    /// Its id.
    pub id: GroupId,
    /// The name of its keyspace.
    pub keyspace: String,
    /// Which shard it is, from 0.
    pub shard: usize,
    /// The lowest version in the checkpoints of the replicas that answered; `None` if none did.
    pub version: Option<Version>,
}

impl UpgradeStatus {
    /// Whether every group runs the supported version.
    pub fn is_finalized(&self) -> bool {
        self.behind().next().is_none()
    }

    fn behind(&self) -> impl Iterator<Item = &GroupVersion> {
        self.groups.iter().filter(|group| group.version < Some(self.supported))
    }
}

impl Keyspaces {
    /// Asks every member for its versions.
    ///
    /// # Errors
    /// Group 0 is not available.
    pub fn upgrade_status(&self) -> BoxFuture<'_, Result<UpgradeStatus, KeyspaceError>> {
        Box::pin(async move {
            let members = self.current_members().await?;
            let answers = self.ask_versions(&members, Version::UNBOUND).await;
            let member = |(MemberInfo { id, name, .. }, answer): (_, std::io::Result<_>)| MemberVersions {
                id,
                name,
                answer: answer.map_err(|error| error.to_string()),
            };
            let members: Vec<_> = members.into_iter().zip(answers).map(member).collect();
            let group = |id, keyspace: &str, shard| {
                let version = lowest_version(&members, self.cluster_id_of(id));
                GroupVersion { id, keyspace: keyspace.to_owned(), shard, version }
            };
            let mut groups = vec![group(GroupId(0), DEFAULT, 0)];
            for keyspace in self.stored_catalog()?.1.keyspaces() {
                let ready = keyspace.groups.iter().enumerate().filter(|(_, listed)| listed.is_ready());
                groups.extend(ready.map(|(shard, listed)| group(listed.id, &keyspace.name, shard)));
            }
            Ok(UpgradeStatus {
                version: self.0.default.version(),
                supported: self.supported_version(),
                members,
                groups,
            })
        })
    }

    /// The highest version that this member could activate in this cluster.
    pub fn supported_version(&self) -> Version {
        if self.check_not_byzantine().is_ok() { Version::SUPPORTED } else { Version::BASE }
    }

    /// Activates this program's version in every group, and waits for their checkpoints. No member can be downgraded afterwards.
    ///
    /// # Errors
    /// The cluster runs PBFT, or a member is older or does not answer; the error names it. After `Unfinished`, call it again.
    pub fn finalize(&self) -> BoxFuture<'_, Result<UpgradeStatus, KeyspaceError>> {
        Box::pin(async move {
            if self.check_not_byzantine().is_err() {
                let base = Version::BASE;
                return Err(KeyspaceError::Invalid(format!(
                    "a cluster that runs pbft stays at version {base}: it lacks further keyspaces, tokens, scoped permissions, the archive, mirrors and healing"
                )));
            }
            self.raise_group_0().await?;
            let deadline = Instant::now() + self.timeout();
            loop {
                let waits_for = match self.upgrade_status().await {
                    Ok(status) => match status.behind().next() {
                        Some(group) => {
                            format!("a replica of keyspace {:?} has no checkpoint of it yet", group.keyspace)
                        }
                        None => return Ok(status.clone()),
                    },
                    Err(error) => error.to_string(),
                };
                if Instant::now() >= deadline {
                    return Err(KeyspaceError::Unfinished(format!(
                        "version {} is being activated, but that is unfinished: {waits_for}",
                        Version::SUPPORTED
                    )));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }

    async fn raise_group_0(&self) -> Result<(), KeyspaceError> {
        self.bind_members(Version::SUPPORTED).await?;
        let raised = self.0.default.raise_version(Version::SUPPORTED, self.timeout()).await;
        self.0.wake_reconciler.notify_one();
        raised.map_err(|error| {
            KeyspaceError::Unfinished(format!("{error}: the upgrade is unfinished, so try again"))
        })
    }

    /// Raises the groups that this member leads to the version of group 0. One that fails is tried again by the next call.
    pub(crate) async fn raise_led_groups(&self) {
        let (groups, version) = (self.groups(), self.0.default.version());
        let led = groups.iter().filter(|group| group.node.version() < version && group.is_leader());
        let raises: Vec<_> =
            led.map(|group| group.node.raise_version(version, self.0.config.election_timeout)).collect();
        join_all(raises).await;
    }
}

/// The lowest version among the replicas of the group `cluster`.
fn lowest_version(members: &[MemberVersions], cluster: u64) -> Option<Version> {
    let answers = members.iter().filter_map(|member| member.answer.as_ref().ok());
    let replicas = answers.flat_map(|answer| &answer.report.replicas);
    replicas.filter(|replica| replica.cluster == cluster).map(|replica| replica.version).min()
}
