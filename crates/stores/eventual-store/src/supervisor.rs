//! Starts and stops this member's replicas as the catalog changes. Until there is an eventual keyspace, it writes nothing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use consensus::Waiting;
use etcd_machine::AuthStatus;
use keyspaces::{Catalog, EVENTUAL, FailedReplica, GroupId, LocalReplica, Restart};
use node::MemberInfo;
use sim_hooks::planted;
use storage::Engine;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::core_thread::Input;
use crate::directory;
use crate::error::{Failure, Fault, FaultCell};
use crate::floor::Floor;
use crate::replica::{Definition, Replica};
use crate::store::Store;
use crate::stores::{Running, Stores};

/// Between two looks at group 0's state, unless a request or a change of the catalog asks for one.
const INTERVAL: Duration = Duration::from_millis(250);

struct Supervisor {
    stores: Stores,
    root: PathBuf,
    failures: UnboundedSender<Failure>,
    started: Instant,
    replicas: BTreeMap<GroupId, Replica>,
    /// The last failure of each replica, also after it has started again.
    restarts: BTreeMap<GroupId, Restart>,
    floor: Option<Floor>,
    has_caught_up: bool,
    /// What the replicas were last told.
    followed: Option<Wanted>,
    /// All rings of the catalog at the last look, if this member had caught up by then.
    known_rings: Option<Vec<GroupId>>,
}

/// All of group 0's state that eventual keyspaces depend on.
#[derive(PartialEq)]
struct Wanted {
    definitions: Vec<Definition>,
    members: Vec<MemberInfo>,
    users: AuthStatus,
}

impl Wanted {
    fn has(&self, ring: GroupId) -> bool {
        self.definitions.iter().any(|definition| definition.id == ring)
    }
}

/// Follows the catalog until `stop`, and then stops every replica.
///
/// # Errors
/// A failure that cannot be kept to one keyspace.
pub(crate) async fn supervise(
    stores: Stores,
    root: PathBuf,
    stop: oneshot::Receiver<()>,
) -> Result<(), Failure> {
    let (report, failures) = mpsc::unbounded_channel();
    let supervisor = Supervisor {
        stores,
        floor: Floor::read(&root),
        root: root.clone(),
        failures: report,
        started: Instant::now(),
        replicas: BTreeMap::new(),
        restarts: BTreeMap::new(),
        has_caught_up: false,
        followed: None,
        known_rings: None,
    };
    // On a task of its own, so that a panic is reported with the directory.
    let mut task = JoinSet::new();
    task.spawn(supervisor.run(stop, failures));
    task.join_next().await.and_then(Result::ok).unwrap_or(Err(Failure { path: root, fault: Fault::Panic }))
}

impl Supervisor {
    async fn run(
        mut self,
        mut stop: oneshot::Receiver<()>,
        mut failures: UnboundedReceiver<Failure>,
    ) -> Result<(), Failure> {
        let (mut changes, wake) = (self.stores.keyspaces.changes(), self.stores.wake.clone());
        let stores = self.stores.clone();
        let _registration = self.stores.keyspaces.hold_removals_while(move |catalog| stores.copying(catalog));
        loop {
            self.follow_group_0().await?;
            tokio::select! {
                _ = &mut stop => break,
                Some(failure) = failures.recv() => self.on_failure(&failure).await?,
                _ = changes.next() => {}
                _ = tokio::time::timeout(INTERVAL, wake.notified()) => {}
            }
        }
        self.stop_replicas(|_| true).await
    }

    /// Stops the replica that has failed, unless an earlier fault of it has done so.
    async fn on_failure(&mut self, failure: &Failure) -> Result<(), Failure> {
        let found = self.replicas.iter().find(|(id, _)| directory::of_ring(&self.root, **id) == failure.path);
        let Some((id, name)) = found.map(|(id, replica)| (*id, replica.store.name().to_owned())) else {
            return Ok(());
        };
        self.record_failure(id, &name, failure);
        self.stop_replicas(|other| other == id).await
    }

    fn record_failure(&mut self, id: GroupId, keyspace: &str, failure: &Failure) {
        let failed =
            FailedReplica { keyspace: keyspace.to_owned(), cause: failure.describe(), is_retried: true };
        let restart =
            Restart::after(failed, Some(directory::of_ring(&self.root, id)), self.restarts.get(&id));
        self.restarts.insert(id, restart);
    }

    /// The replicas that have failed and do not run.
    fn failed(&self) -> impl Iterator<Item = &Restart> {
        self.restarts.iter().filter(|(id, _)| !self.replicas.contains_key(id)).map(|(_, restart)| restart)
    }

    async fn follow_group_0(&mut self) -> Result<(), Failure> {
        let keyspaces = self.stores.keyspaces.clone();
        let default = keyspaces.default_store();
        let (waiting, users) = (default.waiting(), default.reader().auth_status());
        // They cannot be read while a checkpoint replaces group 0's state.
        let (Ok((generation, catalog)), Ok(members)) =
            (keyspaces.stored_catalog(), default.applied_members())
        else {
            return Ok(());
        };
        let state = Floor { generation, users };
        // Once a quorum has confirmed the state, it holds even below the floor: `repair-quorum` can drop committed entries.
        let has_just_caught_up = waiting.is_none() && !std::mem::replace(&mut self.has_caught_up, true);
        if has_just_caught_up {
            self.floor.take_if(|floor| !floor.is_reached_by(state));
        }
        if !self.floor.map_or(self.has_caught_up, |floor| floor.is_reached_by(state)) {
            return Ok(());
        }
        let definitions =
            catalog.keyspaces().iter().filter_map(|it| Definition::of(it, &catalog, default.id())).collect();
        let wanted = Wanted { definitions, members, users };
        let rings: Vec<_> = ring_ids(&catalog).collect();
        if self.followed.as_ref() != Some(&wanted) || self.failed().any(Restart::is_due) {
            self.restarts.retain(|id, _| wanted.has(*id));
            if let Err(failure) = self.apply(&wanted, state, catalog).await {
                // What all of them depend on could not be written.
                wanted
                    .definitions
                    .iter()
                    .for_each(|it| self.record_failure(it.id, &it.keyspace.name, &failure));
                self.stop_replicas(|_| true).await?;
            }
            self.followed = Some(wanted);
        }
        self.known_rings = self.has_caught_up.then_some(rings);
        self.publish(self.may_serve(waiting).then_some(users));
        Ok(())
    }

    /// A member that has restarted prefers current users to those that it knew, but does not wait long for a quorum.
    fn may_serve(&self, waiting: Option<Waiting>) -> bool {
        match waiting {
            None => true,
            Some(_) if self.stores.running.borrow().users.is_some() => true,
            Some(Waiting::Apply { .. }) => false,
            Some(Waiting::Leader | Waiting::Quorum) => self.started.elapsed() >= self.stores.catch_up_time(),
        }
    }

    async fn apply(&mut self, wanted: &Wanted, state: Floor, catalog: Catalog) -> Result<(), Failure> {
        if wanted.definitions.is_empty() && !self.root.exists() {
            return Ok(());
        }
        self.raise_floor(state).await?;
        self.stop_replicas(|id| !wanted.has(id)).await?;
        // A drained member may be undrained, and must then start empty: tombstones are removed without it meanwhile.
        let left: Vec<GroupId> = ring_ids(&catalog).filter(|id| !wanted.has(*id)).collect();
        let (root, is_gone) = (self.root.clone(), move |id| catalog.is_deleted(id) || left.contains(&id));
        blocking(&self.root, move || Ok(directory::remove(&root, is_gone)?)).await?;
        for definition in &wanted.definitions {
            let mut replica = match self.replicas.remove(&definition.id) {
                Some(replica) => replica,
                None if self.restarts.get(&definition.id).is_some_and(|restart| !restart.is_due()) => {
                    continue;
                }
                None => match self.start_replica(definition).await {
                    Ok(replica) => replica,
                    Err(failure) => {
                        self.record_failure(definition.id, &definition.keyspace.name, &failure);
                        continue;
                    }
                },
            };
            let has_joining = true;
            planted!(EmptyReplicaCounts => let has_joining = false);
            if has_joining {
                // Before `follow`, which lets the other members in.
                let input = Input::EnableJoining { is_complete: self.is_new(definition.id, wanted) };
                let core = replica.store.0.local.core.clone();
                ::supervisor::spawn_blocking(move || core.send(input).is_ok()).await.ok(); // or it has stopped
            }
            replica.follow(&self.stores.keyspaces, definition, &wanted.members).await;
            self.replicas.insert(definition.id, replica);
        }
        Ok(())
    }

    /// Whether the ring was created since the last look, with these members. Its empty replicas then have nothing to copy.
    fn is_new(&self, ring: GroupId, wanted: &Wanted) -> bool {
        self.known_rings.as_ref().is_some_and(|known| !known.contains(&ring))
            && self.followed.as_ref().is_some_and(|before| before.members == wanted.members)
    }

    async fn raise_floor(&mut self, floor: Floor) -> Result<(), Failure> {
        let (root, reader) = (self.root.clone(), self.stores.keyspaces.default_store().reader());
        let raise = move || {
            // If this fails, group 0 ends the process or rebuilds its state, and the floor keeps an older state from being used.
            reader.engine().persist().ok();
            directory::create(&root)?;
            Ok(floor.write(&root)?)
        };
        blocking(&self.root, raise).await?;
        self.floor = Some(floor);
        Ok(())
    }

    async fn start_replica(&self, definition: &Definition) -> Result<Replica, Failure> {
        let path = directory::of_ring(&self.root, definition.id);
        let fault = FaultCell { path: path.clone(), failures: self.failures.clone() };
        let (keyspaces, definition, quota_bytes) =
            (self.stores.keyspaces.clone(), definition.clone(), self.stores.keyspaces.default_quota_bytes());
        let replica =
            blocking(&path, move || Replica::start(&keyspaces, &definition, quota_bytes, fault)).await?;
        tracing::info!(keyspace = replica.store.name(), path = %path.display(), "started an eventual keyspace");
        Ok(replica)
    }

    async fn stop_replicas(&mut self, is_unwanted: impl Fn(GroupId) -> bool) -> Result<(), Failure> {
        let (unwanted, kept): (BTreeMap<_, _>, _) =
            std::mem::take(&mut self.replicas).into_iter().partition(|(id, _)| is_unwanted(*id));
        self.replicas = kept;
        let users = self.stores.running.borrow().users;
        self.publish(users);
        let stop = move || {
            unwanted.into_values().for_each(Replica::stop);
            Ok(())
        };
        blocking(&self.root, stop).await
    }

    fn publish(&self, users: Option<AuthStatus>) {
        let stores =
            self.replicas.values().map(|replica| (replica.store.name().to_owned(), replica.store.clone()));
        let stores: BTreeMap<_, _> = stores.collect();
        let local = |(name, store): (&String, &Store)| LocalReplica {
            model: EVENTUAL,
            keyspace: name.clone(),
            shard: 0,
            handle: Arc::new(store.clone()),
        };
        let failed = self.failed().map(|restart| restart.failed.clone()).collect();
        self.stores.keyspaces.publish_replicas(EVENTUAL, stores.iter().map(local).collect(), failed);
        self.stores.running.send_replace(Running { stores, users });
    }
}

fn ring_ids(catalog: &Catalog) -> impl Iterator<Item = GroupId> {
    catalog.keyspaces().iter().filter_map(|keyspace| Some(keyspace.ring.as_ref()?.id))
}

/// Runs work on the files in `path`, away from the threads that serve clients.
async fn blocking<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> Result<T, Fault> + Send + 'static,
) -> Result<T, Failure> {
    let outcome = ::supervisor::spawn_blocking(work).await.unwrap_or(Err(Fault::Panic));
    outcome.map_err(|fault| Failure { path: path.to_owned(), fault })
}
