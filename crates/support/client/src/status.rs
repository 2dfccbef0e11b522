//! What a member says about itself: its answer to etcd's `Status` call, and its own typed status.

use api_types::member_status::{MemberStatus, PATH};
use futures_util::future::BoxFuture;
use report::failure::Failure;

use super::api::{ApiFailure, unless_not_found};
use super::connect::Client;
use super::errors::CallError;
use super::etcd_status;
use super::proto::pb;

/// How one member is doing.
#[derive(Clone, Debug)]
pub struct ServerStatus {
    /// The id of its cluster.
    pub cluster: u64,
    /// Its id.
    pub member: u64,
    /// The member it believes to lead; 0: none.
    pub leader: u64,
    /// The term it is in.
    pub term: u64,
    /// The store's revision as it has applied it.
    pub revision: i64,
    /// Its version.
    pub version: String,
    /// The consensus protocol that it runs; empty if it does not say, as etcd.
    pub consensus: String,
    /// The last log index it has.
    pub index: u64,
    /// The last log index it has applied.
    pub applied: u64,
    /// Bytes of state, as its quota counts them.
    pub size_bytes: u64,
    /// The same with the space that a defragmentation would return.
    pub allocated_bytes: u64,
    /// The limit on `size_bytes`; 0 if there is no limit, or it does not say.
    pub quota_bytes: u64,
    /// What is wrong with it.
    pub errors: Vec<String>,
}

impl Client {
    /// Asks the first endpoint that answers how it is doing.
    ///
    /// # Errors
    /// None answers.
    pub async fn status(&self) -> Result<ServerStatus, Failure> {
        Ok(self.try_status().await?)
    }

    /// As [`Client::status`], for callers that act on the kind of failure.
    ///
    /// # Errors
    /// None answers.
    pub fn try_status(&self) -> BoxFuture<'_, Result<ServerStatus, CallError>> {
        Box::pin(async move {
            let answer = self.try_read(&pb::StatusRequest {}).await?;
            Ok(answer.into())
        })
    }

    /// The typed status of the first endpoint that answers. That needs no quorum.
    ///
    /// # Errors
    /// It could not be asked. `None` is the answer of an endpoint that has no status to tell.
    pub fn try_member_status(&self) -> BoxFuture<'_, Result<Option<MemberStatus>, ApiFailure>> {
        Box::pin(async move {
            match unless_not_found(self.api_get(PATH).await)? {
                Some(status) => Ok(Some(status)),
                None => unless_not_found(etcd_status::fetch(self).await),
            }
        })
    }
}

impl From<pb::StatusResponse> for ServerStatus {
    fn from(answer: pb::StatusResponse) -> ServerStatus {
        // etcd, which names no consensus protocol, also charges freed space.
        let charged_bytes = if answer.consensus.is_empty() { answer.db_size } else { answer.db_size_in_use };
        ServerStatus {
            cluster: answer.header.as_ref().map_or(0, |header| header.cluster_id),
            member: answer.header.as_ref().map_or(0, |header| header.member_id),
            leader: answer.leader,
            term: answer.raft_term,
            revision: answer.header.as_ref().map_or(0, |header| header.revision),
            version: answer.version,
            consensus: answer.consensus,
            index: answer.raft_index,
            applied: answer.raft_applied_index,
            size_bytes: u64::try_from(charged_bytes).unwrap_or_default(),
            allocated_bytes: u64::try_from(answer.db_size).unwrap_or_default(),
            quota_bytes: u64::try_from(answer.db_size_quota).unwrap_or_default(),
            errors: answer.errors,
        }
    }
}
