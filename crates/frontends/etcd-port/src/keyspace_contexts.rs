//! The services' state for each etcd keyspace other than `default`, from its creation to its deletion.

use std::collections::BTreeMap;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use keyspaces::{DEFAULT, ETCD, KeyspaceError, Keyspaces, OpenKeyspace};
use serving::Tasks;
use serving::prometheus::Collectors;
use types::sync::IgnorePoison;

use crate::background;
use crate::config::ServerConfig;
use crate::context::{OtherKeyspace, ServerContext};

/// How long a deleted keyspace's background work may take to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// Finds the context that serves a keyspace.
pub(crate) struct Contexts {
    pub(crate) default: Arc<ServerContext>,
    others: RwLock<BTreeMap<String, Arc<ServerContext>>>,
}

impl Contexts {
    pub(crate) fn new(default: Arc<ServerContext>) -> Contexts {
        Contexts { default, others: RwLock::default() }
    }

    /// The contexts that run now.
    pub(crate) fn all(&self) -> Vec<Arc<ServerContext>> {
        let others = self.others.read().ignore_poison();
        [&self.default].into_iter().chain(others.values()).cloned().collect()
    }

    /// The context of the keyspace `name`.
    pub(crate) async fn find(self: &Arc<Self>, name: &str) -> Result<Arc<ServerContext>, KeyspaceError> {
        if name == DEFAULT {
            return Ok(self.default.clone());
        }
        if let Some(context) = self.others.read().ignore_poison().get(name) {
            return Ok(context.clone());
        }
        let keyspaces =
            self.default.config.keyspaces.as_ref().ok_or_else(|| KeyspaceError::NotFound(name.to_owned()))?;
        let open = keyspaces.open(name).await?;
        self.start(keyspaces, &open).ok_or_else(|| KeyspaceError::OtherModel {
            name: name.to_owned(),
            found: open.keyspace.model.clone(),
            wanted: ETCD.to_owned(),
        })
    }

    /// Starts the context of every keyspace as it becomes ready: compaction and the quota do not wait for a client.
    pub(crate) async fn follow(self: Arc<Self>, keyspaces: Keyspaces) {
        let mut changes = keyspaces.changes();
        loop {
            let catalog = tokio::select! {
                catalog = changes.next() => catalog,
                () = self.default.stopped() => return,
            };
            let of_model = catalog.keyspaces().iter().filter(|keyspace| keyspace.model == ETCD);
            for open in of_model.filter_map(|keyspace| keyspaces.get(&keyspace.name)) {
                self.start(&keyspaces, &open);
            }
        }
    }

    /// Starts a keyspace's context unless it runs, and updates its quota. `None` if its model is not etcd.
    fn start(self: &Arc<Self>, keyspaces: &Keyspaces, open: &OpenKeyspace) -> Option<Arc<ServerContext>> {
        let (name, group) = (open.keyspace.name.clone(), open.groups[0].clone());
        let handle = group.kv()?.clone();
        let quota_bytes = keyspaces::quota_bytes(&open.keyspace).unwrap_or(self.default.config.quota_bytes);
        let mut others = self.others.write().ignore_poison();
        if let Some(context) =
            others.get(&name).filter(|context| context.handle.cluster_id() == handle.cluster_id())
        {
            context.quota.set_bytes(quota_bytes);
            return Some(context.clone());
        }
        let config =
            ServerConfig { quota_bytes, collectors: Collectors::default(), ..self.default.config.clone() };
        let (id, mut tasks) = (group.id, Tasks::within(self.default.shutdown.lifecycle()));
        let other = OtherKeyspace { default: self.default.clone(), keyspaces: keyspaces.clone(), group };
        let context = background::start(handle, config, Some(other), &mut tasks);
        others.insert(name, context.clone());

        let (contexts, keyspaces, started) = (self.clone(), keyspaces.clone(), context.clone());
        serving::spawn(async move {
            tokio::select! {
                () = keyspaces.closed(id) => {}
                () = contexts.default.stopped() => {}
            }
            contexts.forget(&started);
            tasks.stop(STOP_TIMEOUT).await;
        });
        Some(context)
    }

    fn forget(&self, context: &Arc<ServerContext>) {
        self.others.write().ignore_poison().retain(|_, other| !Arc::ptr_eq(other, context));
    }
}
