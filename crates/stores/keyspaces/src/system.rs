//! Creates the keyspace `system` for the first request that needs it.

use futures_util::future::BoxFuture;
use keyspace_catalog::SYSTEM;

use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;
use crate::etcd_model::ETCD;

impl Keyspaces {
    /// Creates `system` unless it exists, and waits until it serves. A mirror gets it only from its source.
    ///
    /// # Errors
    /// As for [`create`](Keyspaces::create), or a restore is running, which may bring its own.
    pub fn provide_system(&self) -> BoxFuture<'_, Result<(), KeyspaceError>> {
        Box::pin(async move {
            // A request that waits for a restart or a restore of `system` must not also wait for a quorum of group 0.
            let is_restarting = self.is_starting() && self.stored_catalog()?.1.keyspace(SYSTEM).is_some();
            if self.locate(SYSTEM).is_some() || is_restarting || self.is_read_only() {
                return Ok(());
            }
            if self.current_catalog().await?.keyspace(SYSTEM).is_some() {
                return self.locate_current(SYSTEM).await.map(drop);
            }
            if self.is_restoring() {
                return Err(KeyspaceError::Unavailable("a backup is being restored".to_owned()));
            }
            self.ensure(SYSTEM, ETCD).await.map(drop)
        })
    }
}
