//! Age: the servers' CPU time for whole jobs, on keys that are fresh, updated, compacted and deleted.

use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use etcd_proto::etcdserverpb as pb;
use etcd_proto::v3lockpb::{LockClient, LockRequest, UnlockRequest};
use pb::request_op::Request;
use pb::watch_request::RequestUnion;
use pb::{KvClient, LeaseClient, WatchClient};
use tokio_stream::StreamExt;
use types::Rng;

use super::{Figure, Kind, Stage};
use crate::usage;

const SMALL_KEYS: u64 = 50_000;
const LARGE_KEYS: u64 = 20_000;
const LARGE_VALUE_BYTES: usize = 10_000;
const UPDATES: u64 = 4;
const WATCHES: usize = 1_000;
const PAST_HOLDERS: u64 = 100_000;
const LOCKS: u64 = 500;

/// As Kubernetes asks, and as etcd allows by default.
const PAGE_KEYS: i64 = 500;
const PUTS_PER_TXN: usize = 100;

/// For the work that a job leaves behind, so that the next one is not charged for it.
const SETTLE_TIME: Duration = Duration::from_secs(3);

pub fn measure(stage: &mut Stage) -> anyhow::Result<Vec<Figure>> {
    let stage = &*stage;
    stage.runtime.block_on(async {
        let kv = KvClient::connect(stage.endpoint(0)).await?.max_decoding_message_size(i32::MAX as usize);
        let mut jobs = Jobs { stage, kv, figures: Vec::new() };
        jobs.of_small_keys().await?;
        jobs.of_large_values().await?;
        jobs.of_a_lock().await?;
        Ok(jobs.figures)
    })
}

struct Jobs<'s> {
    stage: &'s Stage,
    kv: KvClient,
    figures: Vec<Figure>,
}

impl Jobs<'_> {
    async fn of_small_keys(&mut self) -> anyhow::Result<()> {
        let keys = self.stage.scaled(SMALL_KEYS);
        let first = self.fill("pods", keys, 24).await?;
        self.time("list 50,000 keys in pages of 500", list(self.kv.clone(), "pods", first, PAGE_KEYS, keys))
            .await?;
        let mut last = first;
        for _ in 0..UPDATES {
            last = self.fill("pods", keys, 24).await?;
        }
        self.time(
            "list them after four updates of each",
            list(self.kv.clone(), "pods", last, PAGE_KEYS, keys),
        )
        .await?;
        self.time("list them in one request", list(self.kv.clone(), "pods", 0, 0, keys)).await?;
        let watch = |key: &'static str, range_end: &'static str| pb::WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: first + 2,
            ..Default::default()
        };
        self.time(
            "replay their 200,000 updates to a watch",
            replay(self.stage, vec![watch("pods/", "pods0")], UPDATES * keys),
        )
        .await?;
        let resumed = replay(self.stage, vec![watch("clock", ""); WATCHES], UPDATES * WATCHES as u64);
        self.time("resume 1,000 watches of a quiet key", resumed).await?;

        self.kv.compact(pb::CompactionRequest { revision: last, physical: true }).await?;
        self.time(
            "list 50,000 keys in pages, after a compaction",
            list(self.kv.clone(), "pods", last, PAGE_KEYS, keys),
        )
        .await?;
        let (mut kv, pb::RangeRequest { key, range_end, .. }) = (self.kv.clone(), range("pods"));
        let delete = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
        self.time("delete 50,000 keys", async { Ok(kv.delete_range(delete).await.map(drop)?) }).await?;
        self.time(
            "list 50,000 keys in pages, before their deletion",
            list(self.kv.clone(), "pods", last, PAGE_KEYS, keys),
        )
        .await
    }

    async fn of_large_values(&mut self) -> anyhow::Result<()> {
        let keys = self.stage.scaled(LARGE_KEYS);
        let revision = self.fill("secrets", keys, LARGE_VALUE_BYTES).await?;
        for (name, times) in [("count 20,000 values of 10 kB", 1), ("count them 100 more times", 100)] {
            let mut kv = self.kv.clone();
            let count = async {
                for _ in 0..times {
                    kv.range(pb::RangeRequest { count_only: true, ..range("secrets") }).await?;
                }
                Ok(())
            };
            self.time(name, count).await?;
        }
        self.time(
            "list 20,000 values of 10 kB in pages",
            list(self.kv.clone(), "secrets", revision, PAGE_KEYS, keys),
        )
        .await
    }

    async fn of_a_lock(&mut self) -> anyhow::Result<()> {
        let holders = self.stage.scaled(PAST_HOLDERS);
        self.fill("lock", holders, 0).await?;
        let pb::RangeRequest { key, range_end, .. } = range("lock");
        let deleted = self.kv.delete_range(pb::DeleteRangeRequest { key, range_end, prev_kv: false }).await?;
        let revision = deleted.into_inner().header.context("an answer without a header")?.revision;
        self.kv.compact(pb::CompactionRequest { revision, physical: true }).await?;
        let mut leases = LeaseClient::connect(self.stage.endpoint(0)).await?;
        let lease = leases.lease_grant(pb::LeaseGrantRequest { ttl: 3600, id: 0 }).await?.into_inner().id;
        let mut locks = LockClient::connect(self.stage.endpoint(0)).await?;
        let lock = async {
            for _ in 0..LOCKS {
                let key = locks.lock(LockRequest { name: "lock".into(), lease }).await?.into_inner().key;
                locks.unlock(UnlockRequest { key }).await?;
            }
            Ok(())
        };
        self.time("take a lock 500 times, after 100,000 holders", lock).await
    }

    /// Returns the revision that has them all. Another client's write then makes it the past.
    async fn fill(&mut self, prefix: &str, keys: u64, value_bytes: usize) -> anyhow::Result<i64> {
        let mut rng = Rng::new(1);
        for first in (0..keys).step_by(PUTS_PER_TXN) {
            let put = |number| {
                let value: Bytes = (0..value_bytes / 8).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
                let put = pb::PutRequest {
                    key: format!("{prefix}/{number:08}").into(),
                    value,
                    ..Default::default()
                };
                pb::RequestOp { request: Some(Request::RequestPut(put)) }
            };
            let success = (first..keys).take(PUTS_PER_TXN).map(put).collect();
            self.kv.txn(pb::TxnRequest { success, ..Default::default() }).await?;
        }
        let clock = self.kv.put(pb::PutRequest { key: "clock".into(), ..Default::default() }).await?;
        Ok(clock.into_inner().header.context("an answer without a header")?.revision - 1)
    }

    async fn time(
        &mut self,
        name: &'static str,
        job: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        tokio::time::sleep(SETTLE_TIME).await;
        let pids = usage::pids(&self.stage.cluster);
        let before = usage::ThreadTimes::of(&pids)?;
        job.await.context(name)?;
        let took = usage::ThreadTimes::of(&pids)?.since(&before);
        self.figures.push((Kind::Cpu, name, took.as_secs_f64() * 1e6));
        Ok(())
    }
}

fn range(prefix: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: format!("{prefix}/").into(),
        range_end: format!("{prefix}0").into(),
        ..Default::default()
    }
}

async fn list(mut kv: KvClient, prefix: &str, revision: i64, limit: i64, keys: u64) -> anyhow::Result<()> {
    let (mut request, mut listed) = (pb::RangeRequest { revision, limit, ..range(prefix) }, 0);
    loop {
        let page = kv.range(request.clone()).await?.into_inner();
        listed += page.kvs.len() as u64;
        let Some(last) = page.kvs.last().filter(|_| page.more) else { break };
        request.key = [&last.key[..], b"\0"].concat().into();
    }
    ensure!(listed == keys, "{listed} of {keys} keys were listed");
    Ok(())
}

/// Reads so many events from watches on one stream.
async fn replay(stage: &Stage, watches: Vec<pb::WatchCreateRequest>, events: u64) -> anyhow::Result<()> {
    let mut client =
        WatchClient::connect(stage.endpoint(0)).await?.max_decoding_message_size(i32::MAX as usize);
    let requests = watches
        .into_iter()
        .map(|it| pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(it)) });
    let mut answers =
        client.watch(tokio_stream::iter(requests).chain(tokio_stream::pending())).await?.into_inner();
    let mut read = 0;
    while read < events {
        read += answers.message().await?.context("the watch has ended")?.events.len() as u64;
    }
    Ok(())
}
