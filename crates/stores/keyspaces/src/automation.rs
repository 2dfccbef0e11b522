//! An operator's controls of automatic repair and balancing, a dead member's return, and the log of what the cluster does unasked.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use keyspace_catalog::{Action, Catalog, CatalogError, Mode, Observation, Plan, Reason, Signals, Topology};
use node::Storage;
use types::{NodeId, WallTime};

use crate::actions::PastAction;
use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;
use crate::scale::LISTED_GROUPS_MAX;

/// Election timeouts for which a dead member must have served before it takes replicas again. One in a crash loop never does.
const RETURN_TIMEOUTS: u32 = 5;

/// The cluster as the planner on this member sees it.
#[derive(Clone, Debug)]
pub struct Outlook {
    /// The catalog and the members.
    pub topology: Topology,
    /// The members that seem to be up.
    pub live: BTreeSet<NodeId>,
    /// What has been measured.
    pub signals: Signals,
}

impl Outlook {
    /// What the planner would do if every member that is not dead were up.
    pub fn plan(&self) -> Plan {
        let Topology { catalog, members } = &self.topology;
        let up = members.iter().map(|member| member.id).filter(|id| !catalog.is_dead(*id)).collect();
        self.topology.plan_with(&up, &Signals { lacks_sizes: false, ..self.signals.clone() })
    }
}

impl Keyspaces {
    /// Adds what this member has heard and measured to a topology.
    pub fn outlook(&self, topology: Topology) -> Outlook {
        let live = self.live(&topology.members);
        Outlook { signals: self.signals(&topology.catalog, &live), live, topology }
    }

    /// This member's `--replace-dead-after`.
    pub fn replace_dead_after(&self) -> Option<Duration> {
        self.0.settings.replace_dead_after
    }

    /// Sets how much the cluster does unasked.
    ///
    /// # Errors
    /// The cluster runs PBFT, or group 0 is not available.
    pub fn set_mode(&self, mode: Mode) -> BoxFuture<'_, Result<(), KeyspaceError>> {
        Box::pin(async move {
            self.check_not_byzantine()?;
            self.update_catalog(|catalog, _| Ok::<_, CatalogError>(catalog.clone().with_mode(mode)))
                .await
                .map(drop)
        })
    }

    /// Leaves a member its replicas for `time` from now, even if it is down. Zero ends that. Returns when it ends.
    ///
    /// # Errors
    /// There is no such member, the cluster runs PBFT, or group 0 is not available.
    pub fn set_maintenance(
        &self,
        member: NodeId,
        time: Duration,
    ) -> BoxFuture<'_, Result<Option<WallTime>, KeyspaceError>> {
        Box::pin(async move {
            self.check_not_byzantine()?;
            let until = (!time.is_zero()).then(|| from_now(time));
            self.update_catalog(|catalog, members| {
                catalog.clone().with_maintenance(member, until, members).map_err(CatalogError::from)
            })
            .await?;
            Ok(until)
        })
    }

    /// Notes that a member which is about to be added as a learner is a standby, so that the cluster finishes adding it whatever
    /// crashes.
    ///
    /// # Errors
    /// Group 0 is not available.
    pub fn announce_standby(&self, member: NodeId) -> BoxFuture<'_, Result<(), KeyspaceError>> {
        Box::pin(async move {
            self.update_catalog(|catalog, _| {
                Ok::<_, CatalogError>(catalog.clone().with_announced_standby(member))
            })
            .await
            .map(drop)
        })
    }

    /// Whether this member counts as dead, and may take replicas again. `back_since` is kept between calls.
    pub(crate) fn may_return(&self, catalog: &Catalog, back_since: &mut Option<Instant>) -> bool {
        let me = self.0.default.id();
        let is_in_order = self.0.default.is_serving() && !self.is_disk_hung();
        if !catalog.is_dead(me) || !is_in_order || catalog.mode() == Mode::Paused {
            *back_since = None;
            return false;
        }
        let has_old_rows = catalog.keyspaces().iter().any(|keyspace| {
            let left = keyspace
                .ring
                .as_ref()
                .filter(|ring| !ring.hosts.contains(&me) && !ring.handing_over.contains(&me));
            match (left, self.model(&keyspace.model), &self.0.config.storage) {
                (Some(ring), Some(model), Storage::Directory(data_dir)) => {
                    model.holds_ring(data_dir, ring.id)
                }
                _ => false,
            }
        });
        back_since.get_or_insert_with(Instant::now).elapsed()
            >= RETURN_TIMEOUTS * self.0.config.election_timeout
            && !has_old_rows
    }

    /// Whether no member is still copying a ring, if that matters because a dead member may be dropped from one.
    pub(crate) async fn are_rings_filled(&self, seen: &Observation) -> bool {
        let mut hosts =
            seen.catalog.keyspaces().iter().filter_map(|it| it.ring.as_ref()).flat_map(|ring| &ring.hosts);
        match hosts.find(|host| seen.catalog.is_dead(**host)) {
            Some(dead) => {
                self.check_rings_are_filled(&seen.catalog, *dead, |it| seen.live.contains(&it)).await.is_ok()
            }
            None => false,
        }
    }

    /// Logs what the planner has decided between two catalogs. Returns that for the history, but for its choices of leaders.
    pub(crate) fn log_decisions(&self, before: &Catalog, after: &Catalog) -> Vec<PastAction> {
        let mut actions = Vec::new();
        let name = |member: Option<NodeId>| member.map(|member| self.name_of(member));
        for dead in after.dead().iter().filter(|member| !before.is_dead(**member)) {
            let silence = self.0.settings.replace_dead_after.unwrap_or_default();
            tracing::warn!(
                member = self.name_of(*dead),
                "nobody has heard a member for {silence:?}: its replicas and its vote go to others"
            );
            let what = format!("declared {} dead", self.name_of(*dead));
            actions.push(PastAction::now(what, format_args!("it was down for {silence:?}")));
        }
        for keyspace in after.keyspaces() {
            let earlier = before.keyspace(&keyspace.name).and_then(|it| it.ring.as_ref());
            let Some((earlier, ring)) = earlier.zip(keyspace.ring.as_ref()) else { continue };
            for dead in
                earlier.hosts.iter().filter(|host| after.is_dead(**host) && !ring.hosts.contains(host))
            {
                tracing::info!(
                    keyspace = keyspace.name,
                    member = self.name_of(*dead),
                    "the other members take over the keys of a dead one"
                );
                let what = format!("took {} out of keyspace {}", self.name_of(*dead), keyspace.name);
                actions.push(PastAction::now(what, Reason::Dead));
            }
        }
        actions.extend(self.cancellations(before, after, "its target is down, full or unable to run it"));
        let mut leaders = after.leaders_since(before);
        if leaders.len() > LISTED_GROUPS_MAX {
            tracing::info!(groups = leaders.len(), "chose other leaders");
            leaders.clear();
        }
        for action in after.moves_since(before).into_iter().chain(leaders) {
            match action {
                Action::Move { keyspace, shard, from, to, reason, .. } => {
                    tracing::info!(keyspace, shard, from = name(from), to = name(to), %reason, "moving a replica");
                    let what = self.describe_move(&format!("replica of {keyspace}/{shard}"), from, to);
                    actions.push(PastAction::now(format!("began to {what}"), reason));
                }
                Action::Leader { keyspace, shard, to, reason, .. } => {
                    tracing::info!(keyspace, shard, to = self.name_of(to), %reason, "chose another leader");
                }
                Action::Vote { .. } => {}
            }
        }
        actions
    }

    /// The moves that were cancelled between two catalogs, for the history.
    pub(crate) fn cancellations(&self, before: &Catalog, after: &Catalog, reason: &str) -> Vec<PastAction> {
        let is_cancelled =
            |catalog: &Catalog, id| catalog.group(id).and_then(|(_, it)| it.moving).map(|it| it.is_cancelled);
        let describe = |action| match action {
            Action::Move { keyspace, shard, group, from, to, .. }
                if [before, after].map(|catalog| is_cancelled(catalog, group))
                    == [Some(false), Some(true)] =>
            {
                let what = self.describe_move(&format!("replica of {keyspace}/{shard}"), from, to);
                Some(PastAction::now(format!("gave up trying to {what}"), reason))
            }
            _ => None,
        };
        after.moves_since(&Catalog::default()).into_iter().filter_map(describe).collect()
    }

    /// Says what is done to `thing`, as an infinitive.
    fn describe_move(&self, thing: &str, from: Option<NodeId>, to: Option<NodeId>) -> String {
        match [from, to].map(|member| member.map(|member| self.name_of(member))) {
            [Some(from), Some(to)] => format!("move a {thing} from {from} to {to}"),
            [Some(from), None] => format!("drop a {thing} on {from}"),
            [None, to] => format!("add a {thing} on {}", to.unwrap_or_default()),
        }
    }

    /// A member's name, or its id if it has never started.
    pub(crate) fn name_of(&self, id: NodeId) -> String {
        let member =
            self.0.default.members().into_iter().find(|member| member.id == id && member.is_started());
        member.map_or_else(|| format!("{:x}", id.0), |member| member.name)
    }
}

/// The cluster's time after `time`.
pub(crate) fn from_now(time: Duration) -> WallTime {
    WallTime(node::cluster_time::now().0.saturating_add(time.as_millis().try_into().unwrap_or(i64::MAX)))
}
