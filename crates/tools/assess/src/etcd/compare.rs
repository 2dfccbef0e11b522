//! Compares an etcd with a keyspace, both through etcd's API.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{CallError, Client};
use etcd_proto::etcdserverpb as pb;
use etcd_proto::mvccpb::KeyValue;
use futures_util::TryFutureExt;
use futures_util::future::{LocalBoxFuture, try_join, try_join_all};
use report::failure::Failure;

use super::{Etcd, Pages};
use crate::compare::{self, Item, Listing, Pass, differences, digest};
use crate::pace::Pace;
use crate::print::counted;

const ASPECTS: [&str; 2] = ["its value differs", "it has a lease on one side only"];
/// More suspects than this are read again by a listing.
const SINGLE_READS_MAX: usize = 1_000;
const CONCURRENT_READS: usize = 16;

pub(crate) struct Sides<'a> {
    source: &'a Etcd,
    ours: &'a Client,
}

#[derive(Default)]
struct Keys {
    listing: Listing<2>,
    revisions: BTreeMap<Vec<u8>, i64>,
}

impl<'a> Sides<'a> {
    pub(crate) async fn open(source: &'a Etcd, ours: &'a Client) -> Result<Sides<'a>, Failure> {
        // Only Althing names its consensus protocol.
        if let Some(endpoint) = &source.http
            && source.client.try_status().await.is_ok_and(|status| !status.consensus.is_empty())
        {
            let cluster_id = source.read(&pb::StatusRequest {}).await?.header.unwrap_or_default().cluster_id;
            let keyspace = ours.keyspace().unwrap_or(keyspaces::DEFAULT);
            compare::itself::check(ours, keyspace, cluster_id, endpoint.port).await?;
        }
        Ok(Sides { source, ours })
    }
}

impl compare::Sides for Sides<'_> {
    fn noun(&self) -> &'static str {
        "key"
    }

    fn compare<'a>(&'a mut self, only: Option<&'a [Item]>) -> LocalBoxFuture<'a, Result<Pass, Failure>> {
        Box::pin(async move {
            let theirs = read(&self.source.client, only).map_err(|error| self.source.failure(error));
            let (theirs, ours) = try_join(theirs, read(self.ours, only).map_err(Failure::from)).await?;
            let mut pass = differences(&theirs.listing, &ours.listing, ASPECTS);
            pass.left_out.push("history, the times of leases, users and roles".to_owned());
            let is_renumbered = |(key, revision): &(&Vec<u8>, &i64)| {
                theirs.listing.get(*key) == ours.listing.get(*key)
                    && ours.revisions.get(*key) != Some(*revision)
            };
            if let count @ 1.. = theirs.revisions.iter().filter(is_renumbered).count() as u64 {
                let keys = counted(count, "key");
                pass.left_out.push(format!(
                    "revisions: they differ for {keys}, so a watch cannot resume on the other side"
                ));
            }
            Ok(pass)
        })
    }
}

async fn read(client: &Client, only: Option<&[Item]>) -> Result<Keys, CallError> {
    let mut keys = Keys::default();
    let Some(items) = only.filter(|items| items.len() <= SINGLE_READS_MAX) else {
        let mut pages = Pages::new();
        while let Some(page) = pages.next(client).await? {
            keys.add(&page.kvs);
        }
        return Ok(keys);
    };
    let request = |name| pb::RangeRequest { key: Bytes::copy_from_slice(name), ..Default::default() };
    let (requests, mut pace) =
        (Vec::from_iter(items.iter().filter_map(Item::name).map(request)), Pace::default());
    for batch in requests.chunks(CONCURRENT_READS) {
        let responses = pace.run(try_join_all(batch.iter().map(|request| client.try_read(request)))).await?;
        responses.iter().for_each(|response| keys.add(&response.kvs));
    }
    Ok(keys)
}

impl Keys {
    fn add(&mut self, pairs: &[KeyValue]) {
        for pair in pairs {
            self.listing.insert(pair.key.to_vec(), [digest(&pair.value), (pair.lease != 0).into()]);
            self.revisions.insert(pair.key.to_vec(), pair.mod_revision);
        }
    }
}
