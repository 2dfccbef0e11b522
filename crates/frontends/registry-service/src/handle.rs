//! The registry of one process: its copy of the rows, and how to read and change them.

mod step;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use etcd_machine::Revision;
use futures_util::future::BoxFuture;
use http::StatusCode;
use metrics::Counter;
use registry_catalog::{Catalog, Key, Node, Status};
use service_kit::{ApiError, Host, Outbound};
use serving::Shutdown;
use sim_hooks::{planted, reached};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::backend::{self, Backend, CLUSTER_NODE};
use crate::local::{Local, sync};
use crate::names::Names;
use crate::state::catalog::{self, LIVENESS_CHECK};
use crate::state::{State, Transaction, Update, sessions};
use crate::stats::Stats;
use crate::watchers::{Topic, Watchers};

/// How long a request waits for the local copy to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request waits for `system` to be created.
const CREATION_WAIT: Duration = Duration::from_secs(5);

type GossipPorts = Box<dyn Fn(&Node) -> Option<u16> + Send + Sync>;

/// The service registry in a member or an agent. It serves HTTP by [`Registry::routes`] or [`Registry::agent_routes`], and DNS by [`crate::dns`].
pub struct Registry {
    pub(crate) backend: Backend,
    /// The rows of an agent's or a member's own node. Without them, `/v1/agent/` is about the node that all members share.
    pub(crate) own: Option<Local>,
    pub(crate) outbound: Outbound,
    pub(crate) shutdown: Shutdown,
    pub(crate) stats: Arc<Stats>,
    pub(crate) intake: serving::admission::Intake,
    pub(crate) long_reads: budget::LongReads,
    /// The waits that must end if this process is cut off.
    pub(crate) fresh_waits: Counter,
    /// `None` until the rows have been loaded.
    state: watch::Sender<Option<Arc<State>>>,
    watchers: Arc<Watchers>,
    gossip_ports: OnceLock<GossipPorts>,
    pub(crate) names: watch::Sender<Arc<Names>>,
    /// In an agent, since when its requests for changes have failed.
    pub(crate) disconnected_since: watch::Sender<Option<Instant>>,
}

impl Registry {
    /// This process's copy of the catalog, which may be stale; `None` until it has been loaded.
    pub fn catalog(&self) -> Option<Catalog> {
        self.state.borrow().as_ref().map(|state| state.catalog.clone())
    }

    /// Says how to find a node's gossip port. Only the first call counts.
    pub fn set_gossip_ports(&self, find: impl Fn(&Node) -> Option<u16> + Send + Sync + 'static) {
        self.gossip_ports.get_or_init(|| Box::new(find));
    }

    /// Reads the configuration files of this process's own node again.
    ///
    /// # Errors
    /// A file is invalid, or the data directory cannot be written. The old definitions stay in force.
    pub fn reload(&self) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async move {
            match &self.own {
                Some(local) => local.reload().await,
                None => Ok(()),
            }
        })
    }

    /// Waits until the catalog no longer shows results of this process's own node from before its start.
    pub async fn old_results_replaced(&self) {
        if let Some(local) = &self.own {
            local.progress.subscribe().wait_for(|progress| progress.has_replaced_old_results).await.ok();
        }
    }

    /// Whether the catalog is known to show no better results for this process's own node than its checks have now. After a pause or a
    /// partition it may, and the node must not count as alive again before that has ended.
    pub fn has_current_results(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(local) = &self.own else { return true };
            match self.latest().await {
                Ok(remote) => sync::is_current(&local.state(), &remote.catalog, self.node_name()),
                Err(error) => {
                    tracing::debug!(%error, "cannot compare this node's results with the catalog yet");
                    false
                }
            }
        })
    }

    /// Sets a node's liveness check, which applies to all its instances. Does nothing for an unknown node.
    ///
    /// # Errors
    /// The store is unavailable.
    pub fn set_node_health<'a>(
        &'a self,
        node: &'a str,
        status: Status,
        output: &'a str,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            self.update(|txn| {
                let check = txn.check(&Key::new(node, LIVENESS_CHECK));
                if let Some(check) = check.filter(|check| check.status != status || check.output != output) {
                    catalog::set_status(txn, check, status, output);
                }
                Ok(())
            })
            .await
        })
    }

    /// Removes a node with its instances and checks.
    ///
    /// # Errors
    /// The store is unavailable.
    pub fn deregister_node<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move { self.update(|txn| Ok(catalog::deregister_node(txn, node))).await.map(drop) })
    }
}

impl Registry {
    pub(crate) fn new(
        backend: Backend,
        own: Option<Local>,
        names: Names,
        outbound: Outbound,
        shutdown: Shutdown,
    ) -> Registry {
        Registry {
            backend,
            own,
            outbound,
            shutdown,
            stats: Arc::default(),
            intake: serving::admission::Intake::default(),
            long_reads: budget::LongReads::default(),
            fresh_waits: Counter::default(),
            state: watch::Sender::new(None),
            watchers: Arc::default(),
            gossip_ports: OnceLock::new(),
            names: watch::Sender::new(names.into()),
            disconnected_since: watch::Sender::new(None),
        }
    }

    /// A registry for a member's own node. It answers from this one's copy, which only this one advances.
    pub(crate) fn sharing_rows(&self, host: Host, own: Local, names: Names) -> Registry {
        Registry {
            stats: self.stats.clone(),
            long_reads: self.long_reads.clone(),
            state: self.state.clone(),
            watchers: self.watchers.clone(),
            ..Registry::new(
                Backend::Member(host),
                Some(own),
                names,
                self.outbound.clone(),
                self.shutdown.clone(),
            )
        }
    }

    /// The name of the node that `/v1/agent/` is about.
    pub(crate) fn node_name(&self) -> &str {
        self.own.as_ref().map_or(CLUSTER_NODE, |own| &own.node.name)
    }

    /// That node as it should be registered.
    pub(crate) fn node(&self) -> Node {
        match (&self.own, &self.backend) {
            (Some(own), _) => own.node.clone(),
            (None, Backend::Member(host)) => backend::shared_node(host),
            (None, Backend::Agent { .. }) => unreachable!("an agent has a node of its own"),
        }
    }

    pub(crate) fn gossip_port(&self, node: &Node) -> Option<u16> {
        self.gossip_ports.get()?(node)
    }

    /// Whether it reaches the members over HTTP. A member's own node does not.
    pub(crate) fn is_agent(&self) -> bool {
        matches!(self.backend, Backend::Agent { .. })
    }

    pub(crate) fn knows_leader(&self) -> bool {
        match &self.backend {
            Backend::Member(host) => host.system().is_ok_and(|system| system.leader().is_some()),
            Backend::Agent { .. } => self.disconnected_since.borrow().is_none(),
        }
    }

    /// For how long an agent is known to have been cut off.
    pub(crate) fn staleness(&self) -> Duration {
        self.disconnected_since.borrow().map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(crate) fn names(&self) -> Arc<Names> {
        self.names.borrow().clone()
    }

    /// Advances the local copy. Only one task calls this.
    pub(crate) fn publish(&self, update: &Update) {
        let old = self.loaded().unwrap_or_default();
        let mut new = old.clone();
        Arc::make_mut(&mut new).apply(update);
        self.state.send_replace(Some(new.clone()));
        self.watchers.wake(&old, update, &new);
    }

    /// The local copy, if there is one yet.
    pub(crate) fn loaded(&self) -> Option<Arc<State>> {
        self.state.borrow().clone()
    }

    /// The local copy, which may be stale. It needs no quorum.
    pub(crate) async fn local(&self) -> Result<Arc<State>, ApiError> {
        if let Backend::Member(host) = &self.backend {
            host.system()?;
        }
        self.reach(0).await
    }

    /// Waits for a `system` that is being created. A member that is still starting says so at once instead.
    pub(crate) async fn wait_for_system(&self) -> Result<(), ApiError> {
        if let Backend::Member(host) = &self.backend
            && host.system().is_err_and(|error| error.status == StatusCode::SERVICE_UNAVAILABLE)
        {
            if host.shutdown().lifecycle().is_starting() {
                // As Consul does without a leader. Its clients try again after this status.
                let status = StatusCode::INTERNAL_SERVER_ERROR;
                return Err(ApiError::new(status, "unavailable", "the member is loading the registry"));
            }
            tokio::time::timeout(CREATION_WAIT, host.wait_for_system()).await.ok();
        }
        Ok(())
    }

    /// A copy with every change that was acknowledged before this call.
    pub(crate) async fn latest(&self) -> Result<Arc<State>, ApiError> {
        self.reach(self.backend.version().await?).await
    }

    /// Waits until the local copy satisfies a condition.
    pub(crate) async fn wait_until(&self, holds: impl Fn(&State) -> bool) -> Arc<State> {
        wait_for(&self.state, holds).await
    }

    /// Whether a client that has `seen` one index must be told of a topic that has `index` now.
    ///
    /// A restore or a repair takes rows back to older indexes. A client that is ahead of its topic, and behind that fork, holds an answer
    /// of the lost history.
    pub(crate) fn is_outdated(&self, seen: Revision, index: Revision) -> bool {
        planted!(QueryOutlivesItsHistory => return index > seen);
        index > seen || index.max(1) < seen && seen < self.fork_revision()
    }

    /// 0 in an agent, whose copy has no such row, and while `system` cannot be read. A query then waits for a change or for its time-out.
    fn fork_revision(&self) -> Revision {
        let Backend::Member(host) = &self.backend else { return 0 };
        let revision = host.system().and_then(|system| Ok(system.fork_revision()?));
        revision.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot tell whether a blocking query is of a lost history");
            0
        })
    }

    /// Waits until a client that has `seen` this index of a topic is [outdated](Registry::is_outdated).
    pub(crate) async fn wait_for_change(&self, topic: &Topic, seen: Revision) -> Arc<State> {
        loop {
            let subscription = self.watchers.subscribe(topic);
            if let Some(state) = self.loaded().filter(|state| self.is_outdated(seen, topic.index(state))) {
                return state;
            }
            subscription.changed().await;
        }
    }

    /// The rows that hold this process's node: an agent's own, or a member's copy.
    pub(crate) fn own_states(&self) -> &watch::Sender<Option<Arc<State>>> {
        self.own.as_ref().map_or(&self.state, |local| &local.states)
    }

    /// Changes instances and checks on this process's node. An agent needs no member for that.
    pub(crate) async fn update_own<T: Send>(
        &self,
        plan: impl Fn(&mut Transaction<'_>) -> Result<T, ApiError> + Sync,
    ) -> Result<T, ApiError> {
        match &self.own {
            Some(local) => local.change(|rows| rows.apply(plan)).await,
            None => self.update(plan).await,
        }
    }

    /// Changes instances and checks on any node for a client, which finds the change in the catalog afterwards unless no member is reachable.
    pub(crate) async fn update_node<T: Send>(
        &self,
        node: &str,
        plan: impl Fn(&mut Transaction<'_>) -> Result<T, ApiError> + Sync,
    ) -> Result<T, ApiError> {
        let Some(local) = self.own.as_ref().filter(|_| node == self.node_name()) else {
            return self.update(plan).await;
        };
        let before = local.state();
        let result = self.update_own(plan).await?;
        local.wait_for_results().await;
        sync::confirm(self, local, &before).await?;
        Ok(result)
    }

    /// Plans a change on the local copy and commits it. In a member it enters the log on arrival, however slowly entries are applied.
    /// When this returns, the change is durable, and visible in the local copy unless that lags far behind.
    pub(crate) async fn update<T: Send>(
        &self,
        plan: impl Fn(&mut Transaction<'_>) -> Result<T, ApiError> + Sync,
    ) -> Result<T, ApiError> {
        Ok(self.update_with_revision(plan).await?.1)
    }

    /// The same, and returns the revision of the commit too.
    pub(crate) async fn update_with_revision<T: Send>(
        &self,
        plan: impl Fn(&mut Transaction<'_>) -> Result<T, ApiError> + Sync,
    ) -> Result<(Revision, T), ApiError> {
        let mut result = None;
        let revision = step::run(self, &mut |txn| plan(txn).map(|planned| result = Some(planned))).await?;
        Ok((revision, result.expect("the plan has succeeded")))
    }

    /// Registers the members' node and their instances. Writes only what differs.
    pub(crate) async fn register_shared_node(&self) -> Result<(), ApiError> {
        // The plan lists the members' instances, which no guard covers.
        self.latest().await?;
        let node = self.node();
        self.update(|txn| {
            catalog::register_own_node(txn, &node);
            if let Backend::Member(host) = &self.backend {
                catalog::set_members(txn, &node.name, &backend::member_instances(host));
            }
            Ok(())
        })
        .await
    }

    pub(crate) async fn end_session(&self, id: &str) -> Result<(), ApiError> {
        while !self.update(|txn| Ok(sessions::end(txn, id))).await? {}
        Ok(())
    }

    /// Ends a session, unless it has been written since `written`. It fails if the session was renewed without a write within `ttl`.
    pub(crate) async fn expire_session(
        &self,
        id: &str,
        written: Revision,
        ttl: Duration,
    ) -> Result<(), ApiError> {
        let end = |txn: &mut Transaction<'_>| match txn.session(id) {
            Some(session) if session.mod_revision > written => {
                reached!("a renewal overtakes the expiry of its session");
                Ok(true)
            }
            Some(session) if !self.backend.begin_expiry(session, ttl) => {
                Err(ApiError::unavailable("the session was renewed, or this member does not lead"))
            }
            _ => Ok(sessions::end(txn, id)),
        };
        // By this read a deposed leader knows that it is, before it begins the expiry.
        self.latest().await?;
        while !self.update(end).await? {}
        Ok(())
    }

    async fn reach(&self, revision: Revision) -> Result<Arc<State>, ApiError> {
        tokio::time::timeout(CATCH_UP_TIMEOUT, self.wait_until(|state| state.revision() >= revision))
            .await
            .map_err(|_| ApiError::unavailable("the local copy of the registry has not caught up"))
    }
}

/// Waits for a state that satisfies a condition.
pub(crate) async fn wait_for(
    states: &watch::Sender<Option<Arc<State>>>,
    holds: impl Fn(&State) -> bool,
) -> Arc<State> {
    let mut states = states.subscribe();
    loop {
        let state = states.borrow_and_update().clone();
        if let Some(state) = state.filter(|state| holds(state)) {
            return state;
        }
        states.changed().await.expect("the sender is borrowed");
    }
}
