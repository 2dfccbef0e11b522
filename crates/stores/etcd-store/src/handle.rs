//! A front-end's interface to a store. It can be cloned and used from any task.

mod locked;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use etcd_machine::LeaseId;
use node::{MachineHandle, MemberInfo, Merged, ProposeError, ReadError, Withdrawal};
use sim_hooks::{planted, reached};
use types::{Slot, Wire};

use crate::Machine;
use crate::applied::Applied;
use crate::engine::state_engine;
use crate::events::Subscription;
use crate::holders::{self, CONFIRMED, Holder};
use crate::leases::{LeaseAnswer, LeaseQuestion, LeaseTimes};
use crate::metrics::StoreMetrics;
use crate::shared::Shared;

/// A front-end's access to a running store. It dereferences to the [`node::Handle`].
#[derive(Clone, Debug)]
pub struct Handle {
    pub(crate) machine: MachineHandle<Machine>,
    pub(crate) shared: Arc<Shared>,
    /// Set if the server writes for a client.
    pub(crate) client: Option<Withdrawal>,
}

/// Where a node stands, for `Status`, metrics and health checks.
#[derive(Clone, Debug)]
pub struct NodeStatus {
    /// What the core says.
    pub replication: consensus::Status,
    /// The size of the store as its quota counts it ([`etcd_machine::Usage`]).
    pub size_bytes: u64,
    /// Bytes that the state takes on its medium, including what is yet to be merged away.
    pub disk_bytes: u64,
}

impl NodeStatus {
    /// etcd's `dbSize`: the space in use, and the freed space that the state still takes.
    pub fn allocated_bytes(&self) -> u64 {
        self.disk_bytes.max(self.size_bytes)
    }
}

impl Handle {
    /// Replicates a command and waits until this node has applied it. If a prepared branch holds one of its keys it
    /// waits and tries again; [`etcd_machine::KvError::Locked`] means that the time ran out first.
    ///
    /// # Errors
    /// [`ProposeError`]; only `NoLeader`, `Busy` and `ReadOnly` mean that it had no effect.
    pub async fn propose(
        &self,
        proposal: impl Into<etcd_machine::Proposal>,
        timeout: Duration,
    ) -> Result<Applied, ProposeError> {
        let (proposal, started) = (proposal.into(), Instant::now());
        planted!(DeleteInPieces => Box::pin(crate::planted::delete_first_piece(self, &proposal, timeout)).await?);
        let applied = self.propose_once(&proposal, timeout).await?;
        if !applied.is_locked() {
            return Ok(applied);
        }
        reached!("a write waits for a prepared branch");
        Box::pin(self.propose_when_released(&proposal, applied, started + timeout)).await
    }

    /// The same store, for writes that the server makes for a client. Under overload they wait in the queue like the client's own.
    /// After the `withdrawal`, those that are not in the log yet fail without an effect.
    #[must_use]
    pub fn for_client(&self, withdrawal: Withdrawal) -> Handle {
        Handle { client: Some(withdrawal), ..self.clone() }
    }

    async fn propose_once(
        &self,
        proposal: &etcd_machine::Proposal,
        timeout: Duration,
    ) -> Result<Applied, ProposeError> {
        let client =
            self.client.clone().map(|withdrawal| Merged { requests: 1, withdrawal, held_up_for: None });
        let (slot, etcd_machine::Reply { result, revision }) =
            self.machine.propose_for(proposal, client, timeout).await?;
        Ok(Applied { result, revision, slot })
    }

    /// What came of a proposal that another node was asked to replicate. Its nonce tells which one is meant; only BFT replicas
    /// cache results.
    ///
    /// # Errors
    /// [`ProposeError::Unknown`] if nothing is known of it within `timeout`.
    pub async fn recall(
        &self,
        proposal: &etcd_machine::Proposal,
        timeout: Duration,
    ) -> Result<Applied, ProposeError> {
        let reply_cache = self.shared.reply_cache.get().ok_or(ProposeError::Unknown)?;
        reply_cache.wait_for(&proposal.to_bytes(), timeout).await.ok_or(ProposeError::Unknown)
    }

    /// Reads the store as this node has applied it: any thread, one consistent revision a call.
    pub fn reader(&self) -> etcd_machine::Reader {
        self.machine.reader().clone()
    }

    /// Whether both handles lead to one run of one replica.
    pub fn is_same(&self, other: &Handle) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// The engine that holds the store, for its merges and its use of the disk.
    pub fn engine(&self) -> &node::StateEngine {
        state_engine(self.machine.reader())
    }

    /// The store revision that [`reader`](Handle::reader) sees at least. Subscribers have been sent the events of
    /// everything up to here.
    pub fn revision(&self) -> etcd_machine::Revision {
        self.shared.revision()
    }

    /// As [`revision`](Handle::revision), and never below an event that a subscriber has got. It takes a lock.
    pub fn published_revision(&self) -> etcd_machine::Revision {
        self.shared.published_revision()
    }

    /// Subscribes to everything that is applied from now on.
    ///
    /// Take the subscription first and [`revision`](Handle::revision) after it: revisions above come, or have
    /// come, through the subscription.
    pub fn subscribe(&self) -> Subscription {
        Subscription { receiver: self.shared.subscribe() }
    }

    /// Signals whenever [`reader`](Handle::reader) may show another catalog.
    pub fn catalog_changes(&self) -> tokio::sync::watch::Receiver<()> {
        self.shared.catalog.subscribe()
    }

    /// Gives a lease its full time again. Any node may be asked. `None`: there is no such lease, or it has run
    /// out.
    ///
    /// # Errors
    /// [`ReadError`] if no leader answered in time.
    pub async fn lease_renew(&self, id: LeaseId, timeout: Duration) -> Result<Option<LeaseTimes>, ReadError> {
        let (question, deadline) = (LeaseQuestion::Renew(id).to_bytes(), Instant::now() + timeout);
        let left = || deadline.saturating_duration_since(Instant::now());
        // `Some(None)`: the lease has a checkpoint.
        let read = |answer: Bytes| match LeaseAnswer::from_bytes(answer.clone()) {
            Ok(LeaseAnswer::Checkpointed) => Some(None),
            _ => LeaseAnswer::times(answer).ok().map(Some),
        };
        loop {
            if self.is_read_only() {
                return Err(ReadError::ReadOnly);
            }
            if let Some(times) = self.ask_leader(question.clone(), left(), read).await? {
                self.shared.metrics.leases_renewed.add(u64::from(times.is_some()));
                return Ok(times);
            }
            let clear = etcd_machine::Command::LeaseCheckpoint { as_of: Slot::ZERO, leases: vec![(id, 0)] };
            match Box::pin(self.propose_once(&clear.by(etcd_machine::Caller::Server), left())).await {
                Ok(Applied { result: Ok(_), .. }) => {}
                Err(ProposeError::Stopped) => return Err(ReadError::Stopped),
                Ok(_) | Err(_) => return Err(ReadError::TimedOut),
            }
        }
    }

    /// Whether the leader confirms that a key exists. Unlike a read, this waits only for entries that may end the key. `false` proves
    /// nothing.
    ///
    /// # Errors
    /// [`ReadError`] if no leader answered in time.
    pub async fn confirm_holder(&self, holder: &Holder, timeout: Duration) -> Result<bool, ReadError> {
        self.ask_leader(holder.to_bytes(), timeout, |answer| Some(answer == CONFIRMED)).await
    }

    /// Whether a key that was last written at `written` may now be deleted for lack of renewals: this member leads, and has confirmed no
    /// [`Renewal::Touch`](crate::Renewal::Touch) of it within `ttl`. It then confirms none until the key is written again.
    pub fn begin_expiry(&self, key: &[u8], written: etcd_machine::Revision, ttl: Duration) -> bool {
        self.shared.touches().as_mut().is_some_and(|touches| {
            touches.prune(|key| holders::may_exist(&self.reader(), key));
            touches.begin_expiry(key, written, ttl, Instant::now())
        })
    }

    /// Says that an earlier keyspace of this name has given out fences up to `revision`.
    pub fn set_fence_floor(&self, revision: etcd_machine::Revision) {
        self.shared.fence_floor.store(revision, Ordering::Relaxed);
    }

    /// Raises the revision to the floor, before a lock's key is created or a service writes. It waits until then, because an import needs a
    /// keyspace whose revision is still low.
    ///
    /// # Errors
    /// [`ProposeError`]. The inner error is a refusal, as under an alarm.
    pub async fn pass_fence_floor(
        &self,
        timeout: Duration,
    ) -> Result<Result<(), etcd_machine::KvError>, ProposeError> {
        let revision = self.shared.fence_floor.load(Ordering::Relaxed);
        if self.revision() >= revision {
            return Ok(Ok(()));
        }
        let raise =
            etcd_machine::Command::Import(etcd_machine::ImportRequest { revision, ..Default::default() });
        Ok(match Box::pin(self.propose(raise.by(etcd_machine::Caller::Server), timeout)).await?.result {
            Ok(_) | Err(etcd_machine::KvError::RevisionExists) => Ok(()),
            Err(refusal) => Err(refusal),
        })
    }

    /// From now on, while this member leads, it writes the remaining time of long leases to the log every few minutes.
    pub fn enable_lease_checkpoints(&self) {
        self.shared.checkpoints_leases.store(true, Ordering::Relaxed);
    }

    /// How long a lease still has. Any node may be asked. `None`: there is no such lease.
    ///
    /// # Errors
    /// [`ReadError`] if no leader answered in time.
    pub async fn lease_times(&self, id: LeaseId, timeout: Duration) -> Result<Option<LeaseTimes>, ReadError> {
        // No timer runs here, and a promotion gives every lease its full time.
        if self.is_read_only() {
            let lease = self.reader().lease(id).map_err(|_| ReadError::TimedOut)?;
            let full = |seconds: i64| LeaseTimes {
                granted_seconds: seconds,
                remaining: Duration::from_secs(seconds.unsigned_abs()),
            };
            return Ok(lease.map(|lease| full(lease.ttl_seconds)));
        }
        self.ask_leader(LeaseQuestion::Remaining(id).to_bytes(), timeout, |answer| {
            LeaseAnswer::times(answer).ok()
        })
        .await
    }

    /// [`node::Handle::applied_members`], with the error of the store's other reads.
    ///
    /// # Errors
    /// [`etcd_machine::ReadError::Incomplete`] while a checkpoint replaces the state.
    pub fn applied_members(&self) -> Result<Vec<MemberInfo>, etcd_machine::ReadError> {
        self.machine.applied_members().map_err(|_| etcd_machine::ReadError::Incomplete)
    }

    /// Where the node stands now. Cheap.
    pub fn status(&self) -> Arc<NodeStatus> {
        let size_bytes = self.machine.reader().measure_usage().bytes;
        Arc::new(NodeStatus { replication: self.replication(), size_bytes, disk_bytes: self.disk_bytes() })
    }

    /// The counters of keys and leases.
    pub fn store_metrics(&self) -> &StoreMetrics {
        &self.shared.metrics
    }
}

impl Deref for Handle {
    type Target = node::Handle;

    fn deref(&self) -> &node::Handle {
        &self.machine
    }
}
