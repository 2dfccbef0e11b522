//! Asks every replica of some shards, and not only a quorum, whether it has logged all that is committed.
//!
//! A quorum repair goes on from whichever replicas survive. Each of their logs ends at a point of its own, so a step in one log may
//! rely on a step in another only after this confirmation.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use keyspaces::{Catalog, GroupId, Keyspaces};
use rpc::{CallError, Codec, Declined, Method};
use service_kit::Host;
use sim_hooks::planted;
use types::NodeId;

use super::steps::SHARDS_AT_ONCE;
use crate::shard::RunError;
use crate::shard::publish::serving_replica;

/// Answered once the member has applied all that its groups have committed, and that is durable on its own disk.
const CONFIRM: Method<Vec<GroupId>, ()> = Method::new("redis.confirm_logs", Codec::WIRE, Codec::EMPTY);

const CATALOG: GroupId = GroupId(0);

/// A member whose logs may lack steps.
#[derive(Debug, thiserror::Error)]
#[error("{member} has not confirmed the last step ({cause}); start that member, or remove it")]
pub(super) struct Unconfirmed {
    member: String,
    cause: CallError,
}

/// Whose confirmation is wanted.
pub(super) struct Logs(BTreeMap<NodeId, Vec<GroupId>>);

/// Answers the other members, until this one stops.
pub(crate) fn serve(host: &Host, keyspaces: &Keyspaces) {
    let keyspaces = keyspaces.clone();
    host.serve_peers(&CONFIRM, move |groups: Vec<GroupId>| {
        let keyspaces = keyspaces.clone();
        async move {
            for round in groups.chunks(SHARDS_AT_ONCE) {
                try_join_all(Vec::from_iter(round.iter().map(|&group| catch_up(&keyspaces, group)))).await?;
            }
            Ok(())
        }
    });
}

async fn catch_up(keyspaces: &Keyspaces, group: GroupId) -> Result<(), Declined> {
    if group == CATALOG {
        keyspaces.current_catalog().await?;
    } else {
        let shard = serving_replica(keyspaces, group)?;
        shard.barrier().await?;
        planted!(ReshardStepsAreNotSynced => return Ok(()));
        // With `--durability memory`, a power cut could otherwise take the keys' only copy out of the target's logs.
        let synced = serving::spawn_blocking(move || shard.node().sync_log()).await;
        let synced = synced.unwrap_or_else(|panic| Err(std::io::Error::other(panic)));
        synced.map_err(|error| RunError::Unavailable(format!("the log cannot be synced: {error}")))?;
    }
    Ok(())
}

impl Logs {
    /// The replicas of these groups.
    pub(super) fn of(catalog: &Catalog, groups: &[GroupId]) -> Logs {
        let mut logs: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (_, group) in groups.iter().filter_map(|&id| catalog.group(id)) {
            group.hosts().into_iter().for_each(|member| logs.entry(member).or_default().push(group.id));
        }
        Logs(logs)
    }

    /// Also the catalog on each of their members.
    pub(super) fn and_catalog(mut self) -> Logs {
        self.0.values_mut().for_each(|groups| groups.push(CATALOG));
        self
    }

    /// Only the catalog on each of their members.
    pub(super) fn only_catalog(mut self) -> Logs {
        self.0.values_mut().for_each(Vec::clear);
        self.and_catalog()
    }

    pub(super) async fn confirm(&self, host: &Host, timeout: Duration) -> Result<(), Unconfirmed> {
        let answers = self.0.iter().map(|(&member, groups)| ask(host, member, groups.clone(), timeout));
        join_all(Vec::from_iter(answers)).await.into_iter().collect()
    }
}

async fn ask(
    host: &Host,
    member: NodeId,
    groups: Vec<GroupId>,
    timeout: Duration,
) -> Result<(), Unconfirmed> {
    let answer = match member == NodeId(host.member_id()) {
        true => host.rpc().call_local(&CONFIRM, &groups).await,
        false => host.rpc().call(member, &CONFIRM, &groups, timeout).await,
    };
    answer.map_err(|cause| Unconfirmed { member: name_of(host, member), cause })
}

fn name_of(host: &Host, id: NodeId) -> String {
    let member = host.members().into_iter().find(|member| member.id == id && !member.name.is_empty());
    member.map_or_else(|| format!("{:x}", id.0), |member| member.name)
}
