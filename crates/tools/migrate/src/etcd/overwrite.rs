//! Brings a keyspace that is in use to the state of a snapshot, by ordinary writes. Revisions go on, and watchers see each change.
//!
//! Memory holds a digest for each key of one range, so a large snapshot is read again for each of several ranges.

use std::collections::HashMap;
use std::ops::{Bound, RangeBounds};

use backup_files::format::{Auth, InPlace};
use bytes::Bytes;
use client::{Client, refused};
use destination::{is_fence, is_housekeeping};
use etcd_proto::etcdserverpb::{self as pb, request_op::Request};
use etcd_proto::mvccpb::KeyValue;
use etcd_proto::mvccpb::event::EventType;
use prost::Message;
use recovery_core::restore::Bump;
use report::failure::Failure;
use report::output::{self, progress_bar};
use restore::remote::{Remote, count_all, failure};
use tonic::async_trait;
use types::ColdSort;

use super::claims::Claims;
use super::snapshot::{Digest, Snapshot, digest};
use super::target::Target;

/// Below the defaults of `--max-txn-ops` and `--max-request-bytes`.
const BATCH_OPERATIONS: usize = 100;
const BATCH_BYTES: usize = 1 << 20;
/// A page of the keyspace has at most this many keys, and fewer if its values may be large.
const PAGE_KEYS_MAX: usize = 250;
const PAGE_BYTES: usize = 32 << 20;
/// About how many changes one range has. They take 86 MB.
const RANGE_CHANGES: u64 = 1_400_000;
/// The ranges are chosen from this many keys for each, cut to this length.
const SAMPLES_PER_RANGE: u64 = 400;
const SAMPLE_BYTES: usize = 256;

/// See the module's description.
pub struct Overwrite<'a>(pub(super) &'a Snapshot);

/// One run over all ranges.
struct Job<'a> {
    snapshot: &'a Snapshot,
    claims: Claims,
    /// Whether the fences of `system` stay as they are.
    keeps_fences: bool,
    writer: Writer,
    /// Of the largest key with its value, in the snapshot or seen so far.
    largest_bytes: usize,
    deviations: Deviations,
}

/// Where the keyspace differs from the snapshot in the end.
#[derive(Default)]
struct Deviations {
    /// Keys that clients hold now.
    left_alone: u64,
    /// Keys that clients held then.
    not_recreated: u64,
}

/// The last put of a key in the snapshot.
#[derive(Clone, Copy)]
struct Wanted {
    revision: i64,
    /// Of the value to write; `None` if the key is not to exist.
    value: Option<Digest>,
}

type KeyRange = (Bound<Bytes>, Bound<Bytes>);

/// Gathers writes into transactions.
pub(super) struct Writer {
    remote: Remote,
    batch: pb::TxnRequest,
}

#[async_trait(?Send)]
impl InPlace for Overwrite<'_> {
    async fn is_unused(&self, client: &Client) -> Result<bool, Failure> {
        Ok(Target::of(client).await?.keys(|key| !is_housekeeping(key)).await?.is_empty())
    }

    async fn replace(&self, client: &Client, recreates_claims: bool) -> Result<(), Failure> {
        let is_system = client.keyspace() == Some(keyspaces::SYSTEM);
        let claims = if recreates_claims { living_claims(client).await? } else { Claims::dropped(is_system) };
        let Deviations { left_alone, not_recreated } = self.write(client, claims, is_system).await?;
        if left_alone > 0 {
            output::warning(format_args!(
                "{left_alone} keys belong to a lease or a session now, and were left as they are"
            ));
        }
        if not_recreated > 0 {
            let advice = if recreates_claims { "" } else { "; see --recreate-leased-keys" };
            output::warning(format_args!(
                "{not_recreated} keys belonged to a lease or a session then, and were not brought back{advice}"
            ));
        }
        Ok(())
    }

    async fn adopt(&self, client: &Client, bump: Bump) -> Result<(), Failure> {
        let mut target = Target::of(client).await?;
        target.skip_to(bump.raise(self.0.revision())).await?;
        target.finish(&self.0.leases, &Auth::default()).await?;
        self.write(client, living_claims(client).await?, false).await.map(drop)
    }
}

impl Overwrite<'_> {
    async fn write(
        &self,
        client: &Client,
        claims: Claims,
        keeps_fences: bool,
    ) -> Result<Deviations, Failure> {
        let (writer, deviations) = (Writer::new(client), Deviations::default());
        let mut job = Job { snapshot: self.0, claims, keeps_fences, writer, largest_bytes: 1, deviations };
        for range in job.survey(RANGE_CHANGES)? {
            let mut wanted = job.wanted(&range)?;
            job.delete_others(&range, &mut wanted).await?;
            job.put(&wanted).await?;
        }
        job.writer.flush().await?;
        Ok(job.deviations)
    }
}

impl Job<'_> {
    /// Splits the keys into ranges of about `range_changes` changes.
    fn survey(&mut self, range_changes: u64) -> Result<Vec<KeyRange>, Failure> {
        let count = self.snapshot.summary.changes.div_ceil(range_changes);
        let mut samples = Vec::new();
        for change in self.snapshot.changes()? {
            let (_, kv) = change?;
            self.claims.note(&kv);
            self.largest_bytes = self.largest_bytes.max(kv.encoded_len());
            if count > 1 && rand::random_range(0..range_changes) < SAMPLES_PER_RANGE {
                samples.push(Bytes::copy_from_slice(&kv.key[..kv.key.len().min(SAMPLE_BYTES)]));
            }
        }
        Ok(ranges(samples, count as usize))
    }

    /// By the digest of the key.
    fn wanted(&self, range: &KeyRange) -> Result<HashMap<Digest, Wanted>, Failure> {
        let mut wanted = HashMap::with_capacity(self.snapshot.summary.changes.min(RANGE_CHANGES) as usize);
        for change in self.snapshot.changes()? {
            let (kind, kv) = change?;
            if !range.contains(&kv.key) || self.is_kept(&kv) {
                continue;
            }
            let (id, revision) = (digest(&kv.key), kv.mod_revision);
            match kind {
                EventType::Delete => wanted.remove(&id),
                EventType::Put => {
                    let value = self.claims.restored(kv).map(|kv| digest(&kv.value));
                    wanted.insert(id, Wanted { revision, value })
                }
            };
        }
        Ok(wanted)
    }

    /// Also takes the keys out of `wanted` that need no put.
    async fn delete_others(
        &mut self,
        range: &KeyRange,
        wanted: &mut HashMap<Digest, Wanted>,
    ) -> Result<(), Failure> {
        let mut request = pb::RangeRequest { count_only: false, ..count_all(0) };
        if let Bound::Included(start) = &range.0 {
            request.key = start.clone();
        }
        if let Bound::Excluded(end) = &range.1 {
            request.range_end = end.clone();
        }
        loop {
            request.limit = page_keys(self.largest_bytes);
            let page =
                self.writer.remote.range(request.clone()).await.map_err(|status| refused(&status))?.kvs;
            let Some(last) = page.last() else { return Ok(()) };
            request.key = [&last.key[..], b"\0"].concat().into();
            for kv in page {
                self.largest_bytes = self.largest_bytes.max(kv.encoded_len());
                let id = digest(&kv.key);
                let then = wanted.get(&id).copied();
                if self.is_kept(&kv) || then.is_some_and(|then| then.value == Some(digest(&kv.value))) {
                    wanted.remove(&id);
                } else if self.claims.is_claim(&kv) {
                    self.deviations.left_alone +=
                        u64::from(then.is_none_or(|then| then.revision != kv.mod_revision));
                    wanted.remove(&id);
                } else if then.is_none_or(|then| then.value.is_none()) {
                    let key = Bytes::copy_from_slice(&kv.key);
                    let delete = pb::DeleteRangeRequest { key, ..Default::default() };
                    self.writer.add(Request::RequestDeleteRange(delete)).await?;
                }
            }
        }
    }

    async fn put(&mut self, wanted: &HashMap<Digest, Wanted>) -> Result<(), Failure> {
        let bar = progress_bar(wanted.len() as u64, "keys");
        let snapshot = self.snapshot;
        for change in snapshot.changes()? {
            let (_, kv) = change?;
            if wanted.get(&digest(&kv.key)).is_none_or(|wanted| wanted.revision != kv.mod_revision) {
                continue;
            }
            bar.inc(1);
            match self.claims.restored(kv) {
                Some(KeyValue { key, value, lease, .. }) => {
                    let put = pb::PutRequest { key, value, lease, ..Default::default() };
                    self.writer.add(Request::RequestPut(put)).await?;
                }
                None => self.deviations.not_recreated += 1,
            }
        }
        bar.finish_and_clear();
        Ok(())
    }

    fn is_kept(&self, kv: &KeyValue) -> bool {
        self.keeps_fences && is_fence(&kv.key)
    }
}

async fn living_claims(client: &Client) -> Result<Claims, Failure> {
    let listed = Remote::new(client.clone()).call(&pb::LeaseLeasesRequest {}).await;
    Ok(Claims::recreated(
        listed.map_err(|status| refused(&status))?.leases.iter().map(|lease| lease.id).collect(),
    ))
}

/// At most `count` ranges that hold every key once, and about as many of the `samples` each.
fn ranges(mut samples: Vec<Bytes>, count: usize) -> Vec<KeyRange> {
    samples.cold_sort();
    let mut limits: Vec<_> =
        (1..count).filter_map(|index| samples.get(index * samples.len() / count).cloned()).collect();
    // To etcd, a range that ends at this key has no end.
    limits.retain(|limit| limit != "\0");
    limits.dedup();
    let starts = [Bound::Unbounded].into_iter().chain(limits.iter().cloned().map(Bound::Included));
    starts.zip(limits.iter().cloned().map(Bound::Excluded).chain([Bound::Unbounded])).collect()
}

/// How many keys to read at a time, if the largest takes so much with its value.
pub(super) fn page_keys(largest_bytes: usize) -> i64 {
    (PAGE_BYTES / largest_bytes).clamp(1, PAGE_KEYS_MAX) as i64
}

impl Writer {
    pub(super) fn new(client: &Client) -> Writer {
        Writer { remote: Remote::new(client.clone()), batch: pb::TxnRequest::default() }
    }

    pub(super) async fn add(&mut self, request: Request) -> Result<(), Failure> {
        if self.batch.success.len() == BATCH_OPERATIONS
            || self.batch.encoded_len() + request.encoded_len() > BATCH_BYTES
        {
            self.flush().await?;
        }
        self.batch.success.push(pb::RequestOp { request: Some(request) });
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Result<(), Failure> {
        self.remote
            .call(&std::mem::take(&mut self.batch))
            .await
            .map(drop)
            .map_err(|status| failure("the keys", &status))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_in_one_range_and_the_ranges_are_about_equal() {
        let keys: Vec<Bytes> = (0..900).map(|number| number.to_string().into()).collect();
        for (samples, count, expected) in [
            (keys.clone(), 3, vec![300, 300, 300]),
            (keys.clone(), 1, vec![900]),
            (Vec::new(), 3, vec![900]),
            (Vec::new(), 0, vec![900]),
            (vec!["1".into(); 50], 4, vec![1, 899]),
            (vec!["\0".into(); 50], 4, vec![900]),
        ] {
            let ranges = ranges(samples, count);
            let sizes = ranges.iter().map(|range| keys.iter().filter(|key| range.contains(*key)).count());
            assert_eq!(sizes.collect::<Vec<_>>(), expected);
        }
    }
}
