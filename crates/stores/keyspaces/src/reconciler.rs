//! Carries out the steps that `catalog` decides on, copies the version and the users to the groups that this member leads, and
//! publishes its zone and addresses.
//!
//! Every member runs it. It reads only local state, and wakes only the groups that differ from the catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use consensus::Change;
use futures_util::future::join_all;
use keyspace_catalog::{Catalog, Group, GroupChange, GroupId, Keyspace, Member, Observation, Reason, Step};
use node::MemberContext;
use sim_hooks::{knob, planted, reached};
use types::{NodeId, Slot, Wire};

use crate::actions::PastAction;
use crate::bootstrap;
use crate::cluster::{Keyspaces, find_group};
use crate::drain::GRACE;
use crate::error::KeyspaceError;
use crate::group::RunningGroup;
use crate::invariants::assert_step;
use crate::leadership::NewGroups;
use crate::observe::is_voter;

knob! {
    /// Between two passes while there is nothing to do.
    const IDLE_INTERVAL: Duration = Duration::from_millis(500), simulated: Duration::from_millis(200)..=Duration::from_millis(400);
}

/// Between two passes while there is.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);

/// Between two attempts to create the catalog for `--zone`.
const RAISE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a copy waits for the checkpoint that it should start from.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(3);

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    if keyspaces.0.settings.zone.is_some() && keyspaces.check_not_byzantine().is_ok() {
        raise_for_zone(&keyspaces).await;
    }
    let (mut new_groups, mut back_since) = (NewGroups::default(), None);
    loop {
        let is_busy = pass(&keyspaces, &mut new_groups, &mut back_since).await.unwrap_or_else(|error| {
            tracing::debug!("cannot reconcile the keyspaces now: {error}");
            false
        });
        let interval = keyspaces.scaled(if is_busy { BUSY_INTERVAL } else { IDLE_INTERVAL.get() });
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
async fn pass(
    keyspaces: &Keyspaces,
    new_groups: &mut NewGroups,
    back_since: &mut Option<Instant>,
) -> Result<bool, KeyspaceError> {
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
    if publish_self(keyspaces, generation, &glance).await? {
        return Ok(true);
    }
    if bootstrap::restart_blocked(keyspaces, &glance.catalog).await? {
        return Ok(true);
    }
    // The pass goes on, so that new groups are marked as ready a few at a time, and before they fall asleep.
    let mut has_progressed = new_groups.hand_over(keyspaces, &glance).await;
    if keyspaces.may_return(&glance.catalog, back_since) {
        if keyspaces.replace_catalog(generation, &glance.catalog.with_returned(default.id())).await? {
            tracing::info!("this member counted as dead, and takes replicas again");
            reached!("a member that counted as dead is back");
            let what = format!("let {} take replicas again", keyspaces.name_of(default.id()));
            keyspaces.record_actions(vec![PastAction::now(what, "it counted as dead, and is back")]).await;
        }
        return Ok(true);
    }
    // Until it has heard from the others, the leader of group 0 does not know who is up, and plans nothing.
    let may_plan = keyspaces.knows_who_is_live(&glance.members);
    let leads = |id: GroupId| {
        (id != GroupId(0) || may_plan) && find_group(&groups, id).is_some_and(|group| group.is_leader())
    };
    let due = glance.steps(leads);
    if !due.is_empty() {
        let changed: BTreeSet<_> = due.iter().filter_map(changed_group).collect();
        let is_wanted = |keyspace: &Keyspace, group: &Group| {
            let is_left = glance.catalog.leaving().is_some() && !keyspace.is_placed();
            // A group that was bootstrapped since the glance may have to be handed over before it is marked as ready.
            glance.groups.contains_key(&group.id)
                && (!group.is_ready() || group.moving.is_some() || is_left || changed.contains(&group.id))
        };
        let (generation, mut observation) = keyspaces.observe(&is_wanted).await?;
        observation.signals.are_rings_filled =
            leads(GroupId(0)) && keyspaces.are_rings_filled(&observation).await;
        planted!(ReplacementNeverVotes => crate::planted::take_learners_for_voters(&mut observation));
        // The changes of one group are taken in order, and those of different groups side by side.
        let mut by_group: BTreeMap<Option<GroupId>, Vec<Step>> = BTreeMap::new();
        for step in observation.steps(leads) {
            assert_step(&observation, &step);
            by_group.entry(changed_group(&step)).or_default().push(step);
        }
        let seen = (generation, &observation.catalog);
        let runs: Vec<_> = by_group.into_values().map(|steps| take_all(keyspaces, seen, steps)).collect();
        for outcome in join_all(runs).await {
            has_progressed |= outcome?;
        }
    }
    let is_changing = |group: &Group| !group.is_ready() || group.moving.is_some() && leads(group.id);
    let is_changing = glance.catalog.groups().any(|(_, group)| is_changing(group));
    Ok(has_progressed || is_changing || glance.catalog.leaving().is_some())
}

fn changed_group(step: &Step) -> Option<GroupId> {
    if let Step::Change(group, _) = step { Some(*group) } else { None }
}

/// Records this member's zone and addresses, and converts the catalog to rows after an upgrade. Returns whether any of that was due.
async fn publish_self(
    keyspaces: &Keyspaces,
    generation: u64,
    glance: &Observation,
) -> Result<bool, KeyspaceError> {
    let (me, settings) = (keyspaces.default_store().id(), &keyspaces.0.settings);
    let next = keyspaces.with_own_addresses(&glance.catalog).with_zone(me, settings.zone.as_deref());
    let next = next.with_rows();
    let is_due = next != glance.catalog && glance.members.iter().any(|member| member.id == me);
    if is_due {
        keyspaces.replace_catalog(generation, &next).await?;
    }
    Ok(is_due)
}

/// Returns whether any of the steps took effect.
async fn take_all(
    keyspaces: &Keyspaces,
    seen: (u64, &Catalog),
    steps: Vec<Step>,
) -> Result<bool, KeyspaceError> {
    let mut has_progressed = false;
    for step in steps {
        has_progressed |= take(keyspaces, seen, step).await?;
    }
    Ok(has_progressed)
}

/// Returns whether the step, which follows from the catalog of `generation`, took effect.
async fn take(
    keyspaces: &Keyspaces,
    (generation, catalog): (u64, &Catalog),
    step: Step,
) -> Result<bool, KeyspaceError> {
    let (id, change) = match step {
        Step::SetCatalog(next) => {
            let is_replaced = keyspaces.replace_catalog(generation, &next).await?;
            reached!("a step of the reconciler loses the race for the catalog", if !is_replaced);
            if is_replaced {
                keyspaces.record_actions(keyspaces.log_decisions(catalog, &next)).await;
            }
            return Ok(is_replaced);
        }
        Step::Change(id, change) => (id, change),
    };
    let Some(group) = keyspaces.group(id) else { return Ok(false) };
    let timeout = keyspaces.0.config.election_timeout;
    if matches!(change, GroupChange::Remove(_)) {
        if catalog.group(id).is_some_and(|(_, listed)| listed.moving.is_some()) {
            tokio::time::sleep(GRACE).await;
        }
        if !may_rebuild(keyspaces, catalog, &group).await {
            return Ok(false);
        }
    }
    if loses_vote(&change) == Some(group.node.replica_id()) && hand_over(&group, timeout).await {
        reached!("a leader hands over before it loses its vote");
        return Ok(false);
    }
    if matches!(change, GroupChange::AddLearner(_)) && id != GroupId(0) {
        truncate_log_for_copy(keyspaces, &group).await;
    }
    let mut drain = None;
    if matches!(change, GroupChange::Replace { .. }) {
        match successor_of_sole_replica(catalog, id).filter(|_| group.handle.needs_drain()) {
            // Clients wait during the drain, so it must not be repeated throughout a long copy.
            Some(successor) if !group.node.is_in_sync(successor) => return Ok(false),
            Some(_) => drain = Some(keyspaces.drain_replicas(vec![group.clone()]).await),
            None => tokio::time::sleep(GRACE).await,
        }
    }
    let outcome = group.node.reconfigure(&consensus_changes(&change), timeout).await;
    match outcome {
        Ok(()) => {
            if let Some(drain) = drain {
                drain.make_final();
            }
            let is_vote = id == GroupId(0) || matches!(change, GroupChange::Swap { .. });
            let reason = if is_vote {
                Some(catalog.vote_reason(loses_vote(&change)))
            } else {
                catalog.move_reason(id)
            };
            let reason = reason.map(|reason| reason.to_string());
            tracing::info!(
                keyspace = group.keyspace,
                group = id.0,
                ?change,
                reason,
                "changed the members of a group"
            );
            if let (GroupId(0), GroupChange::Swap { promote, demote }) = (id, &change) {
                let what = format!(
                    "moved a vote from {} to {}",
                    keyspaces.name_of(*demote),
                    keyspaces.name_of(*promote)
                );
                keyspaces.record_actions(vec![PastAction::now(what, reason.unwrap_or_default())]).await;
            }
        }
        Err(error) => {
            tracing::debug!(keyspace = group.keyspace, group = id.0, ?change, "not changed yet: {error}")
        }
    }
    Ok(outcome.is_ok())
}

/// The member that the only replica of a group is moving to.
fn successor_of_sole_replica(catalog: &Catalog, id: GroupId) -> Option<NodeId> {
    let (_, group) = catalog.group(id).filter(|(_, group)| group.replicas.len() == 1)?;
    Some(group.moving?.to?.member)
}

/// A replica is dropped for a rebuild only while the other voters are a quorum without it. Any other removal must end regardless.
async fn may_rebuild(keyspaces: &Keyspaces, catalog: &Catalog, group: &RunningGroup) -> bool {
    let is_rebuild = matches!(catalog.move_reason(group.id), Some(Reason::Broken | Reason::Operator));
    let moving = catalog.group(group.id).and_then(|(_, listed)| listed.moving);
    let Some(source) = moving.filter(|_| is_rebuild).and_then(|moving| moving.from) else { return true };
    let voters = group.node.members().into_iter().filter(is_voter).map(|voter| voter.id);
    let others: Vec<_> = voters.filter(|voter| *voter != source.member).collect();
    let count = others.len();
    catalog.leaving().is_some() || 2 * keyspaces.dependable(others).await.len() > count
}

/// `--move-rate` paces only checkpoints: the log must reach a new replica as fast as clients write, or its copy would never end. So a
/// large shard whose log is still whole takes a checkpoint first, and is copied as that.
async fn truncate_log_for_copy(keyspaces: &Keyspaces, group: &RunningGroup) {
    let is_whole = || group.node.replication().first <= Slot(1);
    let bytes = keyspaces.shard_loads().get(&group.id).map_or(0, |load| load.bytes);
    if is_whole() && budget::transfers::needs_pacing(bytes) && budget::disk::shortage(bytes).is_none() {
        group.node.free_space();
        timing::wait_until(CHECKPOINT_WAIT, BUSY_INTERVAL, || !is_whole()).await;
    }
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
