//! Shares a keyspace's quota and `maxmemory` among its shards: each may use what the others leave.
//!
//! The sizes of shards on other members are up to two seconds old, so the keyspace can exceed a limit by what is written meanwhile.
//! So are those of the local shards, if there are more than [`WATCHED_SHARDS_MAX`].

mod transfers;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use keyspaces::{GroupId, Keyspace, Keyspaces, ShardLoad};
use redis_machine::Request;
use redis_machine::reshard::{Layout, MemoryShare, Step, Transfer};
use tokio::time::timeout;

use self::transfers::{Sizes, Transfers};
use crate::layout::layout_of;
use crate::model::RedisModel;
use crate::shard::{Mode, Shard};

const INTERVAL: Duration = Duration::from_millis(250);

/// A shard whose state stays locked for this long is left to the next round.
const LOOK_TIMEOUT: Duration = Duration::from_millis(100);

/// A shard is told about the others again once they have changed by this fraction of `maxmemory`. Each time costs a log entry.
const PRECISION: u64 = 256;

/// A write reads the current size of the other local shards only if there are at most this many.
const WATCHED_SHARDS_MAX: usize = 16;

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
        let (mut all, loads) = (Vec::new(), LazyCell::new(|| keyspaces.shard_loads()));
        for (keyspace, layout) in clusters {
            let shards = Shards::of(&keyspaces, keyspace, |id| loads.get(&id).copied());
            let ends =
                |it: Transfer| Some((keyspace.groups.get(it.source)?.id, keyspace.groups.get(it.target)?.id));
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
            let changed = shards.changed_shares(&transfers).await.into_iter();
            reports.extend(changed.map(|(shard, share)| tell(shard, share)));
        }
        join_all(reports).await;
        tokio::time::sleep(keyspaces.scaled(INTERVAL)).await;
    }
}

impl<'a> Shards<'a> {
    fn of(
        keyspaces: &Keyspaces,
        keyspace: &'a Keyspace,
        load: impl Fn(GroupId) -> Option<ShardLoad>,
    ) -> Shards<'a> {
        let (mut local, mut sizes) = (BTreeMap::new(), Sizes::new());
        for id in keyspace.groups.iter().map(|group| group.id) {
            let shard = keyspaces.group(id).and_then(|group| group.machine::<Shard>().cloned());
            let shard = shard.filter(|shard| shard.node().waiting().is_none());
            let reported = || load(id).map_or(0, |load| load.bytes);
            sizes.insert(id, shard.as_ref().map_or_else(reported, |shard| shard.reader().used_memory()));
            local.extend(shard.map(|shard| (id, shard)));
        }
        Shards { keyspace, local, sizes }
    }

    /// Tells each local shard about the others that are `counted`.
    fn share_quota(&self, counted: &Sizes) {
        if self.local.len() > WATCHED_SHARDS_MAX {
            let total: u64 = counted.values().sum();
            for (id, shard) in &self.local {
                shard.quota().set_others(std::iter::empty(), total - counted.get(id).unwrap_or(&0));
            }
            return;
        }
        let remote = counted.iter().filter(|(id, _)| !self.local.contains_key(id));
        let remote_bytes = remote.map(|(_, size)| size).sum();
        for (id, shard) in &self.local {
            let others = counted.keys().filter(|other| *other != id);
            shard.quota().set_others(others.filter_map(|other| self.local.get(other)), remote_bytes);
        }
    }

    /// The shards that this member leads and whose share of `maxmemory` is out of date, each with the new one.
    async fn changed_shares(&self, transfers: &Transfers) -> Vec<(&Shard, MemoryShare)> {
        let (mut changed, mut by_limit) = (Vec::new(), BTreeMap::new());
        for (id, shard) in &self.local {
            if shard.node().leader() != Some(shard.node().id()) {
                continue;
            }
            let look = shard
                .inspect(|state| (state.memory_share(), state.settings().number("maxmemory").unsigned_abs()));
            let Ok((known, limit)) = timeout(LOOK_TIMEOUT, look).await else { continue };
            let mut share = MemoryShare::default();
            if limit > 0 && RedisModel::shares_maxmemory(self.keyspace) {
                let (total, counted) = by_limit.entry(limit).or_insert_with(|| {
                    let counted = transfers.counted(&self.sizes, limit);
                    (counted.values().sum::<u64>(), counted)
                });
                let bytes_elsewhere = *total - counted.get(id).unwrap_or(&0);
                share = MemoryShare { bytes_elsewhere, other_shards: self.keyspace.groups.len() as u32 - 1 };
            }
            if share.other_shards != known.other_shards
                || share.bytes_elsewhere.abs_diff(known.bytes_elsewhere) > limit / PRECISION
            {
                changed.push((shard, share));
            }
        }
        changed
    }
}

/// Eviction is replicated, so a shard's leader writes what the others hold into its log. After a failure the next round tries again.
async fn tell(shard: &Shard, share: MemoryShare) {
    timeout(2 * INTERVAL, shard.run(&mut Request::Reshard(Step::Share(share)), Mode::Log)).await.ok();
}
