//! Brings a keyspace that is in use to the state of a snapshot, by ordinary writes. Revisions go on, and watchers see each change.
//!
//! A key with a lease belongs to a client that is alive, so it is left alone, and none is brought back whose lease has ended.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use client::{Client, refused};
use destination::{is_fence, is_housekeeping};
use etcd_proto::etcdserverpb::{self as pb, request_op::Request};
use etcd_proto::mvccpb::event::EventType;
use prost::Message;
use report::failure::Failure;
use report::output::progress_bar;
use sha2::{Digest, Sha256};

use super::remote::{Remote, count_all};
use super::snapshot::{Auth, Snapshot};
use super::target::{Target, failure};
use crate::bump::Bump;

/// Below the defaults of `--max-txn-ops` and `--max-request-bytes`.
const BATCH_OPERATIONS: usize = 100;
const BATCH_BYTES: usize = 1 << 20;
const PAGE_KEYS: i64 = 250;

/// See the module's description.
pub struct Overwrite<'a>(pub(super) &'a Snapshot);

struct Writer {
    remote: Remote,
    batch: pb::TxnRequest,
}

/// Whether the client's keyspace, which is `system`, holds nothing that a client has put there.
pub async fn is_unused(client: &Client) -> Result<bool, Failure> {
    Ok(Target::of(client).await?.keys(|key| !is_housekeeping(key)).await?.is_empty())
}

impl Overwrite<'_> {
    /// For a keyspace in use. It is not atomic, and may be repeated.
    pub async fn replace(&self, client: &Client) -> Result<(), Failure> {
        let is_system = client.keyspace() == Some(keyspaces::SYSTEM);
        self.write(client, |key| is_system && is_fence(key)).await
    }

    /// For an unused `system` of a new cluster: it also gets the snapshot's leases, and goes on past its revision.
    pub async fn adopt(&self, client: &Client, bump: Bump) -> Result<(), Failure> {
        let mut target = Target::of(client).await?;
        target.skip_to(bump.raise(self.0.revision())).await?;
        target.finish(&self.0.leases, &Auth::default()).await?;
        self.write(client, |_| false).await
    }

    async fn write(&self, client: &Client, is_kept: impl Fn(&[u8]) -> bool) -> Result<(), Failure> {
        let mut writer = Writer { remote: Remote::new(client.clone()), batch: pb::TxnRequest::default() };
        // For each key of the snapshot, the revision and the digest of its value. Digests keep this small, whatever the keys' sizes.
        let mut wanted = BTreeMap::new();
        for revision in self.0.revisions()? {
            for event in revision?.events {
                let (is_put, kv) = (event.r#type() == EventType::Put, event.kv.unwrap_or_default());
                match is_put && !is_kept(&kv.key) {
                    true => wanted.insert(digest(&kv.key), (kv.mod_revision, digest(&kv.value))),
                    false => wanted.remove(&digest(&kv.key)),
                };
            }
        }
        let mut request = pb::RangeRequest { count_only: false, limit: PAGE_KEYS, ..count_all(0) };
        loop {
            let page = writer.remote.range(request.clone()).await.map_err(|status| refused(&status))?.kvs;
            let Some(last) = page.last() else { break };
            request.key = [&last.key[..], b"\0"].concat().into();
            for kv in page.into_iter().filter(|kv| !is_kept(&kv.key)) {
                let id = digest(&kv.key);
                if kv.lease != 0 || wanted.get(&id).is_some_and(|(_, value)| *value == digest(&kv.value)) {
                    wanted.remove(&id);
                } else if !wanted.contains_key(&id) {
                    let key = Bytes::copy_from_slice(&kv.key);
                    writer
                        .add(Request::RequestDeleteRange(pb::DeleteRangeRequest {
                            key,
                            ..Default::default()
                        }))
                        .await?;
                }
            }
        }
        let leases =
            writer.remote.call(&pb::LeaseLeasesRequest {}).await.map_err(|status| refused(&status))?.leases;
        let leases: HashSet<_> = leases.iter().map(|lease| lease.id).chain([0]).collect();
        let bar = progress_bar(wanted.len() as u64, "keys");
        for revision in self.0.revisions()? {
            let puts = revision?.events.into_iter().filter_map(|event| event.kv);
            for kv in puts.filter(|kv| {
                wanted.get(&digest(&kv.key)).is_some_and(|(revision, _)| *revision == kv.mod_revision)
            }) {
                bar.inc(1);
                if leases.contains(&kv.lease) {
                    let put = pb::PutRequest {
                        key: kv.key,
                        value: kv.value,
                        lease: kv.lease,
                        ..Default::default()
                    };
                    writer.add(Request::RequestPut(put)).await?;
                }
            }
        }
        bar.finish_and_clear();
        writer.flush().await
    }
}

impl Writer {
    async fn add(&mut self, request: Request) -> Result<(), Failure> {
        if self.batch.success.len() == BATCH_OPERATIONS
            || self.batch.encoded_len() + request.encoded_len() > BATCH_BYTES
        {
            self.flush().await?;
        }
        self.batch.success.push(pb::RequestOp { request: Some(request) });
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        self.remote
            .call(&std::mem::take(&mut self.batch))
            .await
            .map(drop)
            .map_err(|status| failure("the keys", &status))
    }
}

fn digest(bytes: &[u8]) -> [u8; 16] {
    *Sha256::digest(bytes).first_chunk().expect("SHA-256 has 32 bytes")
}
