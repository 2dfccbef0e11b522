//! Typed access to one etcd keyspace from inside a member.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{
    Caller, Command, KeyValue, KvError, LeaseId, LeasedTxn, Need, RangeRequest, RangeResponse, RequestOp,
    Response, Revision, TxnRequest, TxnResponse,
};
use etcd_store::{Handle, Holder, LeaseTimes, Renewal};
use futures_util::future::BoxFuture;
use node::Withdrawal;
use sim_hooks::planted;

use crate::accounts::UsersCheck;
use crate::error::StoreError;
use crate::host::Directory;
use crate::ops;
use crate::shares::{self, Shares};
use crate::watch::Watch;

/// How often a leader-only worker checks who leads.
const LEADER_CHECK_EVERY: Duration = Duration::from_millis(100);
/// The most operations of a service's transaction. `--max-txn-ops` is for etcd's clients.
pub(crate) const TXN_OPS_MAX: usize = 4096;

/// The limits of the requests to a keyspace.
#[derive(Clone, Copy, Debug)]
pub struct StoreLimits {
    /// How long a request may take.
    pub timeout: Duration,
    /// The most bytes of keys and values in one write.
    pub request_bytes_max: usize,
    /// Writes that take space are refused above this size, unless the keyspace has a quota of its own; 0: never.
    pub quota_bytes: u64,
    /// The shortest lease: one that outlives a change of leader.
    pub lease_ttl_min_seconds: i64,
}

/// One etcd keyspace. It acts for the server, which may do everything, or [`by`](Store::by) a user. Cheap to clone.
///
/// Every method that returns a [`StoreError`] waits at most for the request time-out.
#[derive(Clone, Debug)]
pub struct Store {
    handle: Handle,
    caller: Caller,
    limits: StoreLimits,
    /// `default` has none, since its settings are the member's flags.
    entry: Option<DirectoryEntry>,
    /// Only `system` has them.
    shares: Option<Arc<Shares>>,
    /// Only `system` has it: services check their callers, and then act as the server.
    users_check: Option<UsersCheck>,
}

/// Withdraws the writes of a [`withdrawable`](Store::withdrawable) store when it is dropped.
#[derive(Debug)]
pub struct WithdrawOnDrop(Withdrawal);

impl Drop for WithdrawOnDrop {
    fn drop(&mut self) {
        self.0.withdraw();
    }
}

/// Where a keyspace's settings are looked up. Services keep a store for as long as they run, so it must hold no copy of them.
#[derive(Clone, Debug)]
struct DirectoryEntry {
    directory: Weak<dyn Directory>,
    name: Arc<str>,
}

impl Store {
    pub(crate) fn new(handle: Handle, limits: StoreLimits) -> Store {
        Store { handle, caller: Caller::Server, limits, entry: None, shares: None, users_check: None }
    }

    pub(crate) fn listed_in(mut self, directory: &Arc<dyn Directory>, name: &str) -> Store {
        self.entry = Some(DirectoryEntry { directory: Arc::downgrade(directory), name: name.into() });
        planted!(QuotaIsReadOnce => (self.limits.quota_bytes, self.entry) = (self.quota_bytes(), None));
        self
    }

    pub(crate) fn with_shares(self, shares: Option<Arc<Shares>>) -> Store {
        Store { shares, ..self }
    }

    pub(crate) fn with_users_check(self, users_check: Option<UsersCheck>) -> Store {
        Store { users_check, ..self }
    }

    async fn check_users(&self) -> Result<(), StoreError> {
        let Some(check) = &self.users_check else { return Ok(()) };
        check.admit(&self.handle).await.map_err(|error| StoreError::Unavailable(error.to_string()))
    }

    /// Refuses new work that would store a row like this one in `system`, if its share is full.
    pub fn admit(&self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.shares.as_ref().map_or(Ok(()), |shares| shares.admit(self, key, value))
    }

    /// Waits for a turn in the keyspace's queue, if writes do. Call it before new work that goes on when its client leaves.
    pub async fn await_turn(&self) -> Result<(), StoreError> {
        // The turn has no effect, so an unknown outcome must not be reported as that of the work.
        let turn = self.handle.await_turn(self.limits.timeout).await;
        turn.map_err(|error| StoreError::Unavailable(error.to_string()))
    }

    pub(crate) fn is_full(&self) -> bool {
        let usage = self.handle.reader().usage();
        usage.is_counted && (1..usage.bytes).contains(&self.quota_bytes())
    }

    /// The same keyspace, with the rights of `caller`.
    #[must_use]
    pub fn by(&self, caller: &Caller) -> Store {
        Store { caller: caller.clone(), ..self.clone() }
    }

    /// The same keyspace, for a task that outlives its client and must learn what became of its writes. Once the guard is dropped,
    /// a write that is not in the log yet fails without an effect.
    pub fn withdrawable(&self) -> (Store, WithdrawOnDrop) {
        let withdrawal = Withdrawal::default();
        (
            Store { handle: self.handle.for_client(withdrawal.clone()), ..self.clone() },
            WithdrawOnDrop(withdrawal),
        )
    }

    /// Refuses a caller who lacks one of these rights, as far as this member knows.
    pub fn permit(&self, needs: &[Need<'_>]) -> Result<(), StoreError> {
        Ok(self.reader().permit(needs)?)
    }

    /// Waits until everything that was acknowledged before this call is visible to local reads.
    pub fn barrier(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            self.caught_up().await?;
            self.check_users().await?;
            Ok(self.handle.read_barrier(self.limits.timeout).await?)
        })
    }

    /// A linearizable read, which waits for prepared transactions that write the keys. Returns the keyspace's revision too.
    pub fn range<'a>(
        &'a self,
        request: &'a RangeRequest,
    ) -> BoxFuture<'a, Result<(Revision, RangeResponse), StoreError>> {
        Box::pin(async move {
            self.barrier().await?;
            self.handle
                .wait_for_branches(|| etcd_machine::needs_of_range(request), self.limits.timeout)
                .await?;
            self.range_local(request)
        })
    }

    /// Reads what this member has applied, which may be stale.
    pub fn range_local(&self, request: &RangeRequest) -> Result<(Revision, RangeResponse), StoreError> {
        etcd_machine::validate_range(request)?;
        Ok(self.reader().range(request)?)
    }

    /// The first rows of a range as this member has applied them: about `bytes_max` bytes, and at least one. Unlike a range with a
    /// limit, it does not count the rows that follow.
    pub fn page_local(&self, request: RangeRequest, bytes_max: usize) -> Result<Vec<KeyValue>, StoreError> {
        Ok(self.reader().list(request)?.page(bytes_max)?.part.kvs)
    }

    /// The keyspace's quota at this moment; 0 if it has none.
    pub fn quota_bytes(&self) -> u64 {
        let own = self.entry.as_ref().and_then(|entry| entry.directory.upgrade()?.quota_bytes(&entry.name));
        own.unwrap_or(self.limits.quota_bytes)
    }

    /// A linearizable read of one key.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<KeyValue>, StoreError> {
        Ok(self.range(&ops::key_range(key)).await?.1.kvs.pop())
    }

    /// One key as this member has applied it.
    pub fn get_local(&self, key: impl Into<Bytes>) -> Result<Option<KeyValue>, StoreError> {
        Ok(self.range_local(&ops::key_range(key))?.1.kvs.pop())
    }

    /// A linearizable read of all keys with a prefix. [`watch`](Store::watch) from the revision after the returned one.
    pub async fn list(&self, prefix: impl Into<Bytes>) -> Result<(Revision, Vec<KeyValue>), StoreError> {
        let (revision, found) = self.range(&ops::prefix_range(prefix)).await?;
        Ok((revision, found.kvs))
    }

    /// Runs a transaction. Returns the keyspace's revision after it too.
    pub async fn txn(&self, request: TxnRequest) -> Result<(Revision, TxnResponse), StoreError> {
        self.check_size(&request)?;
        self.propose_txn(Command::Txn(request)).await
    }

    fn check_size(&self, request: &TxnRequest) -> Result<(), StoreError> {
        let bytes_max = self.limits.request_bytes_max;
        if payload_bytes(request) > bytes_max { Err(StoreError::TooLarge { bytes_max }) } else { Ok(()) }
    }

    async fn propose_txn(&self, command: Command) -> Result<(Revision, TxnResponse), StoreError> {
        match self.propose(command).await? {
            (revision, Response::Txn(response)) => Ok((revision, response)),
            (_, other) => unreachable!("a transaction was answered with {other:?}"),
        }
    }

    /// As [`txn`](Store::txn). Under PBFT each lease takes an entry of its own, and none keeps its end.
    pub(crate) fn leased_txn(
        &self,
        request: LeasedTxn,
    ) -> BoxFuture<'_, Result<(Revision, TxnResponse), StoreError>> {
        Box::pin(async move {
            // The shares of `system` admit only plain transactions.
            if request.leases.is_empty() || self.shares.is_some() || !self.handle.trusts_peers() {
                for lease in &request.leases {
                    self.propose(Command::LeaseGrant { id: lease.id, ttl_seconds: lease.ttl_seconds })
                        .await?;
                }
                return self.txn(request.txn).await;
            }
            self.check_size(&request.txn)?;
            self.propose_txn(Command::LeasedTxn(Box::new(request))).await
        })
    }

    /// The time to live that a new lease gets: it must outlast a change of leader.
    pub fn lease_ttl(&self, wanted_seconds: i64) -> i64 {
        wanted_seconds.max(self.limits.lease_ttl_min_seconds)
    }

    /// See [`Handle::pass_fence_floor`].
    pub async fn pass_fence_floor(&self) -> Result<(), StoreError> {
        Ok(self.handle.pass_fence_floor(self.limits.timeout).await??)
    }

    /// Runs operations atomically, without conditions. Returns the revision after them.
    pub async fn write(&self, operations: Vec<RequestOp>) -> Result<Revision, StoreError> {
        Ok(self.txn(TxnRequest { success: operations, ..TxnRequest::default() }).await?.0)
    }

    /// The rule of the etcd port, so that every member refuses a lock when it refuses a key.
    fn admit_to_disks(&self) -> Result<(), budget::Shortage> {
        let keyspace = self.entry.as_ref().map_or(crate::DEFAULT, |entry| &entry.name);
        match keyspace {
            crate::DEFAULT | crate::SYSTEM => budget::disk::admit_essential()?,
            _ => budget::disk::admit_write()?,
        }
        budget::disk::admit_elsewhere(keyspace)
    }

    /// Replicates any command. Returns the revision after it and its response.
    pub fn propose(&self, command: Command) -> BoxFuture<'_, Result<(Revision, Response), StoreError>> {
        Box::pin(async move {
            etcd_machine::validate(&command, TXN_OPS_MAX)?;
            self.caught_up().await?;
            self.check_users().await?;
            match &self.shares {
                Some(shares) => shares.admit_command(self, &command, self.limits.timeout).await?,
                None if self.is_full() && etcd_machine::takes_space(&command) => {
                    return Err(KvError::NoSpace.into());
                }
                None if etcd_machine::takes_space(&command) => self.admit_to_disks()?,
                None => {}
            }
            if let Some(prefix) = self.handle.full_prefix(&command)? {
                return Err(StoreError::PrefixFull(String::from_utf8_lossy(&prefix).into_owned()));
            }
            // Clients block on the revisions of `system`, as Consul's indexes. They may have seen those of a history that was lost.
            if self.shares.is_some() {
                self.pass_fence_floor().await?;
            }
            let relayed =
                (self.shares.is_some() && self.handle.is_lagging() && shares::is_new_work(self, &command)?)
                    .then(|| self.handle.for_client(Withdrawal::default()));
            let handle = relayed.as_ref().unwrap_or(&self.handle);
            let applied = handle.propose(command.by(self.caller.clone()), self.limits.timeout).await?;
            Ok((applied.revision, applied.result?))
        })
    }

    /// Creates a lease. Returns its id and its time to live, which is raised to the minimum.
    pub async fn grant_lease(&self, ttl_seconds: i64) -> Result<(LeaseId, i64), StoreError> {
        let id = rand::random_range(1..=LeaseId::MAX);
        let ttl_seconds = self.lease_ttl(ttl_seconds);
        self.propose(Command::LeaseGrant { id, ttl_seconds }).await?;
        Ok((id, ttl_seconds))
    }

    /// All leases, as this member has applied them.
    pub fn leases_local(&self) -> Result<Vec<LeaseId>, StoreError> {
        Ok(self.reader().leases()?.into_iter().map(|(id, _)| id).collect())
    }

    /// The keys that are attached to a lease, as this member has applied them.
    pub fn lease_keys_local(&self, id: LeaseId) -> Result<Vec<Bytes>, StoreError> {
        Ok(self.reader().lease(id)?.map(|lease| lease.keys).unwrap_or_default())
    }

    /// Gives a lease its full time again; `None` if it has ended.
    pub fn renew_lease(&self, id: LeaseId) -> BoxFuture<'_, Result<Option<LeaseTimes>, StoreError>> {
        Box::pin(async move {
            self.caught_up().await?;
            self.permit(&[Need::User, Need::WriteLease(id)])?;
            Ok(self.handle.lease_renew(id, self.limits.timeout).await?)
        })
    }

    /// Whether the leader confirms that a key exists as it was created, on this lease. That does not wait for slow entries about other
    /// keys, as a read does. `false` proves nothing.
    pub async fn confirms(&self, key: Bytes, create_revision: Revision, lease: LeaseId) -> bool {
        self.confirms_holder(&Holder { key, create_revision, renewal: Renewal::Lease(lease) }).await
    }

    /// Renews a key in the leader's memory, if it exists as it was created. That waits neither for slow entries about other keys nor for a
    /// disk. `false` proves nothing.
    pub async fn touch(&self, key: Bytes, create_revision: Revision) -> bool {
        self.confirms_holder(&Holder { key, create_revision, renewal: Renewal::Touch }).await
    }

    /// See [`Handle::begin_expiry`]. Call it after a [`barrier`](Store::barrier), by which a deposed leader knows that it is.
    pub fn begin_expiry(&self, key: &[u8], written: Revision, ttl: Duration) -> bool {
        self.handle.begin_expiry(key, written, ttl)
    }

    async fn confirms_holder(&self, holder: &Holder) -> bool {
        self.handle.trusts_peers()
            && self.handle.confirm_holder(holder, self.limits.timeout).await == Ok(true)
    }

    /// How long a lease still has; `None` if it has ended.
    pub fn lease_times(&self, id: LeaseId) -> BoxFuture<'_, Result<Option<LeaseTimes>, StoreError>> {
        Box::pin(async move {
            self.caught_up().await?;
            self.permit(&[Need::User, Need::ReadLease(id)])?;
            Ok(self.handle.lease_times(id, self.limits.timeout).await?)
        })
    }

    /// Ends a lease and deletes its keys.
    pub async fn revoke_lease(&self, id: LeaseId) -> Result<(), StoreError> {
        self.propose(Command::LeaseRevoke { id }).await.map(drop)
    }

    /// The changes of all keys with a prefix, from revision `from` on. It checks no rights.
    ///
    /// Each watch looks at every change of the keyspace: share one among many waiters.
    pub fn watch(&self, prefix: impl Into<Bytes>, from: Revision) -> Watch {
        Watch::new(self.handle.clone(), &ops::prefix_range(prefix), from)
    }

    /// The revision that local reads see at least.
    pub fn revision(&self) -> Revision {
        self.handle.revision()
    }

    /// The id of the member that leads this keyspace, if one is known.
    pub fn leader(&self) -> Option<u64> {
        self.handle.leader().map(|leader| leader.0)
    }

    /// The current epoch (Raft's term), if this member believes that it leads and has caught up.
    pub fn leading_epoch(&self) -> Option<u64> {
        let leads = self.handle.leader() == Some(self.handle.id()) && self.handle.waiting().is_none();
        leads.then(|| self.handle.epoch())
    }

    /// Runs `work` once for each epoch in which this member leads, and drops it when the epoch ends. Never returns. All background work
    /// of the services runs in here, so none runs on a mirror. In `system`, a fork also begins the work anew.
    ///
    /// A deposed leader learns of it late, so two members may work at once for a moment: fence writes with a comparison.
    pub async fn while_leading<F: Future<Output = ()>>(&self, mut work: impl FnMut(u64) -> F) {
        let fork = || self.shares.as_ref().map(|_| self.fork_revision().ok());
        let working_epoch = || self.leading_epoch().filter(|_| !self.is_read_only()).map(|it| (it, fork()));
        loop {
            let epoch = working_epoch();
            let changed = async {
                while working_epoch() == epoch {
                    tokio::time::sleep(LEADER_CHECK_EVERY).await;
                }
            };
            tokio::pin!(changed);
            if let Some((epoch, _)) = epoch {
                tokio::select! {
                    () = work(epoch) => {}
                    () = &mut changed => continue,
                }
            }
            changed.await;
        }
    }

    /// Whether the cluster is a mirror, or has stopped writing for one.
    pub fn is_read_only(&self) -> bool {
        self.handle.is_read_only()
    }

    /// Whether it has ever been. Its rows may then have been written by another cluster, without any being lost.
    pub fn was_mirrored(&self) -> bool {
        self.handle.mirroring().borrow().is_some()
    }

    /// Waits until this member has applied all that it may have served before its restart (CaughtUp).
    pub async fn caught_up(&self) -> Result<(), StoreError> {
        if self.handle.waiting().is_some() {
            tokio::time::timeout(self.limits.timeout, self.handle.wait_ready()).await.ok();
        }
        match self.handle.waiting() {
            None => Ok(()),
            Some(waiting) => Err(StoreError::Unavailable(format!("member is catching up: {waiting}"))),
        }
    }

    pub(crate) fn request_bytes_max(&self) -> usize {
        self.limits.request_bytes_max
    }

    /// The replica behind it, which checks no rights.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Reads what this member has applied, with the caller's rights.
    pub fn reader(&self) -> etcd_machine::Reader {
        self.handle.reader().by(self.caller.clone())
    }
}

fn payload_bytes(request: &TxnRequest) -> usize {
    let bytes = |operation: &RequestOp| match operation {
        RequestOp::Put(put) => put.key.len() + put.value.len(),
        RequestOp::Range(range) => range.key.len() + range.range_end.len(),
        RequestOp::DeleteRange(delete) => delete.key.len() + delete.range_end.len(),
        RequestOp::Txn(nested) => payload_bytes(nested),
    };
    request.success.iter().chain(&request.failure).map(bytes).sum()
}
