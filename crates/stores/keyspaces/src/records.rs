//! Cluster records: small values in group 0 that belong to this cluster alone. No backup holds them, and no mirror copies them.

use bytes::Bytes;
use etcd_machine::{Caller, ClusterChange, ClusterRecord, Command, Response};
use futures_util::future::BoxFuture;

use crate::cluster::{Keyspaces, unavailable};
use crate::error::KeyspaceError;

impl Keyspaces {
    /// The record `name`, as this member has applied it.
    ///
    /// # Errors
    /// A checkpoint is replacing the state of group 0.
    pub fn record(&self, name: &str) -> Result<ClusterRecord, KeyspaceError> {
        self.0.default.reader().cluster_record(name).map_err(unavailable)
    }

    /// Replaces the record `name` of `generation`. Returns `false` if another change came first.
    ///
    /// # Errors
    /// The cluster runs PBFT, or group 0 has no leader. The change may still take effect.
    pub fn set_record<'a>(
        &'a self,
        name: &'a str,
        generation: u64,
        bytes: Bytes,
    ) -> BoxFuture<'a, Result<bool, KeyspaceError>> {
        Box::pin(async move {
            self.check_raised()?;
            let record = ClusterRecord { generation: generation + 1, bytes };
            let command = Command::Cluster(ClusterChange::SetRecord { name: name.to_owned(), record });
            let applied = self
                .0
                .default
                .propose(command.by(Caller::Server), self.timeout())
                .await
                .map_err(unavailable)?;
            Ok(applied.result.map_err(unavailable)? == Response::Cluster { is_changed: true })
        })
    }
}
