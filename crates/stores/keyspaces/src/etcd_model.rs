//! The data model `etcd`. It is in this crate because group 0 runs it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use keyspace_catalog::{Keyspace, Spec};
use node::{Config, Keyring, OfflineMember, RepairError, StartError};

use crate::export::Exporter;
use crate::fork::OnFork;
use crate::history::History;
use crate::model::{Model, Started};
use crate::replicas::{ReplicaHandle, Usage};
use crate::setting::Setting;

/// The name of the etcd data model, which every cluster has.
pub const ETCD: &str = "etcd";

const CHECKPOINT_TIME: Duration = Duration::from_millis(500);
const GARBAGE_BYTES_MIN: u64 = 2 << 20;

/// The etcd data model. Front-ends reach its replicas through [`RunningGroup::kv`](crate::RunningGroup::kv).
#[derive(Default)]
pub struct EtcdModel {
    /// Writes etcd's snapshot files, whose format only the front-end knows.
    pub exporter: Option<Arc<dyn Exporter>>,
    /// Exports past states in that format.
    pub history: Option<Arc<dyn History>>,
}

pub(crate) struct EtcdReplica {
    pub(crate) store: etcd_store::Handle,
    quota_bytes: AtomicU64,
}

impl Model for EtcdModel {
    fn name(&self) -> &'static str {
        ETCD
    }

    fn on_fork(&self) -> OnFork {
        OnFork::RaiseCounters
    }

    fn check(&self, spec: &Spec) -> Result<(), String> {
        if spec.shards != 1 {
            return Err(
                "an etcd keyspace has exactly one shard, because its revisions order all of its keys"
                    .to_owned(),
            );
        }
        Setting::check_all(self.settings(), spec)
    }

    fn start_group(
        &self,
        config: Config,
        _: &Keyspace,
        _: usize,
        quota_bytes: u64,
    ) -> Result<Started, StartError> {
        let node = etcd_store::Node::start(&config)?;
        Ok(Started { handle: EtcdReplica::new(node.handle(), quota_bytes), node: node.into() })
    }

    fn open_offline(&self, directory: &Path, keys: Option<&Keyring>) -> Result<OfflineMember, RepairError> {
        OfflineMember::open(directory, etcd_store::KvBinding::default(), keys)
    }

    fn exporter(&self) -> Option<Arc<dyn Exporter>> {
        self.exporter.clone()
    }

    fn history(&self) -> Option<Arc<dyn History>> {
        self.history.clone()
    }
}

impl EtcdReplica {
    pub(crate) fn new(store: etcd_store::Handle, quota_bytes: u64) -> Arc<EtcdReplica> {
        Arc::new(EtcdReplica { store, quota_bytes: quota_bytes.into() })
    }
}

impl ReplicaHandle for EtcdReplica {
    fn usage(&self) -> Usage {
        Usage {
            size_bytes: self.store.status().size_bytes,
            quota_bytes: self.quota_bytes.load(Ordering::Relaxed),
        }
    }

    fn update(&self, _: &Keyspace, quota_bytes: u64) -> bool {
        self.quota_bytes.store(quota_bytes, Ordering::Relaxed);
        false
    }

    fn pending_disk_bytes(&self) -> Option<u64> {
        Some(self.store.engine().pending_disk_bytes())
    }

    fn free_space(&self) -> Option<BoxFuture<'static, ()>> {
        let store = self.store.clone();
        Some(Box::pin(async move {
            // The checkpoint may still be adding files.
            tokio::time::sleep(CHECKPOINT_TIME).await;
            let status = store.status();
            // Keys are stored twice, so files of up to twice the size may hold no garbage at all.
            if status.disk_bytes > 2 * status.size_bytes + GARBAGE_BYTES_MIN
                && let Err(error) = store.defragment().await
            {
                tracing::warn!(%error, "cannot defragment the state to free disk space");
            }
        }))
    }
}
