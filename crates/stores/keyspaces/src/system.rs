//! Creates the keyspace `system` for the first request that needs it.
//!
//! Scripts for earlier releases run `althing keyspace create system` themselves, perhaps after such a request. So a cluster record says
//! that no operator has asked for the keyspace yet, and the first one who does takes it over.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use keyspace_catalog::{CatalogError, SYSTEM, Spec, Update};
use node::Feature;

use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;
use crate::etcd_model::ETCD;
use crate::locate::LocatedKeyspace;
use crate::model::RESTORING_OPTION;

const RECORD: &str = "system-on-demand";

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
            // First, since a new cluster raises its version there.
            self.ensure_catalog().await?;
            self.set_on_demand(true).await?;
            self.ensure(SYSTEM, ETCD).await.map(drop)
        })
    }

    /// As [`create`](Keyspaces::create), for an operator. A `system` that was created on demand gets the options of `spec`, and counts
    /// as created by this call.
    ///
    /// # Errors
    /// As for [`create`](Keyspaces::create).
    pub fn create_or_adopt<'a>(
        &'a self,
        spec: &'a Spec,
    ) -> BoxFuture<'a, Result<LocatedKeyspace, KeyspaceError>> {
        Box::pin(async move {
            if spec.name != SYSTEM {
                return self.create(spec).await;
            }
            let located = match self.create(spec).await {
                Err(KeyspaceError::Catalog(CatalogError::Exists(_))) if self.can_adopt(spec)? => {
                    self.adopt(spec).await?
                }
                created => created?,
            };
            self.set_on_demand(false).await?;
            Ok(located)
        })
    }

    fn can_adopt(&self, spec: &Spec) -> Result<bool, KeyspaceError> {
        let has_protocol =
            self.stored_catalog()?.1.keyspace(SYSTEM).is_some_and(|it| it.protocol == spec.protocol);
        // An earlier version has no records, and so cannot tell.
        let is_on_demand = !self.has(Feature::Ancestry) || !self.record(RECORD)?.bytes.is_empty();
        Ok(is_on_demand
            && has_protocol
            && spec.replicas.is_none()
            && spec.leader_zone.is_none()
            && !spec.options.contains_key(RESTORING_OPTION))
    }

    async fn adopt(&self, spec: &Spec) -> Result<LocatedKeyspace, KeyspaceError> {
        let mut located = self.locate_current(SYSTEM).await?;
        if !spec.options.is_empty() {
            let options =
                spec.options.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
            self.update(SYSTEM, &Update { options, ..Update::default() }).await?;
            located.keyspace.options.extend(spec.options.clone());
        }
        Ok(located)
    }

    async fn set_on_demand(&self, is_on_demand: bool) -> Result<(), KeyspaceError> {
        let bytes = if is_on_demand { Bytes::from_static(b"1") } else { Bytes::new() };
        while self.has(Feature::Ancestry) {
            let stored = self.record(RECORD)?;
            if stored.bytes == bytes || self.set_record(RECORD, stored.generation, bytes.clone()).await? {
                break;
            }
        }
        Ok(())
    }
}
