//! A front-end's interface to a running node. It can be cloned and used from any task.

mod health;
mod machine;
mod mirror;
mod notices;
mod old_disk;
mod reconfigure;
mod tap;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use consensus::{AdminRequest, Refusal, Waiting};
use consensus_dispatch::ProtocolNumber;
use futures_util::future::BoxFuture;
use state_machine::Version;
use tokio::sync::oneshot;
use transport::{PeerRpc, Peers, question_frame};
use types::{NodeId, Time};

use crate::dispatcher;
use crate::inputs::{ClientInput, ClientPort, NOT_LEADER, Question, QuestionReply};
use crate::mailbox::Rejected;
use crate::merged::Merged;
use crate::metrics::Metrics;
use crate::open_round::{OpenRound, RoundWrite};
use crate::replies::{AdminError, Applied, IncompleteState, ProposeError, ReadError};
use crate::shared::Shared;
use crate::{InvariantRecord, MemberInfo, StateFault, member};

pub use health::{Health, Outage};
pub use machine::MachineHandle;

/// A front-end's access to a running node, whatever its machine.
#[derive(Clone)]
pub struct Handle {
    shared: Arc<Shared>,
    port: Arc<dyn ClientPort>,
    pub(crate) open_round: Arc<OpenRound>,
    peers: Arc<Peers>,
    peer_rpc: Arc<PeerRpc>,
}

/// The pause before a request to the leader is retried.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(50);

impl Handle {
    pub(crate) fn new(
        shared: Arc<Shared>,
        port: Arc<dyn ClientPort>,
        open_round: Arc<OpenRound>,
        peers: Arc<Peers>,
        peer_rpc: Arc<PeerRpc>,
    ) -> Handle {
        Handle { shared, port, open_round, peers, peer_rpc }
    }

    /// Queues a request other than a write for the consensus core. Other ready tasks may add their requests to the same batch.
    fn offer(&self, input: ClientInput) -> Result<(), Rejected> {
        if self.port.offer(input)? {
            dispatcher::soon(self.port.clone());
        } else {
            dispatcher::note_company();
        }
        Ok(())
    }

    /// This member's id.
    pub fn id(&self) -> NodeId {
        self.shared.host_of(self.shared.id)
    }

    /// This replica's id in its group. It differs from [`id`](Handle::id) if the replica was moved here.
    pub fn replica_id(&self) -> NodeId {
        self.shared.id
    }

    /// The random number that identifies this replica's disk. A replica without files has a new one in each run.
    pub fn incarnation(&self) -> u64 {
        self.shared.incarnation
    }

    /// The connections to this group's other replicas.
    pub fn transport(&self) -> &Arc<Peers> {
        &self.peers
    }

    /// The id of the replica that `member` runs.
    fn replica_on(&self, member: NodeId) -> NodeId {
        let membership = self.shared.status().membership.clone();
        let mut replicas = membership.members.keys().copied();
        replicas.find(|replica| self.shared.host_of(*replica) == member).unwrap_or(member)
    }

    fn with_member_ids(&self, mut replicas: Vec<MemberInfo>) -> Vec<MemberInfo> {
        for replica in &mut replicas {
            replica.id = self.shared.host_of(replica.id);
        }
        replicas.sort_by_key(|replica| replica.id);
        replicas
    }

    /// The cluster's id: a digest of its initial members and token.
    pub fn cluster_id(&self) -> u64 {
        self.shared.cluster_id()
    }

    /// Tells all groups of this member how to find out that the process has just woken from a pause. The function must be right even if
    /// it is the first code to run after the pause.
    pub fn watch_pauses(&self, was_just_paused: impl Fn() -> bool + Send + Sync + 'static) {
        self.shared.pauses.set_source(Box::new(was_just_paused));
    }

    /// The answer of the function that [`watch_pauses`](Handle::watch_pauses) was given.
    pub fn was_just_paused(&self) -> bool {
        self.shared.pauses.is_raised()
    }

    /// The group's active version, as far as this replica has applied its log.
    pub fn version(&self) -> Version {
        Version(self.shared.version.load(Ordering::Acquire))
    }

    /// Makes `version` the group's active version, unless that is as high. Every member that takes part must be bound to it. Under BFT it has no effect.
    ///
    /// # Errors
    /// [`ProposeError`]; it is safe to try again.
    pub fn raise_version(
        &self,
        version: Version,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            if self.version() < version {
                self.propose_encoded(version.to_command(), None, timeout).await?;
            }
            Ok(())
        })
    }

    async fn propose_encoded(
        &self,
        body: Bytes,
        merged: Option<Merged>,
        timeout: Duration,
    ) -> Result<Applied, ProposeError> {
        if self.refuses() {
            return health::refuse(ProposeError::NoLeader).await;
        }
        let (reply, answer) = oneshot::channel();
        let traced = trace_spans::begin_write(self.cluster_id());
        self.open_round.append(&self.port, RoundWrite { body, timeout, recipient: reply.into(), merged });
        let applied = answer.await.unwrap_or(Err(ProposeError::Stopped));
        traced.end(applied.as_ref().ok().map(|applied| applied.timing));
        applied
    }

    /// Waits until everything that was acknowledged anywhere before this call is visible in
    /// the machine's reader.
    ///
    /// # Errors
    /// [`ReadError`] if that could not be established in time.
    pub async fn read_barrier(&self, timeout: Duration) -> Result<(), ReadError> {
        if self.is_read_local() {
            return Ok(());
        }
        if self.refuses() {
            return health::refuse(ReadError::NoLeader).await;
        }
        let (reply, answer) = oneshot::channel();
        let traced = trace_spans::begin_read(self.cluster_id());
        let passed = match self.offer(ClientInput::Read { timeout, reply }) {
            Ok(()) => answer.await.unwrap_or(Err(ReadError::Stopped)),
            Err(rejected) => Err(read_rejected(rejected)),
        };
        traced.end(None);
        passed
    }

    /// Whether a read that follows is linearizable without a barrier: this node holds the leader's lease and has applied all that is
    /// committed. It takes no lock. Never true without [`Config::lease_reads`](crate::Config::lease_reads).
    pub fn is_read_local(&self) -> bool {
        self.shared.read_lease.covers(|| self.lease_time(os::since_boot()))
    }

    /// The same for a caller that has read [`os::since_boot`] after its client's request arrived.
    #[inline]
    pub fn is_read_local_at(&self, since_boot: Duration) -> bool {
        self.shared.read_lease.covers(|| self.lease_time(since_boot))
    }

    /// The time that a lease is judged by. Every lease has ended if the monotonic clock has stood still.
    #[inline]
    fn lease_time(&self, since_boot: Duration) -> Time {
        if self.shared.second_clock.has_stepped(since_boot) {
            return Time(u64::MAX);
        }
        self.shared.clock.mono_at(since_boot)
    }

    /// Asks a peer and waits for its answer.
    async fn ask(&self, peer: NodeId, question: Bytes, timeout: Duration) -> Result<Bytes, ReadError> {
        let (id, answer) = self.peer_rpc.open();
        self.peers.send_control(peer, question_frame(id, &question));
        let answer = tokio::time::timeout(timeout, answer).await;
        self.peer_rpc.close(id);
        answer.map_err(|_| ReadError::TimedOut)?.map_err(|_| ReadError::Stopped)
    }

    /// Asks the leader's timers ([`state_machine::LeaderTimers::answer`]) until `read` accepts an answer. It works on any node.
    ///
    /// # Errors
    /// [`ReadError`] if no leader answered in time.
    pub async fn ask_leader<T>(
        &self,
        question: Bytes,
        timeout: Duration,
        read: impl Fn(Bytes) -> Option<T>,
    ) -> Result<T, ReadError> {
        let deadline = Instant::now() + timeout;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(if self.leader().is_some() { ReadError::TimedOut } else { ReadError::NoLeader });
            }
            match self.ask_known_leader(question.clone(), left).await {
                Some(Ok(bytes)) => {
                    if bytes != NOT_LEADER
                        && let Some(answer) = read(bytes)
                    {
                        return Ok(answer);
                    }
                }
                Some(Err(ReadError::Stopped)) => return Err(ReadError::Stopped),
                Some(Err(_)) | None => {}
            }
            tokio::time::sleep(ASK_AGAIN_AFTER.min(left)).await;
        }
    }

    /// `None` if no leader is known.
    async fn ask_known_leader(&self, question: Bytes, timeout: Duration) -> Option<Result<Bytes, ReadError>> {
        let leader = (*self.shared.leader.borrow())?;
        // A short timeout, so that a question that was lost with its leader is soon sent to the next one.
        let timeout = timeout.min(Duration::from_secs(1));
        if leader != self.shared.id {
            return Some(self.ask(leader, question, timeout).await);
        }
        let (reply, answer) = oneshot::channel();
        let ask = Question { body: question, timeout, reply: QuestionReply::Here(reply) };
        if let Err(rejected) = self.offer(ClientInput::Question(ask)) {
            return Some(Err(read_rejected(rejected)));
        }
        Some(answer.await.map_err(|_| ReadError::Stopped))
    }

    /// The members as this node has applied them, ascending by id.
    pub fn members(&self) -> Vec<MemberInfo> {
        let applied = self.shared.members.borrow().clone().unwrap_or_default();
        // No membership is applied before the first leader has logged one, or while a checkpoint is awaited. Use the core's then.
        if applied.membership.members.is_empty() {
            let in_force = self.shared.status().membership.clone();
            return self.with_member_ids(member::infos(&in_force, &applied.published));
        }
        self.with_member_ids(member::infos(&applied.membership, &applied.published))
    }

    /// As [`members`](Handle::members), for an answer that must not be incomplete.
    ///
    /// # Errors
    /// [`IncompleteState`] while a checkpoint replaces the state.
    pub fn applied_members(&self) -> Result<Vec<MemberInfo>, IncompleteState> {
        Ok(self.with_member_ids(self.applied_replicas()?))
    }

    /// As [`applied_members`](Handle::applied_members), with replica ids in place of member ids.
    ///
    /// # Errors
    /// [`IncompleteState`] while a checkpoint replaces the state.
    pub fn applied_replicas(&self) -> Result<Vec<MemberInfo>, IncompleteState> {
        let applied = self.shared.members.borrow().clone().ok_or(IncompleteState)?;
        Ok(member::infos(&applied.membership, &applied.published))
    }

    /// What is wrong with this member's state, if anything.
    pub fn state_fault(&self) -> Option<StateFault> {
        let is_rebuilding = self.shared.metrics.state_rebuilding.load(Ordering::Relaxed);
        self.shared
            .store
            .damage()
            .map(StateFault::Damaged)
            .or(is_rebuilding.then_some(StateFault::Rebuilding))
    }

    /// The invariant that stopped an earlier run of this replica, as long as it should be reported.
    pub fn invariant_record(&self) -> Option<&InvariantRecord> {
        self.shared.invariant_record.as_ref().filter(|record| record.is_current())
    }

    /// Whether this member is a learner because its operator added it as one.
    pub fn is_learner(&self) -> bool {
        self.shared.is_learner.load(Ordering::Relaxed) && !self.shared.is_full_member.load(Ordering::Relaxed)
    }

    /// Says whether this member was added as a voter. If it lacks a vote all the same, that is because the group has enough voters,
    /// and [`is_learner`](Handle::is_learner) is false.
    pub fn set_full_member(&self, is_full_member: bool) {
        self.shared.is_full_member.store(is_full_member, Ordering::Relaxed);
    }

    /// Transfers leadership to the voter `to`, or to the most up-to-date one if that is `None`. Only the leader accepts this.
    ///
    /// # Errors
    /// [`AdminError`].
    pub fn transfer_leadership(
        &self,
        to: Option<NodeId>,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            if to == Some(self.id()) && self.leader() == to {
                return Ok(());
            }
            self.admin(AdminRequest::TransferLeadership(to.map(|member| self.replica_on(member))), timeout)
                .await
        })
    }

    /// Transfers leadership if this node leads and there is another voter, so that a clean stop does not cost the group an election
    /// timeout.
    pub fn hand_over(&self, timeout: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let has_successor = self.shared.status().membership.voters().any(|voter| voter != self.shared.id);
            if has_successor && self.leader() == Some(self.id()) {
                match self.transfer_leadership(None, timeout).await {
                    Ok(()) if self.shared.keyspace.is_some() => {
                        tracing::debug!(keyspace = self.shared.keyspace, "handed leadership over")
                    }
                    Ok(()) => tracing::info!("handed leadership over"),
                    Err(error) => tracing::warn!("leadership was not handed over: {error}"),
                }
            }
        })
    }

    async fn admin(&self, admin: AdminRequest, timeout: Duration) -> Result<(), AdminError> {
        let (reply, answer) = oneshot::channel();
        match self.offer(ClientInput::AdminRequest { admin, timeout, reply }) {
            Ok(()) => answer.await.unwrap_or(Err(AdminError::Stopped)),
            Err(Rejected::Full) => Err(AdminError::Refused(Refusal::Busy)),
            Err(Rejected::Closed) => Err(AdminError::Stopped),
        }
    }

    /// The leader that this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        let leader = *self.shared.leader.borrow();
        leader.map(|replica| self.shared.host_of(replica))
    }

    /// Which protocol this node runs.
    pub fn protocol(&self) -> ProtocolNumber {
        self.shared.protocol()
    }

    /// The epoch (Raft's term) that this node is in.
    pub fn epoch(&self) -> u64 {
        self.shared.status().epoch.number
    }

    /// The core's status as of its last batch. Cheap. Its membership has replica ids.
    pub fn replication(&self) -> consensus::Status {
        let mut status = self.shared.status().clone();
        status.leader = status.leader.map(|replica| self.shared.host_of(replica));
        status
    }

    /// Bytes that the state takes on its medium: an engine's files, or the last checkpoint of a machine in memory.
    pub fn disk_bytes(&self) -> u64 {
        self.shared.store.size_bytes()
    }

    /// Whether the node has failed, and is stopping.
    pub fn has_failed(&self) -> bool {
        self.shared.has_failed()
    }

    /// What this member waits for before it may serve clients; `None` once it may. Until then the machine's reader
    /// may show an older state than before the restart.
    pub fn waiting(&self) -> Option<Waiting> {
        let waiting = *self.shared.waiting.borrow();
        if waiting.is_none() && self.shared.is_withheld() {
            // A quorum has yet to raise the group's version.
            return Some(Waiting::for_quorum(self.leader().is_some()));
        }
        waiting
    }

    /// Waits until this member may serve clients: it has applied all that it may have served before, has published its name
    /// and client URLs, and its group is at a version that is served. Returns `false` if the node failed before.
    pub fn wait_ready(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let mut waiting = self.shared.waiting.subscribe();
            let mut failure = self.shared.failure.subscribe();
            tokio::select! {
                ready = waiting.wait_for(|it| it.is_none() && !self.shared.is_withheld()) => ready.is_ok(),
                _ = failure.wait_for(Option::is_some) => false,
            }
        })
    }

    /// The node's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle").field("id", &self.shared.id).finish_non_exhaustive()
    }
}

fn read_rejected(rejected: Rejected) -> ReadError {
    match rejected {
        // `ReadError` has no variant for overload, and clients retry after a timeout.
        Rejected::Full => ReadError::TimedOut,
        Rejected::Closed => ReadError::Stopped,
    }
}
