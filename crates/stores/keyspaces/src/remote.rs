//! What an operator asks of a keyspace's replicas on whichever members they are: their key samples, transfers of leadership, and their end.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, join_all};
use keyspace_catalog::{CatalogError, GroupId};
use node::KeySample;
use rpc::{CallError, Cause, Codec, Declined, Method};
use types::NodeId;

use crate::admin::deletion::DRAIN_BRANCHES;
use crate::automation::from_now;
use crate::cluster::{Keyspaces, unavailable};
use crate::error::KeyspaceError;
use crate::members::PING;
use crate::replicas::LocalReplica;

/// How long the balancer leaves a leader where an operator has put it.
const OPERATOR_PIN: Duration = Duration::from_secs(3600);

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

const SAMPLES: Method<String, Vec<ShardSamples>> = Method::new("keyspaces.samples", Codec::WIRE, Codec::WIRE);

/// A group, and the member that should lead it.
const TRANSFER: Method<(u64, u64), Result<(), String>> =
    Method::new("keyspaces.transfer", Codec::JSON, Codec::JSON);

/// Is answered once the member's catalog has no keyspace of this name.
const GONE: Method<String, bool> = Method::new("keyspaces.gone", Codec::WIRE, Codec::WIRE);

/// The keys that one replica has sampled.
#[derive(Clone, Debug)]
pub struct ShardSamples {
    /// Its shard, from 0.
    pub shard: u32,
    /// The samples.
    pub samples: Vec<KeySample>,
    /// As [`ReplicaHandle::has_private_keys`](crate::ReplicaHandle::has_private_keys).
    pub has_private_keys: bool,
}

types::wire_fields! { ShardSamples { shard, samples, has_private_keys } }

impl Keyspaces {
    /// The keys that the replicas of a keyspace have sampled, on the members that answer.
    pub fn samples<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Vec<ShardSamples>> {
        Box::pin(async move {
            let (request, mut others) = (name.to_owned(), self.0.default.members());
            others.retain(|member| member.id != self.0.default.id() && self.rpc().is_connected(member.id));
            let timeout = 2 * self.0.config.election_timeout;
            let calls: Vec<_> =
                others.iter().map(|member| self.rpc().call(member.id, &SAMPLES, &request, timeout)).collect();
            let (answers, own) = tokio::join!(join_all(calls), self.clone().own_samples(request.clone()));
            answers.into_iter().flatten().chain(own).flatten().collect()
        })
    }

    /// Waits a while until every connected member has acted on the change of the catalog that took the name `name` away. The replicas
    /// that this change has retired have then stopped, and can acknowledge no more writes.
    ///
    /// Returns the names of the connected members that have not confirmed it in time.
    pub fn await_gone<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Vec<String>> {
        Box::pin(async move {
            let members = self.0.default.members();
            let waits: Vec<_> = members.iter().map(|member| self.await_gone_at(member.id, name)).collect();
            let outcomes = members.iter().zip(join_all(waits).await);
            outcomes.filter(|(_, is_done)| !is_done).map(|(member, _)| self.name_of(member.id)).collect()
        })
    }

    /// Returns `false` if the time has run out. A call that fails is repeated.
    async fn await_gone_at(&self, member: NodeId, name: &str) -> bool {
        let request = name.to_owned();
        if member == self.0.default.id() {
            return self.clone().await_gone_here(request).await;
        }
        let deadline = Instant::now() + self.timeout();
        while self.rpc().is_connected(member) {
            match self.rpc().call(member, &GONE, &request, self.timeout()).await {
                Ok(is_gone) => return is_gone,
                // It has no handler, so it cannot be waited for: it serves no replicas now.
                Err(CallError::NotSent(Cause::Declined)) => break,
                Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_INTERVAL).await,
                Err(error) => {
                    tracing::warn!(%member, keyspace = name, "a member may still serve a keyspace that is gone: {error}");
                    return false;
                }
            }
        }
        true
    }

    async fn await_gone_here(self, name: String) -> bool {
        let mut running = self.0.running.subscribe();
        let gone = running.wait_for(|running| {
            running.catalog.as_ref().is_none_or(|catalog| catalog.keyspace(&name).is_none())
        });
        tokio::time::timeout(self.timeout(), gone).await.is_ok()
    }

    /// Makes `member` the leader of one shard of a keyspace other than `default`. Returns who led it before.
    ///
    /// # Errors
    /// There is no such shard, the member cannot lead it, or its leader does not hand over in time.
    pub fn move_leader<'a>(
        &'a self,
        name: &'a str,
        shard: usize,
        member: NodeId,
    ) -> BoxFuture<'a, Result<NodeId, KeyspaceError>> {
        Box::pin(async move {
            let located = self.locate_current(name).await?;
            let Some(location) = located.shards.get(shard) else {
                return Err(KeyspaceError::Invalid(match located.shards.len() {
                    0 => format!(
                        "keyspace {name:?} has the model {}, which has no leaders",
                        located.keyspace.model
                    ),
                    count => format!("keyspace {name:?} has no shard {shard}; the last is {}", count - 1),
                }));
            };
            if !location.hosts.contains(&member) {
                let member = self.name_of(member);
                return Err(KeyspaceError::Invalid(format!(
                    "{member} has no replica of shard {shard} of keyspace {name:?}"
                )));
            }
            let until = from_now(OPERATOR_PIN);
            self.update_catalog(|catalog, members| {
                catalog.with_leader(location.group, member, until, members).map_err(CatalogError::from)
            })
            .await?;
            let (deadline, mut before, mut refusal) =
                (Instant::now() + self.timeout(), location.leader, "it has no leader".to_owned());
            while Instant::now() < deadline {
                let leader = self.locate(name).and_then(|it| it.shards.get(shard)?.leader);
                before = before.or(leader);
                match leader {
                    Some(leader) if leader == member => return Ok(before.unwrap_or(member)),
                    Some(leader) => {
                        refusal = self
                            .ask_to_transfer(leader, location.group, member)
                            .await
                            .err()
                            .unwrap_or(refusal)
                    }
                    None => {}
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(unavailable(format_args!("the leader of shard {shard} has not moved: {refusal}")))
        })
    }

    async fn ask_to_transfer(&self, leader: NodeId, group: GroupId, to: NodeId) -> Result<(), String> {
        if leader == self.0.default.id() {
            return self.transfer(group, to).await;
        }
        self.rpc()
            .call(leader, &TRANSFER, &(group.0, to.0), self.timeout())
            .await
            .map_err(|error| error.to_string())?
    }

    async fn transfer(&self, group: GroupId, to: NodeId) -> Result<(), String> {
        let group = self.group(group).ok_or("its leader has changed")?;
        group
            .node
            .transfer_leadership(Some(to), self.0.config.election_timeout)
            .await
            .map_err(|error| error.to_string())
    }

    async fn own_samples(self, name: String) -> Result<Vec<ShardSamples>, Declined> {
        let of_keyspace = self.groups().into_iter().filter(|group| group.keyspace == name);
        let groups: BTreeMap<_, _> = of_keyspace.map(|group| (group.shard, group)).collect();
        let of_replica = move |LocalReplica { shard, handle, .. }| {
            let group = groups.get(&shard);
            let samples = handle.traffic().or(group.map(|group| &group.node.metrics().traffic))?.samples();
            Some(ShardSamples {
                shard: shard as u32,
                has_private_keys: !samples.is_empty() && handle.has_private_keys(),
                samples,
            })
        };
        let mut replicas = self.replicas();
        replicas.retain(|replica| replica.keyspace == name);
        Ok(supervisor::spawn_blocking(move || replicas.into_iter().filter_map(of_replica).collect()).await?)
    }
}

/// Answers the other members until it is dropped.
pub(crate) async fn serve(keyspaces: Keyspaces) {
    let (sampled, leading) = (keyspaces.clone(), keyspaces.clone());
    let _samples = keyspaces.rpc().serve(&SAMPLES, move |name| sampled.clone().own_samples(name));
    let _ping = keyspaces.rpc().serve(&PING, |()| std::future::ready(Ok(())));
    let draining = keyspaces.clone();
    let _drain = keyspaces.rpc().serve(&DRAIN_BRANCHES, move |name: String| {
        let keyspaces = draining.clone();
        async move { Ok(keyspaces.drain_branches_here(&name).await) }
    });
    let watching = keyspaces.clone();
    let _gone = keyspaces.rpc().serve(&GONE, move |name| {
        let keyspaces = watching.clone();
        async move { Ok(keyspaces.await_gone_here(name).await) }
    });
    let _transfers = keyspaces.rpc().serve(&TRANSFER, move |(group, to)| {
        let keyspaces = leading.clone();
        async move { Ok(keyspaces.transfer(GroupId(group), NodeId(to)).await) }
    });
    std::future::pending().await
}
