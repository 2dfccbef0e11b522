//! A front-end's access to this member's replica of a keyspace.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use budget::LongReads;
use budget::memory::{Account, View, ViewOwner, buffer_bytes_max};
use futures_util::future::BoxFuture;
use keyspaces::OpenKeyspace;
use node::{MachineHandle, ProposeError, ReadError};
use tokio::sync::watch;
use types::Time;
use zookeeper_machine::{Command, ImportError, LongRead, Machine, Replica, Settings};

/// How long a request may take, on top of the time to find a leader.
const TIMEOUT: Duration = Duration::from_secs(15);

/// A member that reaches no leader for this many election timeouts has no quorum.
const ELECTIONS_AWAITED: u32 = 3;

/// Before a proposal that was refused as busy is tried again.
const PAUSE: Duration = Duration::from_millis(1);

/// A ZooKeeper keyspace. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Store {
    handle: MachineHandle<Machine>,
    /// 0 is none.
    quota_bytes: Arc<AtomicU64>,
    settings: watch::Sender<Arc<Settings>>,
    account: Arc<Account>,
    long_reads: LongReads,
    leader_timeout: Duration,
    started: Instant,
}

impl Store {
    pub(crate) fn new(
        handle: MachineHandle<Machine>,
        keyspace: &str,
        quota_bytes: u64,
        election_timeout: Duration,
    ) -> Store {
        let replica = handle.reader().clone();
        Store {
            account: Account::open(keyspace, 0, move || replica.statistics().size_bytes),
            settings: watch::Sender::new(Arc::default()),
            long_reads: LongReads::default(),
            handle,
            quota_bytes: Arc::new(quota_bytes.into()),
            leader_timeout: ELECTIONS_AWAITED * election_timeout,
            started: Instant::now(),
        }
    }

    /// A keyspace's store; `None` if it has another model.
    pub fn of(keyspace: &OpenKeyspace) -> Option<Store> {
        keyspace.groups.first()?.machine().cloned()
    }

    /// Its nodes and sessions as they are now, for a backup.
    ///
    /// # Errors
    /// `PermissionDenied`: the caller `is_anonymous`, and an ACL keeps some node from it, or the settings hold secrets. Any other kind:
    /// the replica is loading a checkpoint.
    pub fn export(
        &self,
        is_anonymous: bool,
    ) -> BoxFuture<'_, std::io::Result<View<zookeeper_machine::Export>>> {
        Box::pin(async move {
            let export = View::open(ViewOwner::Backup, &[self.handle.churn()], export_of(self.replica())?);
            let has_secrets = self.has_secrets();
            let check = move || match is_anonymous {
                true => export.with(|state| check_anonymous(state, has_secrets))?.map(|()| export),
                false => Ok(export),
            };
            supervisor::spawn_blocking(check).await?
        })
    }

    pub(crate) fn has_secrets(&self) -> bool {
        let settings = self.settings();
        settings.super_digest.is_some() || !settings.sasl_users.is_empty()
    }

    /// The node that runs it.
    pub fn node(&self) -> &node::Handle {
        &self.handle
    }

    /// Its nodes as this member has applied them, and its connections.
    pub fn replica(&self) -> &Replica {
        self.handle.reader()
    }

    /// The quota for what is written through this member, if there is one.
    pub fn quota_bytes(&self) -> Option<u64> {
        Some(self.quota_bytes.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }

    /// The quota for a write: less than the keyspace's if memory is short, and 0 if the write stores data and must be refused.
    pub fn quota_for(&self, write: &zookeeper_machine::protocol::Write<'_>) -> u64 {
        let bytes = self.quota_bytes().unwrap_or(u64::MAX).min(self.account.bytes_max());
        if write.stores_data() && self.account.admit_write().is_err() { 0 } else { bytes }
    }

    /// Answers a long read on another thread.
    pub async fn answer(&self, read: LongRead) {
        let replica = self.replica().clone();
        self.long_reads.run(move || replica.answer(&read, buffer_bytes_max())).await;
    }

    /// Runs `scan` where long reads run.
    pub async fn scan(&self, scan: fn(&Replica) -> String) -> String {
        let replica = self.replica().clone();
        self.long_reads.run(move || scan(&replica)).await
    }

    /// The settings for new connections.
    pub fn settings(&self) -> Arc<Settings> {
        self.settings.borrow().clone()
    }

    /// Whether a connection that has just been opened may use `settings`: they are still the latest.
    pub fn is_in_force(&self, settings: &Settings) -> bool {
        *self.settings() == *settings
    }

    /// A change closes all connections. Their clients come back with their sessions, log in again and get the new timeouts.
    pub(crate) fn set_settings(&self, settings: Settings) {
        if *self.settings() != settings {
            self.replica().set_unused_container_ms(settings.unused_container_ms);
            self.settings.send_replace(Arc::new(settings));
            self.replica().drop_connections();
        }
    }

    pub(crate) fn set_quota_bytes(&self, bytes: u64) {
        self.quota_bytes.store(bytes, Ordering::Relaxed);
    }

    /// How long the replica has been running.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// The clock of the replica's connections.
    pub fn now(&self) -> Time {
        Time::default() + self.started.elapsed()
    }

    /// Replicates a command, and waits until this member has applied it.
    ///
    /// # Errors
    /// [`ProposeError`]; only `NoLeader` and `Busy` mean that it had no effect.
    pub fn propose<'a>(
        &'a self,
        command: &'a Command,
    ) -> BoxFuture<'a, Result<Result<(), ImportError>, ProposeError>> {
        Box::pin(async move {
            let mut first_refusal = None;
            loop {
                match self.handle.propose(command, self.leader_timeout + TIMEOUT).await {
                    Err(ProposeError::Busy)
                        if first_refusal.get_or_insert_with(Instant::now).elapsed() < TIMEOUT =>
                    {
                        tokio::time::sleep(PAUSE).await;
                    }
                    result => return result.map(|(_, reply)| reply),
                }
            }
        })
    }

    /// Waits until the replica holds every write that was acknowledged before this call.
    ///
    /// # Errors
    /// [`ReadError`] if that could not be established in time.
    pub async fn barrier(&self) -> Result<(), ReadError> {
        self.handle.read_barrier(self.leader_timeout + TIMEOUT).await
    }

    /// Tells the leader which sessions this member has heard from since the last call. Calls must not overlap.
    ///
    /// # Errors
    /// No leader answered. All connections have been closed, so that their clients try another member.
    pub fn renew_sessions(&self) -> BoxFuture<'_, Result<(), ReadError>> {
        Box::pin(async move {
            let replica = self.replica();
            self.preview_slow_moves().await;
            let Some(renewal) = replica.take_renewal(self.now()) else { return Ok(()) };
            let confirm = |answer| replica.confirm(&renewal, answer).then_some(());
            let confirmed = self.handle.ask_leader(renewal.question(), self.leader_timeout, confirm).await;
            confirmed.inspect_err(|_| replica.drop_connections())?;
            self.preview_slow_moves().await;
            Ok(())
        })
    }

    /// Without the log's entries, a session's move simply waits until it is applied.
    async fn preview_slow_moves(&self) {
        if !self.replica().has_slow_moves(self.now()) {
            return;
        }
        let epoch = self.handle.epoch();
        if let Some(unapplied) = self.handle.unapplied_commands().await {
            self.replica().preview(unapplied, epoch, self.now());
        }
    }
}

pub(crate) fn export_of(replica: &Replica) -> std::io::Result<zookeeper_machine::Export> {
    replica.export().ok_or_else(|| std::io::Error::other("the replica is loading a checkpoint"))
}

/// Refuses a backup to a caller without a login, unless nothing in it is protected. It visits every node.
pub(crate) fn check_anonymous(export: &zookeeper_machine::Export, has_secrets: bool) -> std::io::Result<()> {
    const REFUSAL: &str = "passwords or ACLs protect some of these nodes, so a backup needs a login or a client certificate: \
                           run `althing auth enable`, or start the members with --allow-anonymous-backups";
    match has_secrets || export.has_private_nodes() {
        true => Err(std::io::Error::new(std::io::ErrorKind::PermissionDenied, REFUSAL)),
        false => Ok(()),
    }
}
