//! A front-end's access to the keyspaces: finding one, and following the catalog.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use keyspace_catalog::{Catalog, DEFAULT, Group, GroupId, Keyspace, ListenerAddress, Replica};
use node::Feature;
use rpc::Rpc;
use tokio::sync::{Notify, watch};
use types::NodeId;

use crate::census::Census;
use crate::disk_probe::DiskHealth;
use crate::error::KeyspaceError;
use crate::etcd_model::{ETCD, EtcdReplica};
use crate::group::RunningGroup;
use crate::model::Model;
use crate::power_cut::AfterPowerCut;
use crate::repair::Repair;
use crate::replicas::{LocalReplica, Supervised};
use crate::restarts::FailedReplica;
use crate::status::Reports;
use crate::stored::Decoded;

/// What a process offers besides group 0.
#[derive(Default)]
pub struct Settings {
    /// The data models.
    pub models: Vec<Arc<dyn Model>>,
    /// This member's advertised `--listen` ports.
    pub addresses: Vec<ListenerAddress>,
    /// The number of each TCP port in this member's configuration, with its purpose.
    pub listened: Vec<(String, u16)>,
    /// This member's `--zone`. A member that has one creates the catalog.
    pub zone: Option<String>,
    /// The quota of a keyspace without one of its own; 0 is none.
    pub default_quota_bytes: u64,
    /// How long a member may be silent before its replicas go to others, while this one plans. `None`: for ever.
    pub replace_dead_after: Option<Duration>,
}

/// The keyspaces of a cluster, as one member sees them. Cheap to clone.
#[derive(Clone)]
pub struct Keyspaces(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) default: etcd_store::Handle,
    /// Group 0's; the other groups take their settings from it.
    pub(crate) config: node::Config,
    pub(crate) settings: Settings,
    rpc: Rpc,
    pub(crate) running: watch::Sender<Running>,
    /// By the name of the model.
    pub(crate) supervised: watch::Sender<BTreeMap<&'static str, Supervised>>,
    pub(crate) decoded: Mutex<Arc<Decoded>>,
    /// The factor of [`Keyspaces::scaled`].
    pub(crate) slowdown: AtomicU32,
    /// Tells the host that there is a repair to run.
    pub(crate) wake_host: Notify,
    pub(crate) wake_reconciler: Notify,
    /// What this member publishes about the catalog's ports; `None` until it has tried to open them.
    pub(crate) port_rows: Mutex<Option<Vec<ListenerAddress>>>,
    pub(crate) reports: Mutex<Reports>,
    pub(crate) census: Mutex<Census>,
    /// A probe that hangs holds only this.
    pub(crate) disk_health: Arc<Mutex<DiskHealth>>,
    /// Waiting for the host.
    pub(crate) repairs: Mutex<Vec<Repair>>,
    pub(crate) power_cuts: Mutex<BTreeMap<GroupId, AfterPowerCut>>,
}

/// What the host has started.
#[derive(Clone, Default, Debug)]
pub(crate) struct Running {
    /// The catalog that it follows; `None` until group 0 has caught up after the start.
    pub(crate) catalog: Option<Arc<Catalog>>,
    /// Ascending by id, group 0 first.
    pub(crate) groups: Vec<Arc<RunningGroup>>,
    /// Whether replicas that were found on the disk at the start are still being opened.
    pub(crate) is_loading: bool,
    pub(crate) failed: Vec<FailedReplica>,
    /// Which replicas those are.
    pub(crate) failed_groups: Vec<(GroupId, Replica)>,
    /// The leaders of the groups but group 0, as far as they are known.
    pub(crate) leaders: BTreeMap<GroupId, NodeId>,
    /// The replicas that have not caught up. It is kept only so that [`Changes`] tells when one does.
    pub(crate) catching_up: Vec<GroupId>,
}

/// A ready keyspace other than `default`, all of whose shards this member serves.
#[derive(Clone, Debug)]
pub struct OpenKeyspace {
    /// Its entry in the catalog.
    pub keyspace: Keyspace,
    /// One for each shard, in order, up to the first that is still being added.
    pub groups: Vec<Arc<RunningGroup>>,
}

/// Follows the catalog and the groups that run here.
#[derive(Debug)]
pub struct Changes(watch::Receiver<Running>);

impl Changes {
    /// The catalog: first when this member has caught up after its start, then after each change of it, of the groups that
    /// run or catch up here, or of a group's leader. Cancel safe.
    pub async fn next(&mut self) -> Arc<Catalog> {
        while self.0.changed().await.is_ok() {
            if let Some(catalog) = self.0.borrow_and_update().catalog.clone() {
                return catalog;
            }
        }
        std::future::pending().await
    }
}

impl Running {
    pub(crate) fn group(&self, id: GroupId) -> Option<&Arc<RunningGroup>> {
        find_group(&self.groups, id)
    }

    fn open(&self, name: &str) -> Option<OpenKeyspace> {
        let keyspace = self.ready_keyspace(name).filter(|keyspace| keyspace.ring.is_none())?;
        let ready = keyspace.groups.iter().take_while(|group| group.is_ready());
        let groups = ready.map(|group| self.serving(keyspace, group).cloned()).collect::<Option<_>>()?;
        Some(OpenKeyspace { keyspace: keyspace.clone(), groups })
    }
}

impl Keyspaces {
    pub(crate) fn new(
        default: etcd_store::Handle,
        config: node::Config,
        settings: Settings,
        rpc: Rpc,
    ) -> Keyspaces {
        let node = node::Handle::clone(&default);
        let replica = Replica { member: default.id(), serial: 0 };
        let handle = EtcdReplica::new(default.clone(), settings.default_quota_bytes);
        let local = LocalReplica { model: ETCD, keyspace: DEFAULT.to_owned(), shard: 0, handle };
        let group_0 = RunningGroup::new(GroupId(0), replica, node, local);
        let running = watch::Sender::new(Running { groups: vec![Arc::new(group_0)], ..Running::default() });
        let (wake_host, wake_reconciler) = Default::default();
        let reports = Mutex::new(Reports::new(config.election_timeout));
        let census =
            Mutex::new(Census::new(default.id(), config.election_timeout, settings.replace_dead_after));
        let disk_health = Arc::new(Mutex::new(DiskHealth::new(config.election_timeout)));
        Keyspaces(Arc::new(Shared {
            default,
            config,
            settings,
            rpc,
            running,
            supervised: Default::default(),
            decoded: Mutex::default(),
            slowdown: AtomicU32::new(1),
            wake_host,
            wake_reconciler,
            port_rows: Mutex::default(),
            reports,
            census,
            disk_health,
            repairs: Mutex::default(),
            power_cuts: Mutex::default(),
        }))
    }

    /// The configuration that group 0 was started from.
    pub fn config(&self) -> &node::Config {
        &self.0.config
    }

    /// Whether every member understands `feature`. For what is outside the groups' logs: peer messages, eventual keyspaces, and rows in
    /// `system`. It costs one atomic load, and never turns false again.
    pub fn has(&self, feature: Feature) -> bool {
        self.0.config.port.version.has(feature)
    }

    /// Calls the other members, and serves their calls.
    pub fn rpc(&self) -> &Rpc {
        &self.0.rpc
    }

    /// This member's replica of a group, also while it is being moved here or away.
    pub fn group(&self, id: GroupId) -> Option<Arc<RunningGroup>> {
        self.0.running.borrow().group(id).cloned()
    }

    /// The keyspace `default`, which also holds the members and the users.
    pub fn default_store(&self) -> &etcd_store::Handle {
        &self.0.default
    }

    /// Every group that runs in this process, ascending by id, group 0 first.
    pub fn groups(&self) -> Vec<Arc<RunningGroup>> {
        self.0.running.borrow().groups.clone()
    }

    /// The catalog as this member last saw it; empty while the member catches up after its start.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.0.running.borrow().catalog.clone().unwrap_or_default()
    }

    /// Whether this member has not yet caught up after its start, or opened all its replicas. It serves those that it has opened.
    pub fn is_starting(&self) -> bool {
        let running = self.0.running.borrow();
        running.catalog.is_none() || running.is_loading
    }

    /// The catalog, with every change that was acknowledged before this call.
    ///
    /// # Errors
    /// Group 0 is not available.
    pub fn current_catalog(&self) -> BoxFuture<'_, Result<Catalog, KeyspaceError>> {
        Box::pin(async move {
            self.barrier().await?;
            Ok(self.stored_catalog()?.1)
        })
    }

    /// Follows the catalog from now on.
    pub fn changes(&self) -> Changes {
        let mut running = self.0.running.subscribe();
        running.mark_changed();
        Changes(running)
    }

    /// The model of `name` in the catalog that this member has applied. The keyspace may not be ready yet.
    pub fn model_of(&self, name: &str) -> Option<String> {
        Some(self.stored_catalog().ok()?.1.keyspace(name)?.model.clone())
    }

    /// The keyspace `name`, if it is ready and runs here. Never waits.
    pub fn get(&self, name: &str) -> Option<OpenKeyspace> {
        self.0.running.borrow().open(name)
    }

    /// Waits until the keyspace `name` is ready and runs here, however long it takes until somebody creates it.
    pub fn wait_for<'a>(&'a self, name: &'a str) -> BoxFuture<'a, OpenKeyspace> {
        Box::pin(async move {
            let mut running = self.0.running.subscribe();
            loop {
                if let Some(open) = running.borrow_and_update().open(name) {
                    return open;
                }
                running.changed().await.ok(); // the sender lives in `self`
            }
        })
    }

    /// Returns once this member's replica of a group has stopped: it was moved or deleted, or this member is being removed or stops.
    pub fn closed(&self, id: GroupId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(replica) = self.group(id).map(|group| group.replica) else { return };
            let is_gone = |running: &Running| running.group(id).is_none_or(|group| group.replica != replica);
            self.0.running.subscribe().wait_for(is_gone).await.ok();
        })
    }

    /// The keyspace `name`, other than `default`. One that was just created through another member is waited for.
    ///
    /// # Errors
    /// It does not exist, is hosted by other members, or does not run here in time.
    pub fn open<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<OpenKeyspace, KeyspaceError>> {
        Box::pin(async move {
            if let Some(open) = self.get(name) {
                return Ok(open);
            }
            if self.failed_replicas().iter().any(|failed| failed.keyspace == name) {
                return Err(unavailable(format_args!(
                    "this member's replica of keyspace {name:?} has failed; see `althing doctor`"
                )));
            }
            let catalog = self.current_catalog().await?;
            let keyspace = catalog.keyspace(name).ok_or_else(|| KeyspaceError::NotFound(name.to_owned()))?;
            if keyspace.ring.is_some() {
                let model = &keyspace.model;
                return Err(KeyspaceError::Invalid(format!(
                    "keyspace {name:?} has the model {model}, which does not support this request"
                )));
            }
            let is_elsewhere =
                |group: &Group| group.is_ready() && !group.hosts().contains(&self.0.default.id());
            if keyspace.is_placed() && keyspace.groups.iter().any(is_elsewhere) {
                return Err(KeyspaceError::Unavailable(format!(
                    "this member does not host all of keyspace {name:?}; `althing keyspace show {name}` lists its hosts"
                )));
            }
            let opened = tokio::time::timeout(self.timeout(), self.wait_for(name)).await;
            opened.map_err(|_| self.not_ready(name))
        })
    }

    /// The store of the etcd keyspace `name`, other than `default`, if it runs here with a current copy of the users. Never waits.
    pub fn kv(&self, name: &str) -> Option<etcd_store::Handle> {
        let open = self.get(name).filter(|open| !open.groups[0].has_old_users(&self.0.default))?;
        open.groups[0].kv().cloned()
    }

    /// Makes this member's replicas of `group` and of `default` agree on users and roles. Waits for nothing if they do.
    ///
    /// # Errors
    /// The one that is behind is not available.
    pub fn sync_users<'a>(&'a self, group: &'a RunningGroup) -> BoxFuture<'a, Result<(), KeyspaceError>> {
        Box::pin(async move {
            let Some(store) = group.kv() else { return Ok(()) };
            let (copy, original) = (store.reader().auth_status(), self.0.default.reader().auth_status());
            if original.is_newer_than(copy) {
                group.copy_users(&self.0.default, self.timeout()).await?;
            } else if copy.is_newer_than(original) {
                self.barrier().await?;
            }
            Ok(())
        })
    }

    /// Copies a change of users or roles to every etcd keyspace, before it is acknowledged. A keyspace that is not available gets
    /// it later, and this member serves nothing from it until then.
    pub fn publish_users(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.stored_catalog().is_ok_and(|(generation, _)| generation == 0) {
                return;
            }
            let (mut groups, timeout) = (self.groups(), 2 * self.0.config.election_timeout);
            groups.retain(|group| group.kv().is_some());
            for copied in
                join_all(groups.iter().map(|group| group.copy_users(&self.0.default, timeout))).await
            {
                if let Err(error) = copied {
                    tracing::warn!("{error}; it will be retried");
                }
            }
        })
    }

    /// The cluster id that a group's replicas greet each other with.
    pub(crate) fn cluster_id_of(&self, group: GroupId) -> u64 {
        match (self.0.default.cluster_id(), group) {
            (cluster, GroupId(0)) => cluster,
            (cluster, GroupId(id)) => node::cluster_id(&[NodeId(cluster), NodeId(id)]),
        }
    }

    /// Every data model of this process.
    pub fn models(&self) -> &[Arc<dyn Model>] {
        &self.0.settings.models
    }

    /// The quota of a keyspace without one of its own; 0 is none.
    pub fn default_quota_bytes(&self) -> u64 {
        self.0.settings.default_quota_bytes
    }

    /// The quota that holds for `keyspace`; 0 is none.
    pub(crate) fn quota_bytes(&self, keyspace: &Keyspace) -> u64 {
        crate::quota_bytes(keyspace).unwrap_or(self.default_quota_bytes())
    }

    /// The data model called `name`.
    pub fn model(&self, name: &str) -> Option<&Arc<dyn Model>> {
        self.0.settings.models.iter().chain([crate::mirror::relay_model()]).find(|model| model.name() == name)
    }

    pub(crate) fn timeout(&self) -> Duration {
        crate::request_timeout(self.0.config.election_timeout)
    }

    pub(crate) async fn barrier(&self) -> Result<(), KeyspaceError> {
        self.0.default.read_barrier(self.timeout()).await.map_err(unavailable)
    }
}

impl fmt::Debug for Keyspaces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyspaces").finish_non_exhaustive()
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

/// One of `groups`, which are ascending by id.
pub(crate) fn find_group(groups: &[Arc<RunningGroup>], id: GroupId) -> Option<&Arc<RunningGroup>> {
    groups.binary_search_by_key(&id, |group| group.id).ok().map(|position| &groups[position])
}

pub(crate) fn unavailable(error: impl fmt::Display) -> KeyspaceError {
    KeyspaceError::Unavailable(error.to_string())
}
