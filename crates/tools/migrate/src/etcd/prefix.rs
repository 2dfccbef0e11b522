//! Compares the keys of one prefix with a snapshot, and writes some of them back.
//!
//! Each write names the revision that the comparison saw, so it never replaces what a client has written since. Keys with a lease are
//! left alone, for the reason that `claims` gives.

use std::collections::BTreeMap;

use backup_files::prefix::{ByPrefix, Change, Comparison, Difference};
use bytes::Bytes;
use client::{Client, refused};
use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::{self as pb, request_op::Request};
use etcd_proto::mvccpb::KeyValue;
use etcd_proto::mvccpb::event::EventType;
use prost::Message;
use report::failure::Failure;
use restore::remote::Remote;
use tonic::async_trait;

use super::overwrite::{Writer, page_keys};
use super::snapshot::{Digest, Snapshot, digest};

/// The last put of a key in the snapshot.
struct Saved {
    revision: i64,
    value: Digest,
    size_bytes: usize,
    has_lease: bool,
}

#[async_trait(?Send)]
impl ByPrefix for Snapshot {
    async fn compare(&self, client: &Client, prefix: &[u8]) -> Result<Comparison, Failure> {
        let (remote, mut comparison) = (Remote::new(client.clone()), Comparison::default());
        let mut saved = saved_keys(self, prefix)?;
        let mut largest_bytes = saved.values().map(|it| it.size_bytes).fold(1, Ord::max);
        let mut request = pb::RangeRequest {
            key: Bytes::copy_from_slice(prefix),
            range_end: end_of(prefix),
            ..Default::default()
        };
        loop {
            request.limit = page_keys(largest_bytes);
            let page = remote.range(request.clone()).await.map_err(|status| refused(&status))?.kvs;
            let Some(last) = page.last() else { break };
            request.key = [&last.key[..], b"\0"].concat().into();
            for kv in page {
                largest_bytes = largest_bytes.max(kv.encoded_len());
                note(&mut comparison, &kv.key, saved.remove(&kv.key), Some(&kv));
            }
        }
        saved.into_iter().for_each(|(key, then)| note(&mut comparison, &key, Some(then), None));
        Ok(comparison)
    }

    async fn undo(&self, client: &Client, prefix: &[u8], differences: &[Difference]) -> Result<(), Failure> {
        let (saved, mut writer) = (saved_keys(self, prefix)?, Writer::new(client));
        let (added, others): (Vec<_>, Vec<_>) = differences.iter().partition(|it| it.change == Change::Added);
        let planned = BTreeMap::from_iter(others.into_iter().map(|it| (&it.key, it)));
        for change in self.changes()? {
            let (_, KeyValue { key, value, mod_revision, .. }) = change?;
            if let Some(difference) = planned.get(&key)
                && saved.get(&key).is_some_and(|last| last.revision == mod_revision)
            {
                let put = pb::PutRequest { key, value, ..Default::default() };
                writer.add(unless_written(difference, Request::RequestPut(put))).await?;
            }
        }
        for difference in added {
            let delete = pb::DeleteRangeRequest { key: difference.key.clone(), ..Default::default() };
            writer.add(unless_written(difference, Request::RequestDeleteRange(delete))).await?;
        }
        writer.flush().await
    }

    fn why_skipped(&self) -> &'static str {
        "they have a lease, or had one"
    }
}

fn saved_keys(snapshot: &Snapshot, prefix: &[u8]) -> Result<BTreeMap<Bytes, Saved>, Failure> {
    let mut saved = BTreeMap::new();
    for change in snapshot.changes()? {
        let (kind, kv) = change?;
        if !kv.key.starts_with(prefix) {
            continue;
        }
        match kind {
            EventType::Delete => saved.remove(&kv.key),
            EventType::Put => {
                let (revision, value) = (kv.mod_revision, digest(&kv.value));
                let last = Saved { revision, value, size_bytes: kv.encoded_len(), has_lease: kv.lease != 0 };
                // A copy of the name does not keep the value's buffer alive.
                saved.insert(Bytes::copy_from_slice(&kv.key), last)
            }
        };
    }
    Ok(saved)
}

/// Adds a key that at least one side has.
fn note(comparison: &mut Comparison, key: &[u8], then: Option<Saved>, now: Option<&KeyValue>) {
    let change = match (&then, now) {
        (Some(then), Some(now)) if then.value == digest(&now.value) => return comparison.same += 1,
        (Some(_), Some(_)) => Change::Changed,
        (Some(_), None) => Change::Missing,
        (None, _) => Change::Added,
    };
    if then.is_some_and(|then| then.has_lease) || now.is_some_and(|now| now.lease != 0) {
        comparison.skipped += 1;
    } else {
        let revision = now.map_or(0, |now| now.mod_revision);
        comparison.differences.push(Difference { db: 0, key: Bytes::copy_from_slice(key), change, revision });
    }
}

/// Runs `write` only if the key is as the comparison saw it. The revision of a missing key is 0.
fn unless_written(Difference { key, revision, .. }: &Difference, write: Request) -> Request {
    let unchanged = pb::Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(*revision)),
        ..Default::default()
    };
    let success = vec![pb::RequestOp { request: Some(write) }];
    Request::RequestTxn(pb::TxnRequest { compare: vec![unchanged], success, failure: Vec::new() })
}

/// The end of the range of all keys that begin with `prefix`.
fn end_of(prefix: &[u8]) -> Bytes {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat().into(),
        None => Bytes::from_static(b"\0"),
    }
}
