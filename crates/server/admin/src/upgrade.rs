//! Serves `/althing/v1/upgrade`. Any user may read; finalizing needs role `root`.

use std::sync::Arc;

use api_types::upgrade::{FINALIZE_PATH, GroupVersion, MemberVersions, PATH, UpgradeStatus};
use http::Request;
use keyspaces::Keyspaces;
use service_kit::{Identity, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler};

use crate::keyspace::refusal;

/// The API behind `althing upgrade`.
pub struct UpgradeRoutes {
    /// What is upgraded.
    pub keyspaces: Keyspaces,
}

impl UpgradeRoutes {
    /// The API.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let operation = |id, summary| {
            Operation::new("upgrade", id, summary).response(
                200,
                "The versions.",
                Schema::of::<UpgradeStatus>(),
            )
        };
        let status = operation("getUpgradeStatus", "Show the versions of the members and the groups");
        let finalize = operation(
            "finalizeUpgrade",
            "Activate the newest version; members can then no longer be downgraded",
        )
        .error(400, "`invalid`: the cluster runs PBFT.")
        .error(412, "`not_upgraded` or `member_unreachable`, naming the member. Nothing has changed.")
        .error(504, "`unknown_outcome`: it has begun and is unfinished. Send it again.");
        vec![
            Route::get(PATH, Access::User, Some(status), handler(self, Self::status)),
            Route::post(FINALIZE_PATH, Access::Root, Some(finalize), handler(self, Self::finalize)),
        ]
    }

    async fn status(self: Arc<Self>, _: Identity, _: Request<Body>) -> Outcome {
        Ok(json::ok(&describe(self.keyspaces.upgrade_status().await.map_err(refusal)?)))
    }

    async fn finalize(self: Arc<Self>, caller: Identity, _: Request<Body>) -> Outcome {
        let status = describe(self.keyspaces.finalize().await.map_err(refusal)?);
        caller.audit(format_args!("finalized the upgrade to version {}", status.version));
        Ok(json::ok(&status))
    }
}

pub(crate) fn describe(status: keyspaces::UpgradeStatus) -> UpgradeStatus {
    let member = |keyspaces::MemberVersions { id, name, answer }| MemberVersions {
        id: format!("{:x}", id.0),
        name,
        supported: answer.as_ref().ok().map(|answer| answer.supported.0),
        bound: answer.as_ref().ok().map(|answer| answer.bound.0),
        error: answer.err(),
    };
    let group = |keyspaces::GroupVersion { id, keyspace, shard, version }| GroupVersion {
        id: id.0,
        keyspace,
        shard,
        version: version.map(|version| version.0),
    };
    UpgradeStatus {
        version: status.version.0,
        supported: status.supported.0,
        finalized: status.is_finalized(),
        members: status.members.into_iter().map(member).collect(),
        groups: status.groups.into_iter().map(group).collect(),
    }
}
