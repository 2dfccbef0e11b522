//! Hands the groups that this member leads to members that reach more of the others, have a better disk, commit more quickly, or
//! that the catalog prefers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use consensus::Standing;
use futures_util::StreamExt;
use keyspace_catalog::{Catalog, GroupId, Observation};
use sim_hooks::knob;
use types::NodeId;

use crate::cluster::{Keyspaces, find_group};
use crate::group::RunningGroup;
use crate::scale::{LISTED_GROUPS_MAX, few_at_a_time};

/// Election timeouts between a transfer that failed and the next attempt. Writes wait during each.
const RETRY_TIMEOUTS: u32 = 10;

knob! {
    /// The rest waits for the next round, so that no transfer rests on an old choice.
    const TRANSFERS_PER_ROUND: usize = 128, simulated: 2..=8;
}

const PREFERRED: &str = "the catalog ranks it higher";

struct Transfer {
    group: Arc<RunningGroup>,
    to: NodeId,
    reason: &'static str,
}

/// Hands a new group to its preferred leader before it is marked as ready, so that no client sees the first transfer.
#[derive(Default)]
pub(crate) struct NewGroups {
    /// Each is tried once: the preferred member may refuse, or hand it back.
    tried: BTreeSet<GroupId>,
}

impl NewGroups {
    /// Returns whether a transfer was tried.
    pub(crate) async fn hand_over(&mut self, keyspaces: &Keyspaces, glance: &Observation) -> bool {
        let is_new = |id: &GroupId| glance.catalog.group(*id).is_some_and(|(_, group)| !group.is_ready());
        self.tried.retain(is_new);
        let mut due = Vec::new();
        for group in glance.groups.keys().filter(|id| is_new(id)).filter_map(|id| keyspaces.group(*id)) {
            let preferred = glance.catalog.group(group.id).and_then(|(_, listed)| listed.preferred_leader);
            if let Some(to) = preferred.filter(|to| *to != group.node.id() && self.tried.insert(group.id)) {
                due.push(Transfer { group, to, reason: PREFERRED });
            }
        }
        transfer_all(keyspaces, &due).await;
        !due.is_empty()
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    let timeout = keyspaces.0.config.election_timeout;
    keyspaces.wait_to_take_part().await;
    // When each group that this member leads may be handed over. A new leader waits, because its catalog may be older than the last one's.
    let mut not_before: BTreeMap<GroupId, Instant> = BTreeMap::new();
    loop {
        let (mut led, catalog, now) = (keyspaces.groups(), keyspaces.catalog(), Instant::now());
        led.retain(|group| group.is_leader());
        not_before.retain(|id, _| find_group(&led, *id).is_some());
        led.retain(|group| now >= *not_before.entry(group.id).or_insert(now + timeout));
        let slow = keyspaces.slow_members();
        let due: Vec<_> = led
            .into_iter()
            .filter_map(|group| choose(&keyspaces, &catalog, &slow, group))
            .take(TRANSFERS_PER_ROUND.get())
            .collect();
        transfer_all(&keyspaces, &due).await;
        not_before.extend(due.iter().map(|it| (it.group.id, Instant::now() + RETRY_TIMEOUTS * timeout)));
        let pause = if due.is_empty() { keyspaces.scaled(timeout / 2) } else { timeout / 2 };
        drop(due); // it keeps the replicas' files open
        tokio::time::sleep(pause).await;
    }
}

async fn transfer_all(keyspaces: &Keyspaces, transfers: &[Transfer]) {
    let is_listed = transfers.len() <= LISTED_GROUPS_MAX;
    let jobs = transfers.iter().map(|transfer| transfer.run(keyspaces, is_listed)).collect();
    let outcomes: Vec<bool> = few_at_a_time(jobs).collect().await;
    if !is_listed {
        let groups = outcomes.iter().filter(|is_done| **is_done).count();
        tracing::info!(groups, failed = outcomes.len() - groups, "handed leaderships to preferred members");
    }
}

impl Transfer {
    /// Returns whether the group has its new leader.
    async fn run(&self, keyspaces: &Keyspaces, is_logged: bool) -> bool {
        let Transfer { group, to, reason } = self;
        let outcome = group.node.transfer_leadership(Some(*to), keyspaces.0.config.election_timeout).await;
        let (keyspace, group) = (&group.keyspace, group.id.0);
        match &outcome {
            _ if !is_logged => {}
            Ok(()) => tracing::info!(keyspace, group, %to, reason, "handed leadership to a preferred member"),
            Err(error) => tracing::info!(keyspace, group, %to, "leadership was not handed over: {error}"),
        }
        outcome.is_ok()
    }
}

/// The transfer to a member that should lead instead of this one, if there is any.
fn choose(
    keyspaces: &Keyspaces,
    catalog: &Catalog,
    slow: &[NodeId],
    group: Arc<RunningGroup>,
) -> Option<Transfer> {
    let (me, now) = (group.node.id(), Instant::now());
    let broken_links = |member| keyspaces.census().broken_links(member, now);
    // A broken link stops a member's clients, and a slow disk only delays them.
    let handicap = |member| 2 * broken_links(member) + usize::from(keyspaces.is_disk_avoided(member));
    // Nearly always the catalog alone shows that nobody is better, and the group's members need not be read.
    if let Some((_, listed)) = catalog.group(group.id) {
        let hosts: Vec<_> = listed.all_replicas().map(|replica| replica.member).collect();
        catalog.better_leader(group.id, me, &hosts, slow, handicap)?;
    }
    let voters = group.node.members().into_iter().filter(|member| member.standing == Standing::Voter);
    let fit: Vec<_> =
        voters.map(|voter| voter.id).filter(|voter| keyspaces.is_fit_to_lead(*voter, group.id)).collect();
    let to = catalog.better_leader(group.id, me, &fit, slow, handicap)?;
    let reason = if broken_links(to) < broken_links(me) {
        "it reaches more members"
    } else if handicap(to) < handicap(me) {
        "this member's disk is slow or short"
    } else if slow.contains(&me) && !slow.contains(&to) {
        "this member's commits are slow"
    } else {
        PREFERRED
    };
    Some(Transfer { group, to, reason })
}
