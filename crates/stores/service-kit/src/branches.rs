//! An etcd keyspace as a participant in two-phase commit.

use std::time::Duration;

use etcd_machine::{BranchCommand, BranchId, BranchState, Caller, Command, KvError, Prepare, Response};
use futures_util::future::BoxFuture;

use crate::error::{ApiError, StoreError};
use crate::host::{DEFAULT, Host};
use crate::store::{Store, TXN_OPS_MAX};

/// The first cluster version whose members all execute the commands of branches. An older one would skip them and diverge.
const BRANCHES_SINCE: u8 = 1;

/// The branches of one keyspace. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Branches {
    store: Store,
}

impl Host {
    /// The branches in this member's replica of a keyspace that a client has named.
    ///
    /// # Errors
    /// As [`keyspace`](Host::keyspace), or the cluster has no catalog.
    pub fn branches(&self, keyspace: &str) -> Result<Branches, ApiError> {
        let version = self.keyspace(DEFAULT)?.reader().cluster_version().map_err(StoreError::from)?;
        if version < BRANCHES_SINCE {
            return Err(ApiError::unavailable(
                "transactions need the keyspace \"system\", which this member does not have yet",
            ));
        }
        Ok(Branches { store: self.keyspace(keyspace)? })
    }
}

impl Branches {
    /// The keyspace.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Tells the keyspace from an earlier or later one of the same name. All of its replicas agree on it.
    pub fn instance(&self) -> u64 {
        self.store.handle().cluster_id()
    }

    /// Whether the replica has caught up after its start.
    pub fn is_caught_up(&self) -> bool {
        self.store.handle().waiting().is_none()
    }

    /// Refuses a branch that touches so many keys, or so many bytes of keys and values.
    pub fn check_size(&self, keys: usize, bytes: usize) -> Result<(), StoreError> {
        let bytes_max = self.store.request_bytes_max();
        if bytes > bytes_max {
            return Err(StoreError::TooLarge { bytes_max });
        }
        if keys > TXN_OPS_MAX { Err(KvError::TooManyOps.into()) } else { Ok(()) }
    }

    /// Votes with the rights of `caller`, after waiting for the branches that hold its keys and the writes that wait for them.
    pub async fn prepare(&self, prepare: Prepare, caller: &Caller) -> Result<BranchState, StoreError> {
        self.store.handle().admit_branch(&prepare).await?;
        propose(&self.store.by(caller), BranchCommand::Prepare(prepare)).await
    }

    /// Votes and commits in one entry.
    pub async fn commit(&self, prepare: Prepare, caller: &Caller) -> Result<BranchState, StoreError> {
        self.store.handle().admit_branch(&prepare).await?;
        propose(&self.store.by(caller), BranchCommand::Commit(prepare)).await
    }

    /// Ends a branch that is in any state, and returns how it really ended.
    pub async fn finish(&self, id: BranchId, commits: bool) -> Result<BranchState, StoreError> {
        propose(&self.store, BranchCommand::Finish { id, commits }).await
    }

    /// Every prepared branch, with its age by this member's clock. Linearizable.
    pub async fn prepared(&self) -> Result<Vec<(BranchId, Duration)>, StoreError> {
        self.store.barrier().await?;
        let now = node::cluster_time::since_epoch();
        let age = |at_ms: i64| now.saturating_sub(Duration::from_millis(at_ms.max(0).cast_unsigned()));
        Ok(self.store.reader().prepared_branches().into_iter().map(|(id, at)| (id, age(at.0))).collect())
    }

    /// The branches that have ended and are not forgotten, as this member has applied them.
    pub fn ended(&self) -> BoxFuture<'_, Result<Vec<BranchId>, StoreError>> {
        Box::pin(async move {
            let reader = self.store.reader();
            let ended = serving::spawn_blocking(move || reader.ended_branches()).await;
            Ok(ended.map_err(|error| StoreError::Unavailable(error.to_string()))??)
        })
    }

    /// Removes the record of how these branches ended.
    pub async fn forget(&self, settled: &[BranchId]) -> Result<(), StoreError> {
        for ids in settled.chunks(TXN_OPS_MAX) {
            propose(&self.store, BranchCommand::Forget(ids.to_vec())).await?;
        }
        Ok(())
    }
}

async fn propose(store: &Store, command: BranchCommand) -> Result<BranchState, StoreError> {
    match store.propose(Command::Branch(command)).await? {
        (_, Response::Branch(state)) => Ok(state),
        (_, other) => unreachable!("a branch's command was answered with {other:?}"),
    }
}
