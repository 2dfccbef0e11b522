//! Calls between members, and what this member knows of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use keyspaces::export::Exporter;
use keyspaces::history::History;
use keyspaces::{ETCD, GroupId, Keyspace, Keyspaces, RunningGroup};
use rpc::{Cause, Declined, Method};
use service_kit::Host;
use types::{NodeId, Slot};

use crate::answer_sizes::AnswerSizes;
use crate::captures::Captures;
use crate::cut::Holds;
use crate::digests::MirroredDigests;
use crate::error::{CallError, NoAnswer, ReplicaError};
use crate::replicas::Replicas;

/// A follower hears of a commit with the next heartbeat.
pub(crate) const APPLY_TIMEOUT: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The cluster, as one member reaches it.
pub struct Cluster {
    pub(crate) replicas: Replicas,
    pub(crate) captures: Captures,
    pub(crate) answer_sizes: AnswerSizes,
    pub(crate) holds: Holds,
    pub(crate) mirrored_digests: MirroredDigests,
    /// By the name of the model.
    pub(crate) exporters: BTreeMap<&'static str, Arc<dyn Exporter>>,
}

impl Cluster {
    /// Answers the other members from now on.
    pub fn start(host: Host, keyspaces: Keyspaces) -> Arc<Cluster> {
        let exporters =
            keyspaces.models().iter().filter_map(|model| Some((model.name(), model.exporter()?))).collect();
        let cluster = Arc::new(Cluster {
            replicas: Replicas::start(host, keyspaces),
            captures: Captures::default(),
            answer_sizes: AnswerSizes::default(),
            holds: Holds::default(),
            mirrored_digests: MirroredDigests::default(),
            exporters,
        });
        cluster.serve_probes();
        cluster.serve_captures();
        cluster.serve_exports();
        cluster.serve_entries();
        cluster.serve_checkpoints();
        cluster.serve_digests();
        let expiry =
            serving::supervise("expires the states of cuts", cluster.clone(), Cluster::expire_captures);
        cluster.host().spawn(expiry);
        cluster
    }

    /// This member's id.
    pub fn me(&self) -> NodeId {
        self.replicas.me()
    }

    /// How far the replicas are.
    pub fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    /// What this member offers to services.
    pub fn host(&self) -> &Host {
        &self.replicas.host
    }

    /// This member's replicas.
    pub fn keyspaces(&self) -> &Keyspaces {
        &self.replicas.keyspaces
    }

    /// How a keyspace takes part in cuts, if it does. `None` stands for `default`. A memory-only keyspace keeps no log for others.
    pub fn history_of(&self, keyspace: Option<&Keyspace>) -> Option<Arc<dyn History>> {
        if keyspace.is_some_and(Keyspace::is_memory_only) {
            return None;
        }
        self.keyspaces().model(keyspace.map_or(ETCD, |keyspace| &keyspace.model))?.history()
    }

    /// The same for the keyspace of a group.
    pub fn history_of_group(&self, group: GroupId) -> Option<Arc<dyn History>> {
        match group {
            GroupId(0) => self.history_of(None),
            _ => self.history_of(Some(self.keyspaces().catalog().group(group)?.0)),
        }
    }

    /// Answers `method` from now on.
    pub fn serve<Q: 'static, R: 'static, F: Future<Output = Result<R, Declined>> + Send + 'static>(
        self: &Arc<Self>,
        method: &Method<Q, R>,
        handler: impl Fn(Arc<Cluster>, Q) -> F + Send + Sync + 'static,
    ) {
        let cluster = self.clone();
        self.host()
            .keep_serving(self.host().rpc().serve(method, move |request| handler(cluster.clone(), request)));
    }

    /// Calls a member, which may be this one.
    ///
    /// # Errors
    /// It does not answer within `timeout`, or declines.
    pub async fn call<Q, R>(
        &self,
        member: NodeId,
        method: &Method<Q, R>,
        request: &Q,
        timeout: Duration,
    ) -> Result<R, CallError> {
        let request = method.encode_request(request);
        let answer = self.call_encoded(member, &method.encoded(), &request, timeout).await;
        answer.and_then(|bytes| method.decode_response(bytes)).map_err(|cause| self.call_error(member, cause))
    }

    fn call_encoded<'a>(
        &'a self,
        member: NodeId,
        method: &'a Method<Bytes, Bytes>,
        request: &'a Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, rpc::CallError>> {
        Box::pin(async move {
            let rpc = self.host().rpc();
            if member == self.me() {
                match tokio::time::timeout(timeout, rpc.call_local(method, request)).await {
                    Ok(answer) => answer,
                    Err(_) => Err(rpc::CallError::Unknown(Cause::TimedOut)),
                }
            } else if self.replicas.is_reachable(member) {
                rpc.call(member, method, request, timeout).await
            } else {
                Err(rpc::CallError::NotSent(Cause::Disconnected))
            }
        })
    }

    /// Calls the `hosts` of `group` in turn, and returns the first answer with its member. Each has `timeout`.
    ///
    /// # Errors
    /// None has answered.
    pub async fn call_any<Q, R>(
        &self,
        group: GroupId,
        hosts: &[NodeId],
        method: &Method<Q, R>,
        request: &Q,
        timeout: Duration,
    ) -> Result<(NodeId, R), NoAnswer> {
        first_answer(group, hosts, |host| self.call(host, method, request, timeout)).await
    }

    /// The random ids of the members' disks.
    pub fn disks(&self) -> Vec<String> {
        let membership = self.replicas.keyspaces.default_store().replication().membership;
        membership
            .members
            .keys()
            .filter_map(|id| membership.disk(*id))
            .map(|disk| format!("{disk:x}"))
            .collect()
    }

    /// This member's replica, once it has applied `slot`.
    pub(crate) async fn replica_at(
        &self,
        group: GroupId,
        slot: Slot,
    ) -> Result<Arc<RunningGroup>, ReplicaError> {
        let replica = self.keyspaces().group(group).ok_or(ReplicaError::Absent)?;
        let applied = || replica.node.replication().applied;
        if !timing::wait_until(APPLY_TIMEOUT, POLL_INTERVAL, || applied() >= slot).await {
            return Err(ReplicaError::Behind { applied: applied().0, wanted: slot.0 });
        }
        Ok(replica)
    }

    pub(crate) fn call_error(&self, member: NodeId, cause: rpc::CallError) -> CallError {
        CallError::Rpc { member: self.replicas.name_of(member), cause }
    }

    pub(crate) fn replica_error(&self, member: NodeId, reason: impl ToString) -> CallError {
        CallError::Replica { member: self.replicas.name_of(member), reason: reason.to_string() }
    }
}

/// Asks the `hosts` of `group` in turn.
pub(crate) async fn first_answer<R, F: Future<Output = Result<R, CallError>>>(
    group: GroupId,
    hosts: &[NodeId],
    ask: impl Fn(NodeId) -> F,
) -> Result<(NodeId, R), NoAnswer> {
    let mut causes = Vec::new();
    for &host in hosts {
        match ask(host).await {
            Ok(answer) => return Ok((host, answer)),
            Err(cause) => causes.push(cause),
        }
    }
    Err(NoAnswer { group, causes })
}
