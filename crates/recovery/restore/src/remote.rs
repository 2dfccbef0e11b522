//! Calls that are repeated through an outage.

use std::time::{Duration, Instant};

use bytes::Bytes;
use etcd_proto::Unary;
use etcd_proto::etcdserverpb as pb;
use futures_util::future::LocalBoxFuture;
use tokio::task::JoinSet;
use tonic::{Code, Status};

use client::{Client, EncodedRequest, is_outage, refused};
use report::failure::Failure;

/// How long after its first failure a call is still repeated: longer than an election or a restart takes.
const RETRY_FOR: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How long one attempt may take.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Calls that [`concurrently`] has in flight.
const IN_FLIGHT_MAX: usize = 64;

/// A cluster. Clones share one connection.
#[derive(Clone)]
pub struct Remote {
    client: Client,
}

impl Remote {
    /// The cluster of `client`, with a time limit of its own for each attempt.
    pub fn new(client: Client) -> Remote {
        Remote { client: client.with_timeout(TIMEOUT) }
    }

    /// Repeats a call until it is answered or refused. A write may therefore be executed twice.
    pub async fn call<R: Unary>(&self, request: &R) -> Result<R::Response, Status> {
        R::decode_response(self.repeat(&EncodedRequest::of(request)).await?)
    }

    /// Makes one attempt.
    pub async fn call_once<R: Unary>(&self, request: &R) -> Result<R::Response, Status> {
        R::decode_response(self.attempt(&EncodedRequest::of(request)).await?)
    }

    /// As [`Remote::call`], with encoded messages.
    pub fn repeat<'a>(&'a self, request: &'a EncodedRequest) -> LocalBoxFuture<'a, Result<Bytes, Status>> {
        Box::pin(async move {
            let mut first_failure = None;
            loop {
                match self.attempt(request).await {
                    Err(status) if is_transient(&status) => {
                        if first_failure.get_or_insert_with(Instant::now).elapsed() > RETRY_FOR {
                            return Err(status);
                        }
                    }
                    result => return result,
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        })
    }

    fn attempt<'a>(&'a self, request: &'a EncodedRequest) -> LocalBoxFuture<'a, Result<Bytes, Status>> {
        Box::pin(async move {
            self.client.attempt(request).await.inspect_err(|status| {
                if has_old_token(status) {
                    self.client.disconnect();
                }
            })
        })
    }

    /// A linearizable read.
    pub fn range(&self, request: pb::RangeRequest) -> LocalBoxFuture<'_, Result<pb::RangeResponse, Status>> {
        Box::pin(async move { self.call(&request).await })
    }
}

/// Whether the same call may succeed later. A new connection logs in again, which replaces an expired token.
pub fn is_transient(status: &Status) -> bool {
    is_outage(status)
        || status.code() == Code::Unauthenticated
        || has_old_token(status)
        || status.message() == "etcdserver: too many requests"
}

/// Any change of users or roles outdates the JWTs of etcd.
fn has_old_token(status: &Status) -> bool {
    status.message().ends_with("revision of auth store is old")
}

/// The cheapest read at a revision; 0 is the latest.
pub fn probe(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest { key: "\0".into(), count_only: true, revision, ..Default::default() }
}

/// Counts all keys at a revision.
pub fn count_all(revision: i64) -> pb::RangeRequest {
    pb::RangeRequest { range_end: "\0".into(), ..probe(revision) }
}

/// For a write that an earlier attempt may have made.
pub fn unless_exists<T>(result: Result<T, Status>) -> Result<(), Status> {
    match result {
        Err(status) if !status.message().contains("already exists") => Err(status),
        _ => Ok(()),
    }
}

/// Whether a read was refused because its revision is gone.
pub fn is_compacted(status: &Status) -> bool {
    status.message().ends_with("required revision has been compacted")
}

/// Runs calls several at a time, and returns their results in no particular order.
pub async fn concurrently<T: 'static>(
    mut calls: impl Iterator<Item = impl Future<Output = Result<T, Status>> + 'static>,
) -> Result<Vec<T>, Status> {
    let (mut running, mut results) = (JoinSet::new(), Vec::new());
    loop {
        for call in calls.by_ref().take(IN_FLIGHT_MAX - running.len()) {
            running.spawn_local(call);
        }
        let Some(joined) = running.join_next().await else { return Ok(results) };
        results.push(joined.expect("a call does not panic")?);
    }
}

/// Why the cluster has not taken `what`.
pub fn failure(what: &str, status: &Status) -> Failure {
    let failure = Failure::new(format_args!("cannot import {what}: {}", refused(status).what()));
    match status.message() {
        message if message.contains("space exceeded") => failure.next("use a larger --quota-backend-bytes"),
        message if message.contains("too large") || message.contains("larger than max") => {
            failure.next("docs/migrating/etcd.md lists the limits on keys and revisions")
        }
        _ => failure,
    }
}
