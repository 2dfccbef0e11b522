//! Begins the reshards of `auto` keyspaces. The leader of group 0 does it, since that is where the planner runs.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use keyspaces::{
    Catalog, CatalogError, GroupId, Keyspace, Keyspaces, Mode, Outlook, PastAction, Reason, ShardLoad,
    Topology,
};
use redis_machine::SLOTS;
use redis_machine::reshard::{Layout, SlotMap};
use rpc::{Codec, Declined, Method};
use service_kit::Host;
use supervisor::supervise;
use types::Wire;

use super::policy::{IDLE_REQUESTS, Limits, Split, divided, merged};
use super::steps::check_owners;
use crate::layout::layout_of;
use crate::model::RedisModel;
use crate::shard::{Shard, TIMEOUT};

const INTERVAL: Duration = Duration::from_secs(2);

/// How long a shard must have been idle before it is merged.
const IDLE_TIME: Duration = Duration::from_secs(120);

/// How long a keyspace must have overloaded a member before it is split for that. A brief swing of the rates is no reason.
const OVERLOAD_TIME: Duration = Duration::from_secs(20);

/// Between two attempts to split a shard that could not be split.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// The bytes in each slot of a group.
const SLOT_SIZES: Method<GroupId, Vec<u64>> = Method::new("redis.slot-sizes", Codec::WIRE, Codec::WIRE);

#[derive(Clone)]
struct Resizer {
    host: Host,
    keyspaces: Keyspaces,
    idle_since: BTreeMap<GroupId, Instant>,
    /// By the name of the keyspace.
    overloading_since: BTreeMap<String, Instant>,
    /// The shards whose split has failed.
    failed_at: BTreeMap<GroupId, Instant>,
}

pub(crate) fn start(host: &Host, keyspaces: &Keyspaces) {
    let serving = keyspaces.clone();
    host.serve_peers(&SLOT_SIZES, move |group| slot_sizes(serving.clone(), group));
    let (idle_since, overloading_since, failed_at) = Default::default();
    let resizer = Resizer {
        host: host.clone(),
        keyspaces: keyspaces.clone(),
        idle_since,
        overloading_since,
        failed_at,
    };
    host.spawn(supervise("splitting and merging shards", resizer, Resizer::run));
}

async fn slot_sizes(keyspaces: Keyspaces, group: GroupId) -> Result<Vec<u64>, Declined> {
    let shard = keyspaces.group(group).and_then(|it| it.machine::<Shard>().cloned());
    let shard = shard.ok_or(Declined::new("it has no replica of the shard"))?;
    let keys = shard.inspect_keys(|state| state.source_keys()).await?;
    Ok(serving::spawn_blocking(move || keys.slot_sizes()).await?)
}

impl Resizer {
    async fn run(mut self) {
        let mut changes = self.keyspaces.changes();
        let is_elastic =
            |keyspace: &&Keyspace| RedisModel::is_elastic(&keyspace.options) && layout_of(keyspace).is_some();
        loop {
            while !self.keyspaces.catalog().keyspaces().iter().any(|keyspace| is_elastic(&keyspace)) {
                changes.next().await;
            }
            tokio::time::sleep(INTERVAL).await;
            let default = self.keyspaces.default_store();
            let topology =
                self.keyspaces.known_topology().ok().filter(|_| default.leader() == Some(default.id()));
            let Some(outlook) = topology.map(|topology| self.keyspaces.outlook(topology)) else {
                self.idle_since.clear();
                self.overloading_since.clear();
                continue;
            };
            self.note_idle(&outlook);
            if !is_calm(&outlook) {
                self.overloading_since.clear();
                continue;
            }
            let Outlook { topology, live, signals } = &outlook;
            let unbalancing = topology.catalog.shards_to_split(&topology.members, live, signals);
            for keyspace in topology.catalog.keyspaces().iter().filter(is_elastic) {
                if self.resize(keyspace, &outlook, &unbalancing).await {
                    break;
                }
            }
        }
    }

    fn note_idle(&mut self, outlook: &Outlook) {
        let idle = outlook.signals.shards.iter().filter(|(_, load)| load.requests < IDLE_REQUESTS);
        self.idle_since = idle
            .map(|(id, _)| (*id, self.idle_since.get(id).copied().unwrap_or_else(Instant::now)))
            .collect();
        self.failed_at.retain(|_, at| at.elapsed() < RETRY_AFTER);
    }

    /// The `splits` that the balancer asks for, once it has asked for some at every look for [`OVERLOAD_TIME`].
    fn lasting(&mut self, keyspace: &str, splits: Vec<Split>) -> Vec<Split> {
        if splits.is_empty() {
            self.overloading_since.remove(keyspace);
            return splits;
        }
        let since = self.overloading_since.entry(keyspace.to_owned()).or_insert_with(Instant::now);
        if since.elapsed() >= OVERLOAD_TIME { splits } else { Vec::new() }
    }

    /// Returns whether it began a reshard.
    async fn resize(
        &mut self,
        keyspace: &Keyspace,
        Outlook { topology, signals, .. }: &Outlook,
        unbalancing: &[keyspaces::Split],
    ) -> bool {
        let Some(layout) = layout_of(keyspace).filter(|it| it.reshard.is_none() && keyspace.is_ready())
        else {
            return false;
        };
        let option = |name| keyspace.options.get(name).and_then(|value| value.parse().ok());
        let limits = Limits {
            bytes: option(RedisModel::SHARD_BYTES_OPTION).unwrap_or(Limits::DEFAULT.bytes),
            requests: option(RedisModel::SHARD_REQUESTS_OPTION).unwrap_or(Limits::DEFAULT.requests),
        };
        let loads: Vec<_> = keyspace.groups.iter().map(|group| signals.load(group.id)).collect();
        let unbalancing = unbalancing.iter().filter_map(|it| {
            Some(Split {
                shard: keyspace.groups.iter().position(|group| group.id == it.group)?,
                reason: it.reason,
                parts: it.parts,
            })
        });
        let unbalancing = self.lasting(&keyspace.name, unbalancing.collect());
        for split in limits.splits(&loads).into_iter().chain(unbalancing) {
            let (id, ShardLoad { bytes, requests }) = (keyspace.groups[split.shard].id, loads[split.shard]);
            if self.failed_at.contains_key(&id) {
                continue;
            }
            let reason = if split.reason == Reason::Bytes { "it is too large" } else { "it is too busy" };
            let (name, shard) = (&keyspace.name, split.shard);
            match self.split(keyspace, &layout, split, topology).await {
                Ok(added) => {
                    tracing::info!(
                        keyspace = name,
                        shard,
                        added,
                        bytes,
                        requests,
                        reason,
                        "splitting a shard"
                    );
                    let what = format!("split {name}/{shard} into {} shards", added + 1);
                    self.keyspaces.record_actions(vec![PastAction::now(what, reason)]).await;
                    return true;
                }
                Err(why) => tracing::info!(
                    keyspace = name,
                    shard,
                    bytes,
                    requests,
                    reason,
                    "cannot split a shard: {why}"
                ),
            }
            self.failed_at.insert(id, Instant::now());
        }
        let is_idle = |shard: &usize| {
            self.idle_since.get(&keyspace.groups[*shard].id).is_some_and(|at| at.elapsed() >= IDLE_TIME)
        };
        let idle = (0..loads.len()).filter(is_idle).collect();
        let may_merge = loads.len() > RedisModel::AUTO_SHARDS_MIN as usize;
        let merge = limits
            .merge(&loads, idle, member_bytes(&topology.catalog, keyspace, &signals.shards))
            .filter(|_| may_merge);
        let Some((kept, emptied)) = merge else { return false };
        let begun = self.begin(keyspace, &layout, merged(&layout.map, kept, emptied)).await;
        match &begun {
            Ok(()) => {
                let reason = "they are small and idle";
                tracing::info!(keyspace = keyspace.name, kept, emptied, reason, "merging two shards");
                let what = format!("merged {}/{emptied} into shard {kept}", keyspace.name);
                self.keyspaces.record_actions(vec![PastAction::now(what, reason)]).await;
            }
            Err(why) => {
                tracing::info!(keyspace = keyspace.name, kept, emptied, "cannot merge two shards: {why}");
                self.idle_since.remove(&keyspace.groups[emptied].id);
            }
        }
        begun.is_ok()
    }

    /// Returns the number of shards that it adds.
    async fn split(
        &self,
        keyspace: &Keyspace,
        layout: &Layout,
        split: Split,
        topology: &Topology,
    ) -> Result<usize, String> {
        // Splits leave a quarter of each member's groups free, for the replicas of a dead member and for new keyspaces.
        let crowded = topology.catalog.clone().with_groups_max(topology.catalog.groups_max() * 3 / 4);
        let has_room =
            |parts: &usize| crowded.add_shards(&keyspace.name, *parts as u32 - 1, &topology.members).is_ok();
        let parts =
            (2..=split.parts).rev().find(has_room).ok_or("the members run too many groups; add a member")?;
        let weights = match split.reason {
            Reason::Bytes => self.bytes_by_slot(keyspace, split.shard).await?,
            _ => self.requests_by_slot(keyspace, split.shard).await,
        };
        let wanted = divided(&layout.map, split.shard, parts, &weights)
            .ok_or("nearly all of its load is in one slot")?;
        let added = wanted.shard_count() - layout.map.shard_count();
        self.begin(keyspace, layout, wanted).await.map(|()| added)
    }

    async fn bytes_by_slot(&self, keyspace: &Keyspace, shard: usize) -> Result<Vec<u64>, String> {
        let group = keyspace.groups[shard].id;
        let location = self.keyspaces.locate_group(&keyspace.name, group).ok_or("it has been removed")?;
        let sizes = match (location.local, location.leader) {
            (Some(_), _) => self.host.rpc().call_local(&SLOT_SIZES, &group).await,
            (None, Some(leader)) => self.host.rpc().call(leader, &SLOT_SIZES, &group, TIMEOUT).await,
            (None, None) => return Err("it has no leader".to_owned()),
        };
        sizes.map_err(|error| format!("the sizes of its slots are unknown: {error}"))
    }

    async fn requests_by_slot(&self, keyspace: &Keyspace, shard: usize) -> Vec<u64> {
        let mut weights = vec![0; SLOTS];
        let replicas =
            self.keyspaces.samples(&keyspace.name).await.into_iter().filter(|it| it.shard as usize == shard);
        for sample in replicas.flat_map(|replica| replica.samples) {
            if let Some(weight) = sample.slot.and_then(|slot| weights.get_mut(usize::from(slot))) {
                *weight += sample.rate_milli;
            }
        }
        weights
    }

    /// Records a reshard to the map `wanted`, unless the keyspace or the mode has changed meanwhile.
    async fn begin(&self, keyspace: &Keyspace, layout: &Layout, wanted: SlotMap) -> Result<(), String> {
        if layout.epoch > 0 {
            check_owners(&self.host, &self.keyspaces, keyspace, layout)
                .await
                .map_err(|error| error.to_string())?;
        }
        let (name, added) = (&keyspace.name, wanted.shard_count().saturating_sub(layout.map.shard_count()));
        let mut next = layout.clone();
        next.begin_towards(wanted);
        let next = next.to_bytes().to_vec();
        let is_same = |now: &Keyspace| {
            now.groups.first().map(|it| it.id) == Some(keyspace.groups[0].id)
                && now.layout == keyspace.layout
                && now.options == keyspace.options
        };
        let update = self.keyspaces.update_catalog(|catalog, members| -> Result<Catalog, CatalogError> {
            match catalog.mode() != Mode::Paused && catalog.keyspace(name).is_some_and(is_same) {
                true => catalog.add_shards(name, added as u32, members)?.with_layout(name, next.clone()),
                false => Ok(catalog.clone()),
            }
        });
        let catalog = update.await.map_err(|error| error.to_string())?;
        let has_begun = catalog.keyspace(name).is_some_and(|now| now.layout == next);
        has_begun.then_some(()).ok_or_else(|| "the keyspace has changed".to_owned())
    }
}

/// Whether the loads can be trusted, and nothing more urgent is going on.
fn is_calm(Outlook { topology: Topology { catalog, .. }, live, signals }: &Outlook) -> bool {
    catalog.mode() != Mode::Paused
        && signals.are_rates_settled
        && !signals.lacks_sizes
        && catalog.eligible().iter().all(|member| live.contains(member))
        && catalog.groups().all(|(_, group)| group.moving.is_none())
}

/// The bytes of placed replicas that a member holds on average. `None` if every member has every shard of `keyspace`.
fn member_bytes(catalog: &Catalog, keyspace: &Keyspace, loads: &BTreeMap<GroupId, ShardLoad>) -> Option<u64> {
    let members = catalog.eligible().len() as u64;
    let placed = catalog.groups().filter(|(keyspace, _)| keyspace.is_placed());
    let bytes =
        placed.filter_map(|(_, group)| Some(loads.get(&group.id)?.bytes * group.replicas.len() as u64));
    (members > u64::from(keyspace.replicas?)).then(|| bytes.sum::<u64>() / members)
}
