//! Starts a registry's background work: following the rows, and the monitor.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use registry_catalog::{Node, NodeKind};
use service_kit::{ApiError, Host, Outbound, Store, StoreError, fork, ops};
use serving::Shutdown;
use tokio::time::Instant;

use crate::backend::Backend;
use crate::feed::{self, MemberClient};
use crate::handle::Registry;
use crate::local::{DataDir, Local, ReadDefinitions, sync};
use crate::names::Names;
use crate::state::{ROWS, Update};
use crate::{heartbeats, monitor, waits};

const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How often the leader compares the members with their instances in the catalog.
const MEMBERS_SYNC_EVERY: Duration = Duration::from_secs(5);

/// What an agent's registry is made of.
pub struct AgentSettings {
    /// The agent's machine.
    pub node: Node,
    /// Without one, registrations survive a restart only in the catalog.
    pub data_dir: Option<DataDir>,
    /// Called at the start, and at each reload.
    pub read_definitions: ReadDefinitions,
    /// Reaches the members.
    pub client: Arc<dyn MemberClient>,
    /// Whether the agent has a user or a client certificate, whose rights its own clients must not get.
    pub has_login: bool,
    /// Where checks may connect.
    pub outbound: Outbound,
    /// Tells that the agent stops.
    pub shutdown: Shutdown,
}

impl Registry {
    /// Starts the registry of a member. It writes nothing before a client uses it.
    pub fn for_member(host: Host, names: Names) -> Arc<Registry> {
        let backend = Backend::Member(host.clone());
        let registry =
            Arc::new(Registry::new(backend, None, names, host.outbound().clone(), host.shutdown().clone()));
        heartbeats::serve(&host, registry.clone());
        let state = (registry.clone(), host.clone());
        let run = serving::supervise("registry", state, |(registry, host)| run_member(registry, host));
        // The answer to a write in flight waits for the local copy.
        host.spawn_until_drained(Box::pin(run));
        registry
    }

    /// Starts the registry of an agent. It keeps its node registered and runs that node's checks until the shutdown.
    ///
    /// # Errors
    /// As for [`Registry::reload`].
    pub fn for_agent(settings: AgentSettings) -> BoxFuture<'static, Result<Arc<Registry>, ApiError>> {
        Box::pin(async move {
            let AgentSettings { node, data_dir, read_definitions, client, has_login, outbound, shutdown } =
                settings;
            let (local, names) =
                Local::new(Node { kind: NodeKind::Agent, ..node }, data_dir, read_definitions);
            local.reload().await?;
            let backend = Backend::Agent { client: client.clone(), has_login };
            let registry = Arc::new(Registry::new(backend, Some(local), names, outbound, shutdown));
            let agent = registry.clone();
            serving::spawn(async move {
                tokio::select! {
                    biased;
                    // The answer to a registration in flight waits for these.
                    () = agent.shutdown.completed() => {}
                    () = serving::supervise("watching the members", (), |()| waits::watch_members(&agent, &*client)) => {}
                    () = serving::supervise("following the catalog", (), |()| follow_member(&agent, &*client)) => {}
                    () = run_own_node(agent.clone()) => {}
                }
            });
            Ok(registry)
        })
    }
}

/// Runs the checks of this process's own node, and keeps the catalog in step with it, until it is dropped.
pub(crate) fn run_own_node(registry: Arc<Registry>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let local = registry.own.as_ref().expect("it has a node of its own");
        tokio::join!(
            serving::supervise("registering local services", (), |()| sync::run(&registry, local)),
            serving::supervise("saving the results of TTL checks", (), |()| local.keep_results()),
            serving::supervise("scheduling health checks", (), |()| monitor::run(&registry)),
        );
    })
}

async fn run_member(registry: Arc<Registry>, host: Host) {
    // Loading holds the entries twice, and a restart must fit as well.
    let measured = registry.clone();
    let size = move || measured.loaded().map_or(0, |state| 2 * state.entries_bytes as u64);
    let _account = budget::memory::Account::open(service_kit::SYSTEM, 0, size);
    loop {
        let store = host.wait_for_system().await;
        match load(&registry, &store).await {
            Ok(()) => {
                let lead = |_epoch| async {
                    tokio::join!(monitor::run(&registry), sync_members(&registry));
                };
                // A forced promotion changes no row of the registry. Loading them again wakes the queries of the lost history.
                let mut forks =
                    store.watch(fork::KEY, registry.loaded().map_or(0, |state| state.revision()) + 1);
                tokio::select! {
                    forked = forks.next() => tracing::info!(error = ?forked.err(), "reloading the registry: history may have forked"),
                    error = follow_store(&registry, &store) => tracing::info!(%error, "reloading the registry"),
                    () = store.while_leading(lead) => {}
                }
            }
            Err(error) => tracing::debug!(%error, "cannot load the registry yet"),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn load(registry: &Registry, store: &Store) -> Result<(), StoreError> {
    store.caught_up().await?;
    let (revision, found) = store.range_local(&ops::prefix_range(ROWS))?;
    registry.publish(&Update::Snapshot(revision, found.kvs));
    Ok(())
}

async fn follow_store(registry: &Registry, store: &Store) -> StoreError {
    let mut watch = store.watch(ROWS, registry.loaded().map_or(0, |state| state.revision()) + 1);
    loop {
        match watch.next().await {
            Ok(changes) => {
                for change in changes {
                    registry.publish(&Update::Events(change.revision, change.events));
                }
            }
            Err(error) => return error,
        }
    }
}

async fn sync_members(registry: &Registry) {
    loop {
        registry.wait_until(|state| state.catalog.node(registry.node_name()).is_some()).await;
        if let Err(error) = registry.register_shared_node().await {
            tracing::debug!(%error, "cannot update the members in the catalog");
        }
        tokio::time::sleep(MEMBERS_SYNC_EVERY).await;
    }
}

async fn follow_member(registry: &Registry, client: &dyn MemberClient) {
    loop {
        if let Err(error) = fetch_changes(registry, client).await {
            if error.status == waits::REPLACED {
                registry.shutdown.lifecycle().note_replaced();
            }
            if registry.knows_leader() {
                tracing::warn!(%error, "cannot follow the catalog; answering from the last known state");
                registry.disconnected_since.send_replace(Some(Instant::now()));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

async fn fetch_changes(registry: &Registry, client: &dyn MemberClient) -> Result<(), ApiError> {
    let revision = registry.loaded().map(|state| state.revision());
    // A request for changes waits if there are none, and would not show that the members are back.
    if !registry.knows_leader() && Some(feed::version(client).await?) <= revision {
        registry.disconnected_since.send_replace(None);
    }
    let (update, names) = feed::fetch(client, revision).await?;
    registry.names.send_replace(names.into());
    registry.disconnected_since.send_replace(None);
    registry.publish(&update);
    Ok(())
}
