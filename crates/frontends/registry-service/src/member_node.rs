//! A member as a node of its own: a second [`Registry`] with an agent's local rows, which shares the member's copy and its way to `system`.
//!
//! The node's row names its member. Invariants:
//! - OneOwner  No process writes to a node that belongs to another member, and no member takes the node of a live agent.
//! - NoOrphan  A node is removed when its member is, or when that member runs without it. This ends the node's sessions.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::StatusCode;
use registry_catalog::{Catalog, Key, Node, NodeKind, Status};
use service_kit::{ApiError, DEFAULT, Host};
use sim_hooks::{planted, reached};

use crate::backend::{Backend, CLUSTER_NODE};
use crate::handle::Registry;
use crate::local::{DataDir, Local, ReadDefinitions};
use crate::names::Names;
use crate::start;
use crate::state::Transaction;
use crate::state::catalog::{self, LIVENESS_CHECK};

const TIDY_EVERY: Duration = Duration::from_secs(1);
/// A removed member that still runs needs this long to notice that it has no leader, and to tell the holders of locks.
const REMOVAL_DELAY: Duration = Duration::from_secs(5);
/// How long a request waits for a removed member's node to go. A removal that begins just after a look for orphans takes two delays.
pub(crate) const TAKEOVER_WAIT_MAX: Duration = REMOVAL_DELAY.saturating_add(TIDY_EVERY).saturating_mul(2);
/// The code of the error that says that this process's node is still a removed member's.
pub(crate) const AWAITS_TAKEOVER: &str = "node_awaits_takeover";

impl Registry {
    /// Starts the registry of this member's own node.
    ///
    /// # Errors
    /// As for [`Registry::reload`].
    pub fn start_own_node(
        &self,
        node: Node,
        data_dir: DataDir,
        read_definitions: ReadDefinitions,
    ) -> BoxFuture<'_, Result<Arc<Registry>, ApiError>> {
        Box::pin(async move {
            let host = self.host();
            let node = Node { kind: NodeKind::Agent, member: Some(host.member_id()), ..node };
            let (local, _) = Local::new(node, Some(data_dir), read_definitions);
            local.reload().await?;
            let names = Names::clone(&self.names());
            let registry = Arc::new(self.sharing_rows(host.clone(), local, names));
            host.spawn_until_drained(start::run_own_node(registry.clone()));
            Ok(registry)
        })
    }

    /// Keeps NoOrphan until this member stops. `own` names the member's node, if it has one.
    pub fn tidy_member_nodes(self: &Arc<Self>, own: Option<String>) {
        let state = (self.clone(), own);
        self.host().spawn(serving::supervise("removing members' old nodes", state, |(registry, own)| {
            keep_tidying(registry, own)
        }));
    }

    /// Why the catalog does not take this process's node, unless the cause is an outage.
    pub fn own_node_refusal(&self) -> Option<ApiError> {
        self.own.as_ref()?.progress.borrow().refusal()
    }

    /// Fails if this process's node is another's in `catalog` (OneOwner).
    pub(crate) fn check_owner(&self, catalog: &Catalog) -> Result<(), ApiError> {
        let Some(Local { node: own, .. }) = &self.own else { return Ok(()) };
        let Some(found) = catalog.node(&own.name).filter(|found| found.member != own.member) else {
            return Ok(());
        };
        let liveness = catalog.check(&Key::new(&found.name, LIVENESS_CHECK));
        let has_failed = liveness.is_some_and(|check| check.status == Status::Critical);
        let owner = match found.member {
            Some(id) if self.will_remove_node_of(id) => {
                let what = format!("the node {:?} still belongs to the removed member {id:x}", own.name);
                return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, AWAITS_TAKEOVER, what));
            }
            Some(id) => format!("the member {id:x}"),
            None if found.kind == NodeKind::Agent && !has_failed => "the agent".to_owned(),
            None => return Ok(()),
        };
        reached!("a node's name is taken");
        Err(ApiError::conflict(format_args!(
            "the node {:?} belongs to {owner} at {}",
            own.name, found.address
        )))
    }

    /// The same for a plan, which then commits only while the node keeps its owner.
    pub(crate) fn guard_owner(&self, txn: &mut Transaction<'_>) -> Result<(), ApiError> {
        if self.own.is_some() {
            txn.node(self.node_name());
        }
        self.check_owner(&txn.state().catalog)
    }

    /// An agent does not know the members. A mirror keeps the nodes of its source's members.
    fn will_remove_node_of(&self, member: u64) -> bool {
        let Backend::Member(host) = &self.backend else { return false };
        !is_listed(host, member) && host.system().is_ok_and(|system| !system.is_read_only())
    }

    fn host(&self) -> &Host {
        let Backend::Member(host) = &self.backend else { unreachable!("an agent has no member's node") };
        host
    }
}

async fn keep_tidying(registry: Arc<Registry>, own: Option<String>) {
    loop {
        let catalog = registry.wait_until(|_| true).await.catalog.clone();
        if let Err(error) = tidy(&registry, catalog, own.as_deref()).await {
            tracing::debug!(%error, "cannot update the members' nodes yet");
        }
        tokio::time::sleep(TIDY_EVERY).await;
    }
}

async fn tidy(registry: &Registry, catalog: Catalog, own: Option<&str>) -> Result<(), ApiError> {
    let host = registry.host();
    if host.system()?.is_read_only() {
        return Ok(());
    }
    // The shared node has the service `consul`, and is otherwise registered by the first request to a client port.
    if own.is_some() && catalog.node(CLUSTER_NODE).is_none() {
        registry.register_shared_node().await?;
    }
    let mut unlisted = Vec::new();
    for (name, member) in
        Vec::from_iter(catalog.nodes().filter_map(|node| Some((node.name.clone(), node.member?))))
    {
        if member == host.member_id() && own != Some(&name) {
            remove_orphan(registry, &name, member).await?;
        } else if member != host.member_id() && !is_listed(host, member) {
            unlisted.push((name, member));
        }
    }
    if unlisted.is_empty() {
        return Ok(());
    }
    // One delay serves all: after a restore on other members, every new member waits for one of these nodes.
    tokio::time::sleep(REMOVAL_DELAY).await;
    // The members are in another group, which may lag here and lack one that has just joined.
    host.keyspace(DEFAULT)?.barrier().await?;
    for (name, member) in unlisted {
        if !is_listed(host, member) {
            remove_orphan(registry, &name, member).await?;
        }
    }
    Ok(())
}

async fn remove_orphan(registry: &Registry, name: &str, member: u64) -> Result<(), ApiError> {
    planted!(OrphanedNodeStays => return Ok(()));
    let remove = |txn: &mut Transaction<'_>| {
        let has_same_owner = txn.node(name).is_some_and(|node| node.member == Some(member));
        Ok(has_same_owner && catalog::deregister_node(txn, name))
    };
    if registry.update(remove).await? {
        reached!("a node is removed because no member has it any more");
        tracing::info!(node = name, "removed a node that no member has any more");
    }
    Ok(())
}

fn is_listed(host: &Host, member: u64) -> bool {
    host.members().iter().any(|listed| listed.id.0 == member)
}
