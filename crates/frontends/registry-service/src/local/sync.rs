//! Makes the catalog's rows of an agent's node equal to the agent's own, whichever side has changed.
//!
//! As in Consul, the agent undoes what is edited in the catalog, but for tags that others may override.
//!
//! An instance is written together with its checks, so it is never listed without them. One that the members refuse holds up no other.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use etcd_machine::Revision;
use futures_util::future::join_all;
use http::StatusCode;
use registry_catalog::{Catalog, Check, Instance, Key, Row, RowKey, Status};
use service_kit::ApiError;
use sim_hooks::knob;

use super::Local;
use crate::handle::{Registry, wait_for};
use crate::member_node::{AWAITS_TAKEOVER, TAKEOVER_WAIT_MAX};
use crate::state::catalog::{self, LIVENESS_CHECK};
use crate::state::{State, Transaction};

const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Limits the work on a busy catalog, and the writes when another client keeps changing this node's rows.
const REPAIR_PAUSE: Duration = Duration::from_millis(250);
/// How long a request waits for the catalog while the members are thought to be reachable.
const WAIT_MAX: Duration = Duration::from_secs(5);
knob! {
    /// How many instances are copied at once.
    const COMMITS_IN_FLIGHT: usize = 16, simulated: 1..=2;
}

/// The outcome of the latest round.
#[derive(Clone, Default)]
pub(crate) struct Progress {
    /// The local revision that it tried to copy; 0 before the first round.
    revision: Revision,
    error: Option<ApiError>,
    /// Whether the results of an earlier process have been replaced in the catalog.
    pub has_replaced_old_results: bool,
}

impl Progress {
    /// The error of the round, unless it was an outage.
    pub fn refusal(&self) -> Option<ApiError> {
        self.error.clone().filter(|error| !is_outage(error))
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(registry: &Registry, local: &Local) {
    let mut copied_tags = tags(&local.state().catalog, registry.node_name());
    loop {
        let (own, remote, names) = (local.state(), registry.loaded().unwrap_or_default(), registry.names());
        let error = round(registry, local, &mut copied_tags).await.err();
        let has_failed = error.is_some();
        let is_clean = registry
            .loaded()
            .is_some_and(|now| !has_false_health(&local.state().catalog, &now.catalog, registry.node_name()));
        local.progress.send_modify(|progress| {
            match (&progress.error, &error) {
                (None, Some(error)) => {
                    tracing::warn!(%error, "cannot copy this node's services to the catalog yet")
                }
                (Some(_), None) => tracing::info!("this node's services are in the catalog"),
                _ => {}
            }
            progress.has_replaced_old_results |= is_clean || !has_failed;
            (progress.revision, progress.error) = (own.revision(), error);
        });
        let own_changed = wait_for(&local.states, |now| last_change(now) > own.revision());
        let remote_changed = async {
            tokio::time::sleep(REPAIR_PAUSE).await;
            registry
                .wait_until(|now| {
                    now.catalog.indexes() != remote.catalog.indexes() || registry.names() != names
                })
                .await
        };
        tokio::select! {
            _ = own_changed => {}
            _ = remote_changed => {}
            () = tokio::time::sleep(RETRY_PAUSE), if has_failed => {}
        }
    }
}

/// Waits for a round that covers a local revision, unless no member is reachable. Returns the members' refusal, if there was one.
pub(crate) async fn wait(local: &Local, revision: Revision) -> Option<ApiError> {
    let mut progress = local.progress.subscribe();
    let is_over =
        |progress: &Progress| progress.revision >= revision || progress.error.as_ref().is_some_and(is_outage);
    tokio::time::timeout(WAIT_MAX, progress.wait_for(is_over)).await.ok()?.ok()?.refusal()
}

/// Waits while the node is still that of the member which this one has replaced. Only what needs the node waits, and no read does.
pub(crate) async fn wait_for_takeover(local: &Local) {
    let mut progress = local.progress.subscribe();
    let is_over =
        |progress: &Progress| progress.error.as_ref().is_none_or(|error| error.code != AWAITS_TAKEOVER);
    // After the limit the request goes on as in any other outage.
    tokio::time::timeout(TAKEOVER_WAIT_MAX, progress.wait_for(is_over)).await.ok();
}

/// Lets a client find its change in the catalog, or tells it why the members refuse it.
pub(crate) async fn confirm(registry: &Registry, local: &Local, before: &State) -> Result<(), ApiError> {
    let (after, node) = (local.state(), registry.node_name());
    let revision = last_change(&after);
    if revision <= before.revision() {
        return Ok(());
    }
    wait_for_takeover(local).await;
    let Some(refusal) = wait(local, revision).await else {
        return Ok(());
    };
    let pending = differing(&after.catalog, &registry.catalog().unwrap_or_default(), node);
    if pending.is_disjoint(&differing(&after.catalog, &before.catalog, node)) {
        return Ok(());
    }
    Err(ApiError {
        message: format!("{refusal}; the agent has kept the change, and will try again"),
        ..refusal
    })
}

/// The latest local revision that needs a round. Registering the same again does, because the catalog may have lost the instance.
fn last_change(own: &State) -> Revision {
    let tables = own.catalog.indexes();
    own.uncopied.values().copied().fold(tables.nodes.max(tables.instances).max(tables.checks), Revision::max)
}

fn is_outage(error: &ApiError) -> bool {
    error.status.is_server_error() && error.status != StatusCode::INSUFFICIENT_STORAGE
}

/// The tags that others may override, by instance.
type Tags = HashMap<Key, Vec<String>>;

fn tags(own: &Catalog, node: &str) -> Tags {
    let overridable = own.instances_on(node).filter(|instance| instance.enable_tag_override);
    overridable.map(|instance| (instance.key(), instance.tags.clone())).collect()
}

async fn round(registry: &Registry, local: &Local, copied_tags: &mut Tags) -> Result<(), ApiError> {
    let name = registry.node_name();
    // After a failure the copy may lack a commit whose answer was lost.
    let has_failed = local.progress.borrow().error.is_some();
    let before = local.state();
    // A stale copy must not be mistaken for proof that a definition was copied.
    let is_idle = |remote: &State| {
        before.uncopied.is_empty() && differing(&before.catalog, &remote.catalog, name).is_empty()
    };
    let remote = match registry.loaded() {
        Some(remote) if !has_failed && is_idle(&remote) => remote,
        _ => registry.latest().await?,
    };
    registry.check_owner(&remote.catalog)?;
    let own = local
        .change(|rows| {
            rows.names = (*registry.names()).clone();
            rows.adopt(&remote.catalog);
            rows.list_files();
            rows.inherit_results(&remote.catalog);
            rows.apply(|txn| take_overridden_tags(txn, &remote.catalog, copied_tags));
            Ok(rows.state.catalog.clone())
        })
        .await?;
    let node = own.node(name).expect("the agent's node is never deleted locally");
    let has_node = remote.catalog.node(name).is_some_and(|found| found.value == node.value);
    let mut outcome = Ok(());
    if !has_node || remote.catalog.check(&Key::new(name, LIVENESS_CHECK)).is_none() {
        registry
            .update(|txn| {
                registry.guard_owner(txn)?;
                catalog::register_own_node(txn, node);
                Ok(())
            })
            .await?;
    }
    let pending = Vec::from_iter(differing(&own, &remote.catalog, name));
    let mut refused = BTreeSet::new();
    // A failing check of the node comes first, because it applies to the instances.
    let (of_node, of_instances) = pending.split_at(pending.partition_point(|key| key.id.is_empty()));
    for batch in std::iter::once(of_node).chain(of_instances.chunks(COMMITS_IN_FLIGHT.get())) {
        let mut commits = Vec::new();
        for key in batch {
            commits.push(copy(registry, &own, key));
        }
        for (key, result) in batch.iter().zip(join_all(commits).await) {
            match result {
                Err(error) if is_outage(&error) => return Err(error),
                Err(error) => {
                    refused.insert(&key.id);
                    outcome = outcome.and(Err(error));
                }
                Ok(()) => {}
            }
        }
    }
    mark_copied(local, before.revision(), &refused).await?;
    if outcome.is_ok() {
        *copied_tags = tags(&own, name);
    }
    outcome
}

async fn mark_copied(local: &Local, until: Revision, refused: &BTreeSet<&String>) -> Result<(), ApiError> {
    let remains = |(id, revision): &(String, Revision)| *revision > until || refused.contains(id);
    local
        .change(|rows| {
            rows.state.uncopied =
                std::mem::take(&mut rows.state.uncopied).into_iter().filter(remains).collect();
            Ok(())
        })
        .await
}

/// `EnableTagOverride`: the catalog's tags win, unless the agent's have changed since it last copied them.
fn take_overridden_tags(txn: &mut Transaction<'_>, remote: &Catalog, copied_tags: &Tags) {
    for (key, copied) in copied_tags {
        if let (Some(own), Some(theirs)) = (txn.instance(key), remote.instance(key))
            && own.enable_tag_override
            && own.tags == *copied
            && own.tags != theirs.tags
        {
            txn.put(&Row::Instance(Instance { tags: theirs.tags.clone(), ..Instance::clone(own) }));
        }
    }
}

/// The instances that differ, in themselves or in a check. The empty id stands for the node's own checks.
fn differing(a: &Catalog, b: &Catalog, node: &str) -> BTreeSet<Key> {
    let mut found = BTreeSet::new();
    for (one, other) in [(a, b), (b, a)] {
        for instance in one.instances_on(node) {
            if other.instance(&instance.key()).is_none_or(|twin| twin.value != instance.value) {
                found.insert(instance.key());
            }
        }
        for check in one.checks_on(node).filter(|check| check.id != LIVENESS_CHECK) {
            if other.check(&check.key()).is_none_or(|twin| twin.value != check.value) {
                found.insert(Key::new(node, &check.instance));
            }
        }
    }
    found
}

/// Whether no TTL has run out unnoticed, as it may have just after a pause, and the catalog has no better results than the agent.
pub(crate) fn is_current(own: &State, remote: &Catalog, node: &str) -> bool {
    let now = os::since_boot();
    let is_overdue = own.catalog.checks_on(node).any(|check| {
        check.status != Status::Critical && own.ttl_expiries.get(&check.id).is_some_and(|at| *at <= now)
    });
    !is_overdue && !has_false_health(&own.catalog, remote, node)
}

/// Whether the catalog has a better result for some check than the agent has.
fn has_false_health(own: &Catalog, remote: &Catalog, node: &str) -> bool {
    let mut checks = remote.checks_on(node).filter(|check| check.id != LIVENESS_CHECK);
    checks.any(|check| own.check(&check.key()).is_none_or(|known| check.status < known.status))
}

async fn copy(registry: &Registry, own: &Catalog, key: &Key) -> Result<(), ApiError> {
    let plan = |txn: &mut Transaction<'_>| {
        txn.node(&key.node).ok_or_else(|| ApiError::unavailable("this node was just deregistered"))?;
        registry.guard_owner(txn)?;
        match (own.instance(key), txn.instance(key)) {
            (None, None) => {}
            (None, Some(_)) => txn.delete(&RowKey::Instance(key.clone())),
            (Some(own), Some(theirs)) if own.value == theirs.value => {}
            (Some(own), _) => txn.put(&Row::Instance(Instance::clone(own))),
        }
        let checks = own.checks_of(key).chain(txn.state().catalog.checks_of(key));
        for key in checks.filter(|check| check.id != LIVENESS_CHECK).map(|check| check.key()) {
            match (own.check(&key), txn.check(&key)) {
                (None, _) => txn.delete(&RowKey::Check(key)),
                (Some(own), Some(theirs)) if own.value == theirs.value => {}
                (Some(own), _) => txn.put(&Row::Check(Check::clone(own))),
            }
        }
        Ok(())
    };
    registry.update(plan).await
}
