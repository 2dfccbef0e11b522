//! Starts and stops this member's replicas as the catalog changes.
//!
//! After a restart, group 0 replays its log through outdated catalogs. Until it has caught up, only groups that have a directory are
//! started, and none is created. A retired replica stays retired, so an outdated catalog is enough to remove one.
//!
//! The stored replicas load in the background. Nothing touches the files of one that is loading: a repair or a removal waits for it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd_machine::Revision;
use futures_util::future::select_all;
use futures_util::{FutureExt, StreamExt};
use keyspace_catalog::{Catalog, Group, GroupId, Keyspace, Replica};
use node::{NodeError, ReplicaHosts, StartError, Storage};
use tokio::sync::oneshot;
use tokio::task::JoinError;
use tokio::task::coop::unconstrained;
use types::NodeId;

use crate::cluster::Keyspaces;
use crate::directory::{self, ReplicaDirectory};
use crate::error::{GroupFailure, KeyspaceError};
use crate::group::RunningGroup;
use crate::group_config::group_config;
use crate::loading::{Load, Loading};
use crate::mirror::definition;
use crate::model::{Model, QUOTA_OPTION, RESTORING_OPTION, Started};
use crate::replicas::LocalReplica;
use crate::restarts::{FailedReplica, Restart};
use crate::scale::{LISTED_GROUPS_MAX, few_at_a_time, start_in_turn};

/// Between two looks at group 0 while it catches up, and at the replicas that have failed. Otherwise the host waits for a change.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(20);
const FAILED_INTERVAL: Duration = Duration::from_millis(200);

/// While many replicas start, the front-ends are told of them this often.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(200);

/// How long the first catalog waits for the stored replicas. Front-ends then usually find all of them at once.
const LOADING_GRACE: Duration = Duration::from_millis(250);

/// A younger process does not restart itself for a replica, so one that keeps failing cannot keep the others down.
const UPTIME_BEFORE_RESTART: Duration = Duration::from_secs(300);

/// Owns the replicas of all groups but group 0.
pub(crate) struct Host {
    keyspaces: Keyspaces,
    replicas: BTreeMap<GroupId, Hosted>,
    loading: Loading<(Starting, Opened)>,
    /// Those that have loaded, until all have.
    loaded: Vec<GroupId>,
    /// Replicas that their groups have removed.
    left: BTreeSet<(GroupId, Replica)>,
    /// The last failure of each replica, also after it has started again.
    restarts: BTreeMap<(GroupId, Replica), Restart>,
    may_restart_at: Instant,
    /// The catalog's generation that was followed last, and whether group 0 had caught up by then.
    followed: Option<(u64, bool)>,
}

/// A replica that runs.
struct Hosted {
    node: node::Node,
    group: Arc<RunningGroup>,
    /// The [`start_options`] that it runs with.
    options: BTreeMap<String, String>,
    /// The catalog that it has its quota from.
    catalog: Catalog,
    hosts: Arc<ReplicaHosts>,
}

/// A replica that is about to be opened.
struct Starting {
    model: Arc<dyn Model>,
    /// One that has its group.
    catalog: Catalog,
    id: GroupId,
    shard: usize,
    replica: Replica,
    hosts: Arc<ReplicaHosts>,
    fence_floor: Revision,
}

/// The outer error is a panic.
type Opened = Result<Result<Started, StartError>, JoinError>;

impl Host {
    pub(crate) fn new(keyspaces: Keyspaces) -> Host {
        Host {
            keyspaces,
            replicas: BTreeMap::new(),
            loading: Loading::default(),
            loaded: Vec::new(),
            left: BTreeSet::new(),
            restarts: BTreeMap::new(),
            may_restart_at: Instant::now() + UPTIME_BEFORE_RESTART,
            followed: None,
        }
    }

    /// Follows the catalog until `stop`, and then stops every replica.
    pub(crate) async fn run(mut self, mut stop: oneshot::Receiver<()>) -> Result<(), GroupFailure> {
        let keyspaces = self.keyspaces.clone();
        let mut catalog_changes = keyspaces.default_store().catalog_changes();
        loop {
            self.run_repairs().await;
            self.check_failed()?;
            let is_current = self.follow_catalog().await?;
            let (interval, has_failed) = (
                if is_current { FAILED_INTERVAL } else { CATCH_UP_INTERVAL },
                self.failed().next().is_some(),
            );
            tokio::select! {
                _ = &mut stop => break,
                first = first_failure(&self.replicas) => self.retire_failed(first).await,
                () = self.loading.one() => {
                    let are_many = self.loading.replicas().len() > LISTED_GROUPS_MAX;
                    self.take_loaded(if are_many { PUBLISH_INTERVAL } else { Duration::ZERO }).await;
                    self.followed = None; // their options may have changed meanwhile
                }
                Ok(()) = catalog_changes.changed() => {}
                () = keyspaces.0.wake_host.notified() => {}
                () = tokio::time::sleep(keyspaces.scaled(interval)), if has_failed || !is_current => {}
            }
        }
        self.take_loaded(Duration::MAX).await;
        let ids: Vec<_> = self.replicas.keys().copied().collect();
        self.stop(&ids).await;
        Ok(())
    }

    /// Stops each replica that an operator repairs. It starts again with the next look at the catalog.
    async fn run_repairs(&mut self) {
        let repairs = std::mem::take(&mut *self.keyspaces.repairs());
        for repair in repairs {
            if self.loading.replicas().contains_key(&repair.group) {
                self.take_loaded(Duration::MAX).await;
            }
            let key = (repair.group, repair.replica);
            let keyspace = self.replicas.get(&repair.group).map(|hosted| hosted.group.keyspace.clone());
            self.stop(&[repair.group]).await;
            if let Some((cause, keyspace)) = repair.run(&self.keyspaces).await.zip(keyspace) {
                // Its engine may still be open.
                self.record_failure(key, &keyspace, cause, true);
            }
            self.followed = None;
        }
    }

    /// Returns whether group 0 has caught up, and its catalog is followed.
    async fn follow_catalog(&mut self) -> Result<bool, GroupFailure> {
        let is_current = self.keyspaces.default_store().waiting().is_none();
        // It cannot be read while a checkpoint replaces group 0's state.
        let Ok((generation, catalog)) = self.keyspaces.stored_catalog() else { return Ok(false) };
        if self.followed.replace((generation, is_current)) == Some((generation, is_current)) {
            return Ok(is_current);
        }
        if generation > 0 {
            self.keyspaces.scale_to(&catalog, self.member());
            if self.loading.replicas().iter().any(|(id, replica)| catalog.is_retired(*id, *replica)) {
                self.take_loaded(Duration::MAX).await;
            }
            self.inform_replicas(&catalog);
            let groups = self.replicas.values().map(|hosted| &hosted.group);
            let retired = groups.filter(|group| catalog.is_retired(group.id, group.replica));
            let retired: Vec<_> = retired.map(|group| group.id).collect();
            self.restarts.retain(|(id, replica), _| !catalog.is_retired(*id, *replica));
            self.retire(&retired).await;
            if is_current {
                self.apply_options(&catalog).await;
            }
            let stored = self.update_files(&catalog).await?;
            if self.start_missing(&catalog, &stored, is_current).await.is_err() {
                self.followed = None;
                return Ok(false);
            }
        }
        if is_current {
            self.keyspaces.0.running.send_modify(|running| running.catalog = Some(Arc::new(catalog)));
            self.keyspaces.0.wake_reconciler.notify_one();
        }
        Ok(is_current)
    }

    /// Gives the replicas their quotas and options, and stops those that must start again for that, or under another name.
    async fn apply_options(&mut self, catalog: &Catalog) {
        let mut outdated = Vec::new();
        let mut in_use = Vec::new();
        for (id, hosted) in &mut self.replicas {
            let Some((keyspace, _)) = catalog.group(*id) else { continue };
            let earlier = std::mem::replace(&mut hosted.catalog, catalog.clone());
            if earlier.group(*id).is_some_and(|(before, _)| definition(before) == definition(keyspace)) {
                continue;
            }
            let has_options = hosted.group.handle.update(keyspace, self.keyspaces.quota_bytes(keyspace));
            let is_renamed = hosted.group.keyspace != keyspace.name;
            if is_renamed || (!has_options && hosted.options != start_options(keyspace)) {
                outdated.push(*id);
                in_use.extend((!is_renamed).then(|| hosted.group.clone()));
            }
        }
        self.log_each(&outdated, "restarting a group with new options");
        self.keyspaces.drain_replicas(in_use).await.make_final();
        self.stop(&outdated).await;
    }

    /// Tells the running replicas what they need from the catalog.
    fn inform_replicas(&self, catalog: &Catalog) {
        let is_full_member = catalog.is_full_member(self.member());
        self.keyspaces.default_store().set_full_member(is_full_member);
        for hosted in self.replicas.values() {
            hosted.group.node.set_full_member(is_full_member);
            if let Some((_, group)) = catalog.group(hosted.group.id) {
                record_hosts(&hosted.hosts, group.all_replicas());
            }
        }
    }

    /// Removes the files of retired replicas. Returns the replicas that have data and do not run, ascending.
    async fn update_files(&self, catalog: &Catalog) -> Result<Vec<ReplicaDirectory>, GroupFailure> {
        let (config, catalog, member) = (self.keyspaces.0.config.clone(), catalog.clone(), self.member());
        let running: BTreeSet<_> =
            self.replicas.keys().chain(self.loading.replicas().keys()).copied().collect();
        let stored = supervisor::spawn_blocking(move || {
            let Some(data_dir) = data_dir(&config) else { return Ok(Vec::new()) };
            if let Err(error) = directory::remove_retired(data_dir, &catalog, member) {
                tracing::warn!("cannot update the data directory after a change of the catalog: {error}");
            }
            let mut stored = directory::replica_directories(data_dir)?;
            stored.retain(|directory| {
                !running.contains(&directory.group) && node::holds_member(&directory.path)
            });
            Ok(stored)
        });
        stored.await.map_err(|_| GroupFailure::Panic)?.map_err(GroupFailure::Directory)
    }

    /// Starts the replicas that should run and do not. All members take them in the same order, so a new group soon has a quorum.
    ///
    /// Fails, and starts none, if group 0's state cannot be read.
    async fn start_missing(
        &mut self,
        catalog: &Catalog,
        stored: &[ReplicaDirectory],
        is_current: bool,
    ) -> Result<(), KeyspaceError> {
        let (keyspaces, mut jobs) = (self.keyspaces.clone(), Vec::new());
        let is_restart = keyspaces.0.running.borrow().catalog.is_none() && self.loading.replicas().is_empty();
        let mut loads = Vec::new();
        for keyspace in catalog.keyspaces() {
            for (shard, group) in keyspace.groups.iter().enumerate() {
                if self.replicas.contains_key(&group.id) || self.loading.replicas().contains_key(&group.id) {
                    continue;
                }
                let replica = self.stored_replica(catalog, group, stored);
                let queue = if is_restart && replica.is_some() { &mut loads } else { &mut jobs };
                let replica = replica.or_else(|| is_current.then(|| self.new_replica(keyspace, group))?);
                let may_start =
                    |key| !self.left.contains(&key) && self.restarts.get(&key).is_none_or(Restart::is_due);
                if let Some(replica) = replica.filter(|replica| may_start((group.id, *replica))) {
                    let fence_floor = keyspaces.fence_floor(&keyspace.name)?;
                    queue.extend(self.prepare(catalog, keyspace, shard, replica, fence_floor));
                }
            }
        }
        if !loads.is_empty() {
            self.begin_loading(loads).await;
        }
        if jobs.is_empty() {
            return Ok(());
        }
        let pause = if jobs.len() > LISTED_GROUPS_MAX { PUBLISH_INTERVAL } else { Duration::ZERO };
        let jobs = Vec::from_iter(jobs.into_iter().map(|starting| starting.open(keyspaces.clone())));
        let mut opened = start_in_turn(jobs, !stored.is_empty());
        let (mut started, mut published) = (Vec::new(), Instant::now());
        while let Some((starting, outcome)) = opened.next().await {
            started.extend(self.add(starting, outcome));
            if published.elapsed() >= pause {
                self.publish_groups();
                published = Instant::now();
            }
        }
        self.publish_groups();
        self.log_each(&started, "started a group");
        Ok(())
    }

    async fn begin_loading(&mut self, replicas: Vec<Starting>) {
        // An etcd keyspace stays on the disk, so it opens quickly at any size.
        let in_memory = replicas.iter().filter(|it| it.keyspace().model != crate::ETCD);
        let directories = Vec::from_iter(in_memory.filter_map(|it| {
            let path =
                directory::replica_directory(data_dir(&self.keyspaces.0.config)?, it.id, it.replica.serial);
            Some((it.keyspace().name.clone(), path))
        }));
        let sizes = supervisor::spawn_blocking(move || {
            let mut sizes = BTreeMap::<String, u64>::new();
            for (keyspace, path) in directories {
                *sizes.entry(keyspace).or_default() += directory::size_bytes(&path);
            }
            sizes
        });
        let sizes = sizes.await.unwrap_or_default();
        let load = |starting: Starting| Load {
            group: starting.id,
            replica: starting.replica,
            keyspace_bytes: sizes.get(&starting.keyspace().name).copied().unwrap_or(0),
            open: starting.open(self.keyspaces.clone()),
        };
        self.loading = Loading::start(replicas.into_iter().map(load).collect());
        self.take_loaded(LOADING_GRACE).await;
    }

    /// Waits up to `limit` for the replicas that are loading, and takes in those that have.
    async fn take_loaded(&mut self, limit: Duration) {
        tokio::time::timeout(limit, self.loading.all()).await.ok();
        for (starting, outcome) in self.loading.take() {
            let started = self.add(starting, outcome);
            self.loaded.extend(started);
        }
        self.publish_groups();
        if self.loading.replicas().is_empty() {
            let mut started = std::mem::take(&mut self.loaded);
            started.retain(|id| self.replicas.contains_key(id));
            self.log_each(&started, "started a group");
        }
    }

    /// Takes in a replica that was opened. Returns its group if it runs.
    fn add(&mut self, starting: Starting, outcome: Opened) -> Option<GroupId> {
        let (name, options) = (&starting.keyspace().name.clone(), start_options(starting.keyspace()));
        let Starting { model, catalog, id, shard, replica, hosts, fence_floor } = starting;
        match outcome {
            Ok(Ok(Started { node, handle })) => {
                let local = LocalReplica { model: model.name(), keyspace: name.clone(), shard, handle };
                let group = Arc::new(RunningGroup::new(id, replica, node.handle(), local));
                if let Some(store) = group.kv() {
                    store.set_fence_floor(fence_floor);
                }
                group.node.set_full_member(catalog.is_full_member(replica.member));
                self.replicas.insert(id, Hosted { node, group, options, catalog, hosts });
                return Some(id);
            }
            Ok(Err(StartError::Removed { .. })) => drop(self.left.insert((id, replica))),
            Ok(Err(error)) => {
                self.record_failure((id, replica), name, types::with_sources(&error), true);
            }
            Err(_) => {
                self.record_failure((id, replica), name, "it panicked while it started".to_owned(), true)
            }
        }
        None
    }

    /// Logs that `what` has happened to each of some running groups, in one line if they are many.
    fn log_each(&self, ids: &[GroupId], what: &str) {
        if ids.len() > LISTED_GROUPS_MAX {
            return tracing::info!("{what}, and likewise {} more", ids.len() - 1);
        }
        for id in ids {
            tracing::info!(keyspace = self.replicas[id].group.keyspace, group = id.0, "{what}");
        }
    }

    /// A replica with data runs until it is retired, even if the catalog does not list it: the catalog may be outdated, or the group may
    /// need the vote of a leaving member to remove it.
    fn stored_replica(
        &self,
        catalog: &Catalog,
        group: &Group,
        stored: &[ReplicaDirectory],
    ) -> Option<Replica> {
        let upto = stored.partition_point(|directory| directory.group <= group.id);
        let newest = stored[..upto].last().filter(|directory| directory.group == group.id)?;
        let replica = Replica { member: self.member(), serial: newest.serial };
        (!catalog.is_retired(group.id, replica)).then_some(replica)
    }

    /// The replica that this member should start without data.
    fn new_replica(&self, keyspace: &Keyspace, group: &Group) -> Option<Replica> {
        let replica = group.replica_on(self.member())?;
        if keyspace.is_memory_only() {
            return (!keyspace.is_being_emptied()).then_some(replica);
        }
        if group.is_ready() && group.replicas == [replica] && !self.left.contains(&(group.id, replica)) {
            tracing::error!(
                keyspace = keyspace.name,
                "{} is missing from the data directory, and no other member has a copy: bring it back and \
                 restart, or delete the keyspace",
                directory::replica_directory(Path::new(""), group.id, replica.serial).display()
            );
            return None;
        }
        Some(replica)
    }

    /// `None` if this program cannot run the replica.
    fn prepare(
        &self,
        catalog: &Catalog,
        keyspace: &Keyspace,
        shard: usize,
        replica: Replica,
        fence_floor: Revision,
    ) -> Option<Starting> {
        let Some(model) = self.keyspaces.model(&keyspace.model).cloned() else {
            tracing::error!(
                keyspace = keyspace.name,
                model = keyspace.model,
                "this program lacks the keyspace's model"
            );
            return None;
        };
        let hosts = Arc::default();
        record_hosts(&hosts, keyspace.groups[shard].all_replicas().chain([replica]));
        Some(Starting {
            model,
            catalog: catalog.clone(),
            id: keyspace.groups[shard].id,
            shard,
            replica,
            hosts,
            fence_floor,
        })
    }

    fn member(&self) -> NodeId {
        self.keyspaces.default_store().id()
    }

    async fn stop(&mut self, ids: &[GroupId]) {
        few_at_a_time(self.withdraw(ids).into_iter().map(node::Node::stop).collect()).count().await;
    }

    async fn retire(&mut self, ids: &[GroupId]) {
        few_at_a_time(self.withdraw(ids).into_iter().map(node::Node::retire).collect()).count().await;
    }

    /// Takes replicas away from the front-ends, and returns their nodes to be stopped.
    fn withdraw(&mut self, ids: &[GroupId]) -> Vec<node::Node> {
        let nodes = ids.iter().filter_map(|id| Some(self.replicas.remove(id)?.node)).collect();
        self.publish_groups();
        nodes
    }

    /// Stops the replica that has failed `first`, or that its group has removed, and all others that have done so meanwhile.
    async fn retire_failed(&mut self, first: (GroupId, NodeError)) {
        let others =
            self.replicas.iter().filter(|(id, hosted)| **id != first.0 && hosted.group.node.has_failed());
        let failure = |(id, hosted): (&GroupId, &Hosted)| {
            Some((*id, unconstrained(hosted.node.failed()).now_or_never()?))
        };
        let mut failures: Vec<_> = others.filter_map(failure).collect();
        failures.push(first);
        let (mut ids, mut removed) = (Vec::new(), Vec::new());
        for (id, error) in failures {
            let (keyspace, key) =
                (self.replicas[&id].group.keyspace.clone(), (id, self.replicas[&id].group.replica));
            ids.push(id);
            if matches!(error, NodeError::Removed) {
                removed.push(id);
                self.left.insert(key);
                continue;
            }
            if matches!(error, NodeError::Rebuild { .. }) {
                self.may_restart_at = Instant::now(); // the node limits how often it asks for this
            }
            // The first would serve a wrong state, and the second would stop at the same entry.
            let is_final = matches!(error, NodeError::Diverged { .. } | NodeError::UnknownEntry { .. });
            // Without a directory it has forgotten its votes.
            let is_retried = !is_final && data_dir(&self.keyspaces.0.config).is_some();
            self.record_failure(key, &keyspace, error.to_string(), is_retried);
        }
        self.log_each(&removed, "this member was removed from a group");
        self.retire(&ids).await;
    }

    fn record_failure(&mut self, key: (GroupId, Replica), keyspace: &str, cause: String, is_retried: bool) {
        let directory = data_dir(&self.keyspaces.0.config)
            .map(|it| directory::replica_directory(it, key.0, key.1.serial));
        let failed = FailedReplica { keyspace: keyspace.to_owned(), cause, is_retried };
        self.restarts.insert(key, Restart::after(failed, directory, self.restarts.get(&key)));
        self.publish_groups();
    }

    /// The replicas that have failed and do not run.
    fn failed(&self) -> impl Iterator<Item = &Restart> {
        self.restarts.iter().filter(|(key, _)| self.is_down(key)).map(|(_, restart)| restart)
    }

    fn is_down(&self, key: &(GroupId, Replica)) -> bool {
        !self.replicas.contains_key(&key.0) && !self.left.contains(key)
    }

    /// Has the catalog followed again if a failed replica is due.
    fn check_failed(&mut self) -> Result<(), GroupFailure> {
        if self.failed().any(Restart::is_due) {
            self.followed = None;
        }
        let stuck = self.failed().find(|restart| restart.is_stuck() && Instant::now() >= self.may_restart_at);
        stuck.map_or(Ok(()), |restart| Err(GroupFailure::NeedsRestart(restart.failed.clone())))
    }

    fn publish_groups(&self) {
        self.keyspaces.0.running.send_modify(|running| {
            running.failed = self.failed().map(|restart| restart.failed.clone()).collect();
            running.failed_groups = self.restarts.keys().copied().filter(|key| self.is_down(key)).collect();
            running.is_loading = !self.loading.replicas().is_empty();
            running.groups.truncate(1);
            running.groups.extend(self.replicas.values().map(|replica| replica.group.clone()));
        });
    }
}

impl Starting {
    fn keyspace(&self) -> &Keyspace {
        self.catalog.group(self.id).expect("the group is from this catalog").0
    }

    /// Opens the replica on a thread that may block.
    async fn open(self, keyspaces: Keyspaces) -> (Starting, Opened) {
        let Starting { id, shard, replica, .. } = self;
        let keyspace = self.keyspace();
        let config = group_config(&keyspaces, keyspace, &keyspace.groups[shard], replica, self.hosts.clone());
        let (model, catalog) = (self.model.clone(), self.catalog.clone());
        let (quota_bytes, data_dir) =
            (keyspaces.quota_bytes(keyspace), data_dir(&keyspaces.0.config).map(Path::to_owned));
        let data_dir = data_dir.filter(|_| !keyspace.is_memory_only());
        let task = supervisor::spawn_blocking(move || {
            let (keyspace, _) = catalog.group(id).expect("the group is from this catalog");
            let created = data_dir
                .map_or(Ok(()), |data_dir| directory::create(&data_dir, id, replica.serial, keyspace));
            created.map_err(|source| StartError::System { what: "a directory in groups/", source })?;
            model.start_group(config, keyspace, shard, quota_bytes)
        });
        (self, task.await)
    }
}

async fn first_failure(replicas: &BTreeMap<GroupId, Hosted>) -> (GroupId, NodeError) {
    let mut failures = Vec::new();
    for (id, replica) in replicas {
        failures.push(Box::pin(async move { (*id, replica.node.failed().await) }));
    }
    // Tokio's budget of polls is smaller than the number of replicas.
    if failures.is_empty() {
        std::future::pending().await
    } else {
        unconstrained(select_all(failures)).await.0
    }
}

/// The options that a replica reads only when it starts.
fn start_options(keyspace: &Keyspace) -> BTreeMap<String, String> {
    let mut options = keyspace.options.clone();
    options.retain(|name, _| {
        name != QUOTA_OPTION && name != RESTORING_OPTION && !crate::ports::is_port_option(name)
    });
    options
}

fn record_hosts(hosts: &ReplicaHosts, replicas: impl Iterator<Item = Replica>) {
    replicas.for_each(|replica| hosts.insert(replica.id(), replica.member));
}

fn data_dir(config: &node::Config) -> Option<&Path> {
    match &config.storage {
        Storage::Directory(path) => Some(path),
        Storage::Ephemeral => None,
    }
}
