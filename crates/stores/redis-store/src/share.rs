//! Shares a keyspace's quota and `maxmemory` among its shards: each may use what the others leave.
//!
//! The sizes of shards on other members are up to two seconds old, so the keyspace can exceed a limit by what is written meanwhile.

mod transfers;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use keyspaces::{Feature, GroupId, Keyspace, Keyspaces};
use redis::Request;
use redis::reshard::{Layout, MemoryShare, Step, Transfer};

use self::transfers::{Sizes, Transfers};
use crate::layout::layout_of;
use crate::model::RedisModel;
use crate::shard::{Mode, Shard};

const INTERVAL: Duration = Duration::from_millis(250);

/// A shard is told about the others again once they have changed by this fraction of `maxmemory`. Each time costs a log entry.
const PRECISION: u64 = 256;

/// The shards of one keyspace.
struct Shards<'a> {
    keyspace: &'a Keyspace,
    /// Those that this member holds.
    local: BTreeMap<GroupId, Shard>,
    sizes: Sizes,
}

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    let (mut changes, mut transfers) = (keyspaces.changes(), Transfers::default());
    loop {
        let (catalog, now) = (keyspaces.catalog(), Instant::now());
        let clusters =
            catalog.keyspaces().iter().filter_map(|it| Some((it, layout_of(it).filter(Layout::is_cluster)?)));
        let clusters: Vec<_> = clusters.collect();
        if clusters.is_empty() {
            changes.next().await;
            continue;
        }
        if keyspaces.has(Feature::ElasticShards) {
            let mut all = Vec::new();
            for (keyspace, layout) in clusters {
                let shards = Shards::of(&keyspaces, keyspace);
                let ends = |it: Transfer| {
                    Some((keyspace.groups.get(it.source)?.id, keyspace.groups.get(it.target)?.id))
                };
                transfers.observe(
                    &Vec::from_iter(layout.pending().into_iter().filter_map(ends)),
                    &shards.sizes,
                    now,
                );
                let quota = keyspaces::quota_bytes(keyspace).unwrap_or(keyspaces.default_quota_bytes());
                shards.share_quota(&transfers.counted(&shards.sizes, quota));
                all.push(shards);
            }
            let mut reports = Vec::new();
            for shards in &all {
                reports.extend(shards.local.keys().map(|id| shards.share_maxmemory(*id, &transfers)));
            }
            join_all(reports).await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

impl<'a> Shards<'a> {
    fn of(keyspaces: &Keyspaces, keyspace: &'a Keyspace) -> Shards<'a> {
        let (loads, mut local, mut sizes) = (keyspaces.shard_loads(), BTreeMap::new(), Sizes::new());
        for id in keyspace.groups.iter().map(|group| group.id) {
            let shard = keyspaces.group(id).and_then(|group| group.machine::<Shard>().cloned());
            let shard = shard.filter(|shard| shard.node().waiting().is_none());
            let reported = || loads.get(&id).map_or(0, |load| load.bytes);
            sizes.insert(id, shard.as_ref().map_or_else(reported, |shard| shard.reader().used_memory()));
            local.extend(shard.map(|shard| (id, shard)));
        }
        Shards { keyspace, local, sizes }
    }

    /// Tells each local shard about the others that are `counted`.
    fn share_quota(&self, counted: &Sizes) {
        let remote = counted.iter().filter(|(id, _)| !self.local.contains_key(id));
        let remote_bytes = remote.map(|(_, size)| size).sum();
        for (id, shard) in &self.local {
            let others = counted.keys().filter(|other| *other != id);
            shard.quota().set_others(others.filter_map(|other| self.local.get(other)), remote_bytes);
        }
    }

    /// Eviction is replicated, so a shard's leader writes what the others hold into its log.
    async fn share_maxmemory(&self, id: GroupId, transfers: &Transfers) {
        let shard = &self.local[&id];
        if shard.node().leader() != Some(shard.node().id())
            || !shard.node().version().has(Feature::ElasticShards)
        {
            return;
        }
        let tell = async {
            let (known, limit) = shard
                .inspect(|state| (state.memory_share(), state.settings().number("maxmemory").unsigned_abs()))
                .await;
            let mut others = transfers.counted(&self.sizes, limit);
            others.remove(&id);
            let share = match limit > 0 && RedisModel::shares_maxmemory(self.keyspace) {
                true => MemoryShare {
                    bytes_elsewhere: others.values().sum(),
                    other_shards: self.keyspace.groups.len() as u32 - 1,
                },
                false => MemoryShare::default(),
            };
            if share.other_shards != known.other_shards
                || share.bytes_elsewhere.abs_diff(known.bytes_elsewhere) > limit / PRECISION
            {
                shard.run(&mut Request::Reshard(Step::Share(share)), Mode::Log).await.ok(); // the next round tries again
            }
        };
        tokio::time::timeout(2 * INTERVAL, tell).await.ok();
    }
}
