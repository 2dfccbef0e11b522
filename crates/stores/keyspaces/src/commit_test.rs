//! Shows that this member can take part in a quorum now: it commits an entry through each replica, and calls each other member.

use std::time::Duration;

use api_types::commit_test::{CommitTest, TestedReplica};
use futures_util::future::{BoxFuture, join_all};
use keyspace_catalog::DEFAULT;
use types::NodeId;

use crate::cluster::Keyspaces;
use crate::group::RunningGroup;
use crate::members::PING;

const TIMEOUT_MIN: Duration = Duration::from_secs(3);

impl Keyspaces {
    /// Tests `default` and the groups in which the member `stopping` votes, or else all groups. It wakes them.
    pub fn test_commits(&self, stopping: Option<NodeId>) -> BoxFuture<'_, CommitTest> {
        Box::pin(async move {
            let timeout = self.scaled(TIMEOUT_MIN.max(2 * self.0.config.election_timeout));
            let mut groups = self.groups();
            groups.retain(|group| {
                group.keyspace == DEFAULT || stopping.is_none_or(|id| group.node.voters().0.contains(&id))
            });
            let mut others = self.0.default.members();
            others.retain(|it| it.id != self.0.default.id() && Some(it.id) != stopping);
            let commits: Vec<_> = groups.iter().map(|group| test_replica(group, timeout)).collect();
            let pings: Vec<_> = others.iter().map(|it| self.rpc().call(it.id, &PING, &(), timeout)).collect();
            let (replicas, answers) = tokio::join!(join_all(commits), join_all(pings));
            let unreached = others
                .iter()
                .zip(answers)
                .filter(|(_, answer)| answer.as_ref().is_err_and(|error| !error.is_declined()));
            CommitTest {
                replicas,
                unreached_members: unreached.map(|(it, _)| format!("{:x}", it.id.0)).collect(),
            }
        })
    }
}

async fn test_replica(group: &RunningGroup, timeout: Duration) -> TestedReplica {
    let error = group.node.commit_empty(timeout).await.err().map(|error| error.to_string());
    TestedReplica { keyspace: group.keyspace.clone(), shard: group.shard as u64, error }
}
