//! Carries out the steps that `catalog` decides on, copies the version and the users to the groups that this member leads, and
//! publishes its zone and addresses.
//!
//! Every member runs it. While nothing differs from the catalog it only reads local state.

use std::time::Duration;

use catalog::{Group, GroupChange, GroupId, Member, Observation, Step};
use consensus::Change;
use futures_util::future::join_all;
use node::MemberContext;
use types::{NodeId, Wire};

use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;
use crate::group::RunningGroup;
use crate::leadership::NewGroups;

/// Between two passes: while there is nothing to do, and while there is.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
const BUSY_INTERVAL: Duration = Duration::from_millis(50);

/// Between two attempts to create the catalog for `--zone`.
const RAISE_INTERVAL: Duration = Duration::from_secs(5);

/// How long the source of a move keeps its vote at least: time to see the move in the catalog, and to answer the requests that it has taken.
const SOURCE_GRACE: Duration = Duration::from_millis(500);

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    if keyspaces.0.settings.zone.is_some() && keyspaces.check_not_byzantine().is_ok() {
        raise_for_zone(&keyspaces).await;
    }
    let mut new_groups = NewGroups::default();
    loop {
        let is_busy = pass(&keyspaces, &mut new_groups).await.unwrap_or_else(|error| {
            tracing::debug!("cannot reconcile the keyspaces now: {error}");
            false
        });
        let interval = if is_busy { BUSY_INTERVAL } else { IDLE_INTERVAL };
        tokio::time::timeout(interval, keyspaces.0.wake_reconciler.notified()).await.ok();
    }
}

/// Zones are kept in the catalog, so a member that has one needs a catalog.
async fn raise_for_zone(keyspaces: &Keyspaces) {
    keyspaces.default_store().wait_ready().await;
    let mut last_error = None;
    while let Err(error) = keyspaces.ensure_catalog().await {
        if last_error.replace(error.clone()).as_ref() != Some(&error) {
            tracing::warn!("--zone has no effect yet: {error}");
        }
        tokio::time::timeout(RAISE_INTERVAL, keyspaces.0.wake_reconciler.notified()).await.ok();
    }
}

/// Returns whether more is likely to be due soon.
async fn pass(keyspaces: &Keyspaces, new_groups: &mut NewGroups) -> Result<bool, KeyspaceError> {
    let default = keyspaces.default_store();
    if default.waiting().is_some() || !keyspaces.is_catalog_stored()? {
        return Ok(false);
    }
    keyspaces.raise_led_groups().await;
    let groups = keyspaces.groups();
    let outdated = groups.iter().filter(|group| group.is_leader() && group.has_old_users(default));
    let timeout = keyspaces.0.config.election_timeout;
    let copies: Vec<_> = outdated.map(|group| group.copy_users(default, timeout)).collect();
    join_all(copies).await; // one that fails is tried again in the next pass

    let (generation, glance) = keyspaces.glance()?;
    if publish_self(keyspaces, generation, &glance).await? || new_groups.hand_over(keyspaces, &glance).await {
        return Ok(true);
    }
    // Until it has heard from the others, the leader of group 0 does not know who is up, and plans nothing.
    let may_plan = keyspaces.knows_who_is_live(&glance.members);
    let leads = |id: GroupId| {
        (id != GroupId(0) || may_plan) && groups.iter().any(|group| group.id == id && group.is_leader())
    };
    let mut has_progressed = false;
    if !glance.steps(leads).is_empty() {
        let (generation, mut observation) = keyspaces.observe().await?;
        // A group that was bootstrapped since the glance may have to be handed over before it is marked as ready.
        observation.groups.retain(|id, _| glance.groups.contains_key(id));
        for step in observation.steps(leads) {
            has_progressed |= take(keyspaces, generation, step).await?;
        }
    }
    let is_changing = |group: &Group| !group.is_ready() || group.moving.is_some() && leads(group.id);
    let is_changing = glance.catalog.groups().any(|(_, group)| is_changing(group));
    Ok(has_progressed || is_changing || glance.catalog.leaving().is_some())
}

/// Records this member's zone and addresses. Returns whether the catalog lacked them.
async fn publish_self(
    keyspaces: &Keyspaces,
    generation: u64,
    glance: &Observation,
) -> Result<bool, KeyspaceError> {
    let (me, settings) = (keyspaces.default_store().id(), &keyspaces.0.settings);
    let next = glance.catalog.with_addresses(me, &settings.addresses).with_zone(me, settings.zone.as_deref());
    let is_due = next != glance.catalog && glance.members.iter().any(|member| member.id == me);
    if is_due {
        keyspaces.replace_catalog(generation, &next).await?;
    }
    Ok(is_due)
}

/// Returns whether the step took effect.
async fn take(keyspaces: &Keyspaces, generation: u64, step: Step) -> Result<bool, KeyspaceError> {
    let (id, change) = match step {
        Step::SetCatalog(next) => return keyspaces.replace_catalog(generation, &next).await,
        Step::Change(id, change) => (id, change),
    };
    let Some(group) = keyspaces.group(id) else { return Ok(false) };
    let timeout = keyspaces.0.config.election_timeout;
    if loses_vote(&change) == Some(group.node.replica_id()) && hand_over(&group, timeout).await {
        return Ok(false);
    }
    if matches!(change, GroupChange::Replace { .. }) {
        tokio::time::sleep(SOURCE_GRACE).await;
    }
    let outcome = group.node.reconfigure(&consensus_changes(&change), timeout).await;
    match outcome {
        Ok(()) => {
            tracing::info!(keyspace = group.keyspace, group = id.0, ?change, "changed the members of a group")
        }
        Err(error) => {
            tracing::debug!(keyspace = group.keyspace, group = id.0, ?change, "not changed yet: {error}")
        }
    }
    Ok(outcome.is_ok())
}

/// A leader that is about to lose its vote lets its successor make the change, which disturbs no request. Returns whether it has one.
async fn hand_over(group: &RunningGroup, timeout: Duration) -> bool {
    group.is_leader() && group.node.transfer_leadership(None, timeout).await.is_ok()
}

fn loses_vote(change: &GroupChange) -> Option<NodeId> {
    match change {
        GroupChange::Demote(voter)
        | GroupChange::Remove(voter)
        | GroupChange::Replace { remove: voter, .. }
        | GroupChange::Swap { demote: voter, .. } => Some(*voter),
        GroupChange::AddLearner(_)
        | GroupChange::Promote(_)
        | GroupChange::RemoveLearner(_)
        | GroupChange::Describe(_) => None,
    }
}

fn consensus_changes(change: &GroupChange) -> Vec<Change> {
    let context = |member: &Member| MemberContext::at(member.peer_urls.clone()).to_bytes();
    match *change {
        GroupChange::AddLearner(ref member) => {
            vec![Change::AddLearner { node: member.id, context: context(member) }]
        }
        GroupChange::Describe(ref member) => {
            vec![Change::Describe { node: member.id, context: context(member) }]
        }
        GroupChange::Promote(node) => vec![Change::Promote { node }],
        GroupChange::Demote(node) => vec![Change::Demote { node }],
        GroupChange::Remove(node) => vec![Change::Remove { node }],
        // The promotion never takes effect. It is refused for a voter, and the removal with it.
        GroupChange::RemoveLearner(node) => vec![Change::Promote { node }, Change::Remove { node }],
        GroupChange::Replace { promote, remove } => {
            vec![Change::Promote { node: promote }, Change::Remove { node: remove }]
        }
        GroupChange::Swap { promote, demote } => {
            vec![Change::Promote { node: promote }, Change::Demote { node: demote }]
        }
    }
}
