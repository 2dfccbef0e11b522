//! An operator's requests to move or rebuild one replica, or to cancel a move.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use keyspace_catalog::{Action, Catalog, GroupId, Member, MoveRequest, Topology};
use types::{WallTime, Wire};

use crate::automation::{Outlook, from_now};
use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;

/// The cluster record with the [`Hold`]s.
const RECORD: &str = "automation.holds";

/// How long the balancer leaves a shard as an operator has arranged it.
const HOLD_TIME: Duration = Duration::from_secs(3600);

struct Hold {
    group: GroupId,
    until: WallTime,
}

types::wire_fields! { Hold { group, until } }

impl Keyspaces {
    /// Begins or cancels the move of one replica of a shard, and returns that move. It goes on in the background.
    ///
    /// # Errors
    /// There is no such shard, the request is refused, the cluster runs PBFT, or group 0 is not available.
    pub fn request_move<'a>(
        &'a self,
        name: &'a str,
        shard: usize,
        request: MoveRequest,
    ) -> BoxFuture<'a, Result<Action, KeyspaceError>> {
        Box::pin(async move {
            self.check_not_byzantine()?;
            let topology = self.topology().await?;
            let group = group_of(&topology.catalog, name, shard)?;
            let dependable =
                self.dependable(topology.members.iter().map(|member| member.id).collect::<Vec<_>>()).await;
            let change = |catalog: &Catalog, members: &[Member]| {
                let Outlook { topology, mut live, signals } =
                    self.outlook(Topology { catalog: catalog.clone(), members: members.to_vec() });
                if let MoveRequest::Rebuild(rebuilt) = request {
                    live.retain(|member| *member == rebuilt || dependable.contains(member));
                }
                topology.with_request(group, request, &live, &signals).map_err(|error| {
                    KeyspaceError::Invalid(format!("shard {shard} of keyspace {name:?}: {error}"))
                })
            };
            // A refused request holds nothing, and a cancelled move must be held before the planner can begin it again.
            change(&topology.catalog, &topology.members)?;
            let (now, until) = (node::cluster_time::now(), from_now(HOLD_TIME));
            self.update_list(RECORD, |holds: &mut Vec<Hold>| {
                holds.retain(|hold| hold.until > now && hold.group != group);
                holds.push(Hold { group, until });
            })
            .await?;
            let changed = self.update_catalog(change).await?;
            if request == MoveRequest::Cancel {
                self.record_actions(self.cancellations(
                    &topology.catalog,
                    &changed,
                    "an operator cancelled it",
                ))
                .await;
            }
            let moves = changed.moves_since(&Catalog::default());
            let is_this =
                |action: &Action| matches!(action, Action::Move { group: moved, .. } if *moved == group);
            Ok(moves.into_iter().find(is_this).expect("a request that is accepted leaves a move"))
        })
    }

    /// The groups that the balancer leaves alone.
    pub(crate) fn held_groups(&self) -> BTreeSet<GroupId> {
        let holds = self.record(RECORD).ok().and_then(|record| Vec::<Hold>::from_bytes(record.bytes).ok());
        let now = node::cluster_time::now();
        holds.into_iter().flatten().filter(|hold| hold.until > now).map(|hold| hold.group).collect()
    }
}

fn group_of(catalog: &Catalog, name: &str, shard: usize) -> Result<GroupId, KeyspaceError> {
    if name == keyspace_catalog::DEFAULT {
        return Err(KeyspaceError::Invalid(format!("keyspace {name:?} is on every member")));
    }
    let keyspace = catalog.keyspace(name).ok_or_else(|| KeyspaceError::NotFound(name.to_owned()))?;
    let group = keyspace.groups.get(shard).map(|group| group.id);
    group.ok_or_else(|| KeyspaceError::Invalid(format!("keyspace {name:?} has no shard {shard}")))
}
