//! What a service does after a restore, a forced promotion, a repair or a start from copied disks (decision 45).
//!
//! The fork is one row of `system`. Open work whose row is older may have ended in the lost history, and other systems remember how.
//!
//! **Invariant** `SilentInDoubt`: such work calls nobody, and no time-out decides it, until an operator resumes it. Resuming writes its
//! row again, and nothing else may.

use api_types::fork::RECORD;
pub use api_types::fork::{BranchInDoubt, Fork, ForkCause, KEY, PendingScan, ResumeAction, WorkInDoubt};
pub use api_types::history::{History, HistoryId, Position, Relation};
use etcd_machine::{ClusterChange, ClusterRecord, Command, KeyValue, Response, Revision, TxnRequest};
use futures_util::future::BoxFuture;
use http::StatusCode;
use sim_hooks::reached;

use crate::error::{ApiError, StoreError};
use crate::host::{DEFAULT, Host};
use crate::ops;
use crate::store::Store;

/// A service's work that calls other systems. It is asked on the leader of `system`, and fails while it cannot tell.
pub trait OpenWork: Send + Sync {
    /// The names of all that is in doubt. They begin with a prefix that no other service uses. May block.
    fn in_doubt(&self) -> Result<Vec<String>, ApiError>;

    /// The other systems that it must still read, and in which it may find more.
    fn pending_scans(&self) -> Result<Vec<PendingScan>, ApiError> {
        Ok(Vec::new())
    }

    /// `None` unless this service has work of this name in doubt.
    fn describe(&self, name: &str) -> Result<Option<WorkInDoubt>, ApiError>;

    /// Durably ends the doubt about work that [`describe`](OpenWork::describe) has found, or refuses `action`.
    fn resume<'a>(&'a self, name: &'a str, action: ResumeAction) -> BoxFuture<'a, Result<(), ApiError>>;
}

impl Store {
    /// The last fork of `system`, as this member has applied it.
    pub fn fork(&self) -> Result<Option<Fork>, StoreError> {
        self.get_local(KEY)?.map_or(Ok(None), |row| decode(&row.value))
    }

    /// The history of the rows of `system`, as this member has applied it.
    pub fn history(&self) -> Result<History, StoreError> {
        self.fork().map(Fork::history_after)
    }

    /// The revision of the last fork of `system`, or 0. A write that must not pass a fork compares [`KEY`] with it.
    pub fn fork_revision(&self) -> Result<Revision, StoreError> {
        Ok(self.get_local(KEY)?.map_or(0, |row| row.mod_revision))
    }

    /// Returns `false` if another fork has ended the history `seen`.
    async fn replace_fork(&self, seen: HistoryId, fork: &Fork) -> Result<bool, StoreError> {
        let compare = vec![ops::unchanged(KEY, self.fork_revision()?)];
        let request =
            TxnRequest { compare, success: vec![ops::put(KEY, fork.to_value())], failure: Vec::new() };
        Ok(self.history()?.id == seen && self.txn(request).await?.1.succeeded)
    }

    /// Open work is in doubt if its row in `system` was last written below this revision. It is 0 if nothing can be.
    pub fn in_doubt_below(&self) -> Result<Revision, StoreError> {
        let holds_work = |row: &KeyValue| match decode(&row.value) {
            Ok(fork) => fork.is_some_and(|fork| !fork.is_resumed),
            // Nobody is known to have resumed the work.
            Err(_) => true,
        };
        Ok(self.get_local(KEY)?.filter(holds_work).map_or(0, |row| row.mod_revision))
    }
}

impl Host {
    /// The cluster's last fork, as this member has applied it. Unlike [`Store::fork`], it may be one that put no work in doubt.
    pub fn last_fork(&self) -> Result<Option<Fork>, ApiError> {
        Fork::from_value(&self.fork_record()?.bytes).map_err(ApiError::internal)
    }

    /// Records that this cluster runs on a copy of another's disks. All open work is in doubt then, and the services begin anew.
    ///
    /// Counters do not rise: a copy's fences must not shut out the original's holders. Nothing is recorded if
    /// `system` has left the history `seen`, in which the caller has found the twin.
    pub fn record_twin(&self, seen: HistoryId) -> BoxFuture<'_, Result<(), ApiError>> {
        // In a task of its own, since the first write ends a caller that is a service's work.
        let (host, (sender, outcome)) = (self.clone(), tokio::sync::oneshot::channel());
        Box::pin(async move {
            self.spawn(async move { _ = sender.send(host.fork_from_twin(seen).await) });
            outcome.await.map_err(|_| ApiError::unavailable("the member is stopping"))?
        })
    }

    /// `system`, or `None` if the cluster is known to have none.
    pub fn system_if_created(&self) -> Result<Option<Store>, ApiError> {
        match self.system() {
            Err(error) if error.status == StatusCode::PRECONDITION_FAILED => Ok(None),
            system => system.map(Some),
        }
    }

    async fn fork_from_twin(&self, seen: HistoryId) -> Result<(), ApiError> {
        let parent = Fork::history_after(self.last_fork()?);
        // Services call an id unknown for one retention from this time.
        let now_ms = node::cluster_time::latest_ms().cast_signed();
        let fork =
            Fork::new(ForkCause::Copy, parent.child(parent.next_id(now_ms, rand::random()), None), now_ms);
        if let Some(system) = self.system_if_created()?
            && !system.replace_fork(seen, &fork).await?
        {
            return Ok(());
        }
        reached!("a cluster records that it runs on copied disks");
        tracing::error!(
            "this cluster runs on a copy of another's disks, so its open work is in doubt; see `althing fork list`"
        );
        let default = self.keyspace(DEFAULT)?;
        loop {
            let record = ClusterRecord {
                generation: self.fork_record()?.generation + 1,
                bytes: fork.to_value().into(),
            };
            let command = Command::Cluster(ClusterChange::SetRecord { name: RECORD.to_owned(), record });
            if matches!(default.propose(command).await?.1, Response::Cluster { is_changed: true }) {
                return Ok(());
            }
        }
    }

    fn fork_record(&self) -> Result<ClusterRecord, ApiError> {
        self.keyspace(DEFAULT)?.reader().cluster_record(RECORD).map_err(ApiError::unavailable)
    }
}

/// `None` for a fork from before cluster version 5, after which all work went on.
fn decode(value: &[u8]) -> Result<Option<Fork>, StoreError> {
    Fork::from_value(value).map_err(|error| {
        StoreError::Unavailable(format!(
            "the row {KEY} in system, which records the last fork, is unreadable: {error}"
        ))
    })
}
