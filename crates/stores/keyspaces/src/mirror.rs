//! What keyspaces do for a mirror cluster: they keep its relay log, and let only its source change their definitions.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use futures_util::future::BoxFuture;
use keyspace_catalog::{Catalog, Keyspace, Member, Spec};
use node::{Config, Keyring, OfflineMember, ProposeError, RepairError, StartError};

use crate::cluster::{Keyspaces, unavailable};
use crate::error::KeyspaceError;
use crate::fork::OnFork;
use crate::model::{Model, Started};
use crate::observe::catalog_members;
use crate::replicas::{ReplicaHandle, Usage};

/// The name of the keyspace in which a mirror keeps what it has received and not yet applied, and of its model. No client can open it, and
/// it is in no backup.
pub const RELAY: &str = "mirror-relay";

/// The model of [`RELAY`]: an etcd store that stays writable on a mirror.
pub struct RelayModel;

sim_hooks::process_local! {
    static RELAY_MODEL: LazyLock<Arc<dyn Model>> = LazyLock::new(|| Arc::new(RelayModel));
}

pub(crate) fn relay_model() -> &'static Arc<dyn Model> {
    &RELAY_MODEL
}

struct RelayReplica(etcd_store::Handle);

/// Makes the next catalog from the current one and the members.
pub type CatalogChange<'a> = &'a (dyn Fn(&Catalog, &[Member]) -> Result<Catalog, KeyspaceError> + Sync);

impl Model for RelayModel {
    fn name(&self) -> &'static str {
        RELAY
    }

    /// No client sees its revisions.
    fn on_fork(&self) -> OnFork {
        OnFork::Nothing
    }

    fn check(&self, _: &Spec) -> Result<(), String> {
        Err(format!("only `althing mirror` manages the keyspace {RELAY}"))
    }

    fn start_group(&self, mut config: Config, _: &Keyspace, _: usize, _: u64) -> Result<Started, StartError> {
        config.archiving = node::Archiving::default();
        let node = etcd_store::Node::start(&config)?;
        Ok(Started { handle: Arc::new(RelayReplica(node.handle())), node: node.into() })
    }

    fn open_offline(&self, directory: &Path, keys: Option<&Keyring>) -> Result<OfflineMember, RepairError> {
        OfflineMember::open(directory, etcd_store::KvBinding::default(), keys)
    }
}

impl ReplicaHandle for RelayReplica {
    fn usage(&self) -> Usage {
        Usage { size_bytes: self.0.status().size_bytes, quota_bytes: 0 }
    }
}

impl Keyspaces {
    /// Whether the cluster is a mirror, or has stopped writing for one.
    pub fn is_read_only(&self) -> bool {
        self.0.default.is_read_only()
    }

    /// This member's replica of [`RELAY`], if that exists and is ready.
    pub fn relay(&self) -> Option<etcd_store::Handle> {
        self.get(RELAY)?.groups.first()?.machine::<RelayReplica>().map(|replica| replica.0.clone())
    }

    /// As [`update_catalog`](Keyspaces::update_catalog), and allowed on a mirror. The catalog is stored even if it is unchanged, so that
    /// no change that was checked before this call takes effect after it.
    ///
    /// # Errors
    /// The refusal of `change`, or group 0 is not available.
    pub fn update_catalog_for_mirror<'a>(
        &'a self,
        change: CatalogChange<'a>,
    ) -> BoxFuture<'a, Result<Catalog, KeyspaceError>> {
        Box::pin(async move {
            self.ensure_catalog().await?;
            loop {
                self.barrier().await?;
                let (generation, catalog) = self.stored_catalog()?;
                let next = change(&catalog.with_rows(), &catalog_members(&self.current_members().await?))?;
                if self.store_catalog(generation, &next).await? {
                    return Ok(next);
                }
            }
        })
    }

    /// A mirror chooses where its keyspaces run, and nothing else about them.
    pub(crate) fn check_mirror_allows(&self, generation: u64, next: &Catalog) -> Result<(), KeyspaceError> {
        if !self.is_read_only() {
            return Ok(());
        }
        let (stored, catalog) = self.stored_catalog()?;
        // Another generation is refused anyway.
        match stored != generation
            || catalog.keyspaces().iter().map(definition).eq(next.keyspaces().iter().map(definition))
        {
            true => Ok(()),
            false => Err(unavailable(ProposeError::ReadOnly)),
        }
    }
}

/// All of a keyspace but where it runs.
pub(crate) fn definition(keyspace: &Keyspace) -> (&str, &str, &BTreeMap<String, String>, &[u8], usize) {
    (&keyspace.name, &keyspace.model, &keyspace.options, &keyspace.layout, keyspace.groups.len())
}
