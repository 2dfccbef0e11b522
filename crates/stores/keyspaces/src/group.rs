//! This member's replica of one group, as front-ends see it.

use std::any::Any;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use etcd_machine::{Caller, ClusterChange, Command};
use keyspace_catalog::{GroupId, Replica, SYSTEM};
use tokio::sync::Mutex;
use types::Wire;

use crate::error::KeyspaceError;
use crate::etcd_model::EtcdReplica;
use crate::replicas::{LocalReplica, ReplicaHandle, Usage};

/// The users and roles are copied in one log entry, which has to fit a peer's frame.
const USERS_BYTES_MAX: usize = 32 << 20;

/// A group that runs in this process.
#[derive(Debug)]
pub struct RunningGroup {
    /// Its id.
    pub id: GroupId,
    /// The name of its keyspace.
    pub keyspace: String,
    /// Which shard of the keyspace it is, from 0.
    pub shard: usize,
    /// Its members, leader, status and metrics.
    pub node: node::Handle,
    pub(crate) replica: Replica,
    model: &'static str,
    pub(crate) handle: Arc<dyn ReplicaHandle>,
    pub(crate) is_draining: AtomicBool,
    /// Held while users are copied, so that waiting requests do not each propose a copy.
    copying: Mutex<()>,
}

impl RunningGroup {
    pub(crate) fn new(
        id: GroupId,
        replica: Replica,
        node: node::Handle,
        local: LocalReplica,
    ) -> RunningGroup {
        let LocalReplica { model, keyspace, shard, handle } = local;
        RunningGroup {
            id,
            keyspace,
            shard,
            node,
            replica,
            model,
            handle,
            is_draining: AtomicBool::new(false),
            copying: Mutex::new(()),
        }
    }

    /// The handle that its [`Model`](crate::Model) made, if that is a `T`.
    pub fn machine<T: ReplicaHandle>(&self) -> Option<&T> {
        (&*self.handle as &dyn Any).downcast_ref()
    }

    /// Its store, if its model is etcd.
    pub fn kv(&self) -> Option<&etcd_store::Handle> {
        self.machine::<EtcdReplica>().map(|replica| &replica.store)
    }

    /// Where its files are, unless it is group 0 or memory-only.
    pub fn directory(&self, data_dir: &Path) -> PathBuf {
        crate::directory::replica_directory(data_dir, self.id, self.replica.serial)
    }

    /// Its size and quota. It may wait for the state machine's lock.
    pub fn usage(&self) -> Usage {
        self.handle.usage()
    }

    pub(crate) fn as_replica(&self) -> LocalReplica {
        LocalReplica {
            model: self.model,
            keyspace: self.keyspace.clone(),
            shard: self.shard,
            handle: self.handle.clone(),
        }
    }

    /// Whether it is about to stop, and must be given no further request.
    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::SeqCst)
    }

    /// Whether this member leads it.
    pub fn is_leader(&self) -> bool {
        self.node.leader() == Some(self.node.id())
    }

    /// Whether its copy of the users and roles is older than the table in `default`.
    pub(crate) fn has_old_users(&self, default: &etcd_store::Handle) -> bool {
        self.kv()
            .is_some_and(|store| default.reader().auth_status().is_newer_than(store.reader().auth_status()))
    }

    /// Brings its copy of the users and roles up to the table that this member has applied in `default`.
    pub(crate) async fn copy_users(
        &self,
        default: &etcd_store::Handle,
        timeout: Duration,
    ) -> Result<(), KeyspaceError> {
        let Some(store) = self.kv() else { return Ok(()) };
        let unavailable = |why: &dyn std::fmt::Display| {
            KeyspaceError::Unavailable(format!(
                "cannot update the users of keyspace {:?}: {why}",
                self.keyspace
            ))
        };
        let copy = async {
            let _copying = self.copying.lock().await;
            if self.has_old_users(default) {
                let table = default
                    .reader()
                    .auth_table(self.keyspace == SYSTEM)
                    .map_err(|error| unavailable(&error))?;
                let command = Command::Cluster(ClusterChange::CopyAuth(table.for_keyspace(&self.keyspace)))
                    .by(Caller::Server);
                if command.to_bytes().len() > USERS_BYTES_MAX {
                    return Err(unavailable(&format_args!(
                        "users and roles exceed {} MiB together",
                        USERS_BYTES_MAX >> 20
                    )));
                }
                let applied = store.propose(command, timeout).await.map_err(|error| unavailable(&error))?;
                applied.result.map_err(|error| unavailable(&error))?;
            }
            Ok(())
        };
        tokio::time::timeout(timeout, copy).await.map_err(|_| unavailable(&"request timed out"))?
    }
}
