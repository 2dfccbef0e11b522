//! The messages of `/althing/v1/upgrade`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The route of the status.
pub const PATH: &str = "/althing/v1/upgrade";

/// The route that finalizes an upgrade.
pub const FINALIZE_PATH: &str = "/althing/v1/upgrade/finalize";

/// The versions of a cluster.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UpgradeStatus {
    /// The active version of group 0.
    pub version: u8,
    /// The version that finalizing through the answering member activates.
    pub supported: u8,
    /// Whether every group has a checkpoint of that version.
    pub finalized: bool,
    /// Every member, learners included.
    pub members: Vec<MemberVersions>,
    /// The ready groups, group 0 first.
    pub groups: Vec<GroupVersion>,
}

/// The versions of one member.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MemberVersions {
    /// In hexadecimal.
    pub id: String,
    /// Empty if it has never started.
    pub name: String,
    /// The highest version that its program supports.
    pub supported: Option<u8>,
    /// The lowest version that a program must support to run it.
    pub bound: Option<u8>,
    /// Why it did not answer.
    pub error: Option<String>,
}

/// The version of one group.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GroupVersion {
    /// Its id.
    pub id: u64,
    /// The name of its keyspace.
    pub keyspace: String,
    /// Which shard it is, from 0.
    pub shard: usize,
    /// The lowest version among the replicas that answered.
    pub version: Option<u8>,
}

impl MemberVersions {
    /// Its name, or its id if it has none.
    pub fn label(&self) -> &str {
        if self.name.is_empty() { &self.id } else { &self.name }
    }
}

impl UpgradeStatus {
    /// The members that prevent finalizing: they run an older program, or do not answer.
    pub fn unready_members(&self) -> Vec<&str> {
        let unready = self.members.iter().filter(|member| member.supported < Some(self.supported));
        unready.map(MemberVersions::label).collect()
    }
}
