//! One moment of the cluster that a backup reads: a cut whose states the leaders keep for as long as it lives.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use keyspaces::SYSTEM;
use tokio::sync::oneshot;
use types::NodeId;

use crate::captures::LEASE;
use crate::cluster::Cluster;
use crate::cut::Cut;
use crate::error::CallError;

/// A cut with the states of its groups.
pub struct Moment {
    /// What the leaders keep the states under.
    pub id: u64,
    /// The slots and the leaders.
    pub cut: Cut,
    /// The prepared transactions that were decided to commit; `None` if that is not known.
    pub(crate) committed: Option<Vec<Bytes>>,
    /// Why a transaction's record cannot be read. A backup of the cluster must then stop.
    pub unreadable_record: Option<CallError>,
    _keeps_captures: oneshot::Sender<()>,
}

/// What the keyspaces of a backup are read from.
#[derive(Clone)]
pub enum Basis {
    /// The cluster takes no cuts, or the file needs none.
    Latest,
    /// One moment of all groups.
    Moment(Arc<Moment>),
    /// A cut was needed, and there is none.
    Lost,
}

impl Cluster {
    /// Whether this member is connected to a majority of the replicas of each shard that a backup holds. It sends nothing.
    pub fn reaches_every_majority(&self) -> bool {
        let has_majority = |hosts: Vec<NodeId>| {
            2 * hosts.iter().filter(|host| self.replicas.is_reachable(**host)).count() > hosts.len()
        };
        let keyspaces = &self.replicas.keyspaces;
        let catalog = keyspaces.catalog();
        let mut ready = catalog.groups().filter(|(keyspace, _)| keyspace.is_ready());
        has_majority(keyspaces.default_store().voters().0)
            && ready.all(|(_, group)| has_majority(group.hosts()))
    }

    /// Takes a cut if the cluster can. It waits for elections only where a majority of replicas is within reach.
    pub fn basis(self: &Arc<Self>) -> BoxFuture<'_, Basis> {
        Box::pin(async move {
            if !self.can_cut() {
                return Basis::Latest;
            }
            let can_elect = self.reaches_every_majority();
            let (id, patience) = (
                encryption::random_id() as u64,
                if can_elect { self.replicas.quorum_timeout() } else { Duration::ZERO },
            );
            let cut = match self.cut(patience, Some(id)).await {
                Ok(cut) => cut,
                Err(error) => {
                    tracing::warn!("cannot take a cut for a backup: {error}");
                    return Basis::Lost;
                }
            };
            let (alive, mut ended) = oneshot::channel();
            let (cluster, leaders) =
                (self.clone(), cut.points.iter().map(|point| point.leader).collect::<BTreeSet<_>>());
            self.replicas.host.spawn(async move {
                let mut is_needed = true;
                while is_needed {
                    is_needed = tokio::time::timeout(LEASE / 4, &mut ended).await.is_err();
                    join_all(
                        leaders.iter().map(|member| cluster.keep(*member, id, is_needed)).collect::<Vec<_>>(),
                    )
                    .await;
                }
            });
            let mut moment = Moment {
                id,
                cut,
                committed: Some(Vec::new()),
                unreadable_record: None,
                _keeps_captures: alive,
            };
            if let Some(group) = moment
                .cut
                .catalog
                .keyspace(SYSTEM)
                .and_then(|system| system.groups.first())
                .map(|group| group.id)
            {
                moment.committed = match moment.cut.leader_of(group) {
                    Some(leader) => match self.decisions(leader, group, id).await {
                        Ok(committed) => Some(committed),
                        Err(error @ CallError::Replica { .. }) => {
                            moment.unreadable_record = Some(error);
                            None
                        }
                        Err(error @ CallError::Rpc { .. }) => {
                            tracing::warn!("cannot read the decisions of transactions for a backup: {error}");
                            None
                        }
                    },
                    None => None,
                };
            }
            Basis::Moment(Arc::new(moment))
        })
    }
}
