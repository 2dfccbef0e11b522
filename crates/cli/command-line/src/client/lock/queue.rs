//! The queue of a plain lock or an election, on etcd's keys, leases and watches, as `etcdctl` runs it.
//!
//! etcd's Lock and Election services delete a waiter's key when its call is cancelled. A member that wakes from a pause would so
//! take the lock from a waiter that has got it at another member meanwhile.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::hedging::{HedgedClient, Schedule, poll_time, seconds};
use super::holder::{Held, removed};
use crate::client::show;
use crate::failure::Failure;
use client::proto::pb::range_request::{SortOrder, SortTarget};
use client::proto::pb::{self, WatchClient};
use client::session::{Renewal, keep_alive};
use client::{CallError, Client};

/// Between reads while watches fail.
const UNWATCHED_DELAY: Duration = Duration::from_millis(500);
/// etcd's errors are known by their texts.
const LEASE_NOT_FOUND: &str = "requested lease not found";

/// One process's request for a lock or for leadership.
pub struct Candidate<'c> {
    client: &'c HedgedClient,
    name: &'c str,
    /// The latest that it was granted.
    lease: Option<i64>,
}

impl<'c> Candidate<'c> {
    pub fn new(client: &'c HedgedClient, name: &'c str) -> Candidate<'c> {
        Candidate { client, name, lease: None }
    }

    /// Waits until its key, which holds `value`, is the first. It queues again if its lease expires.
    pub async fn acquire(&mut self, value: &str, ttl_seconds: i64) -> Result<Held<'c>, Failure> {
        let grant = pb::LeaseGrantRequest { ttl: ttl_seconds, id: 0 };
        loop {
            // The lease of a try that loses has no keys, and expires.
            let granted =
                self.client.ask(Schedule::UNTIL_ANSWERED, async |it| it.try_read(&grant).await).await?;
            self.lease = Some(granted.value.id);
            let mut renewed = granted.sent;
            match self.wait(value, &granted.value, &mut renewed).await? {
                Some(held) => return Ok(held),
                None if renewed.elapsed() < seconds(granted.value.ttl) => return Err(removed(self.name)),
                None => {}
            }
        }
    }

    /// Revokes the lease, which deletes the key.
    pub async fn leave(self) -> Result<(), Failure> {
        let Some(id) = self.lease else { return Ok(()) };
        let revoke = pb::LeaseRevokeRequest { id };
        match self.client.ask(Schedule::CLEANUP, async |it| it.try_read(&revoke).await).await {
            Err(error) if !error.detail.contains(LEASE_NOT_FOUND) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Returns `None` once the key or its lease is gone.
    async fn wait(
        &self,
        value: &str,
        granted: &pb::LeaseGrantResponse,
        renewed: &mut Instant,
    ) -> Result<Option<Held<'c>>, CallError> {
        let Candidate { client, name, .. } = *self;
        let lease = granted.id;
        let ttl = seconds(granted.ttl);
        let schedule = Schedule::of_renewal(ttl);
        let key = format!("{name}/{lease:x}");
        let fence = match client.ask(schedule, async |it| enqueue(it, &key, value, lease).await).await {
            Err(error) if error.detail.contains(LEASE_NOT_FOUND) => return Ok(None),
            result => result?.value,
        };
        let mut predecessor = None;
        loop {
            let look = async |it: &Client| {
                let (place, left) =
                    tokio::join!(find_place(it, name, &key, fence, predecessor.as_ref()), renew(it, lease));
                let place = place?;
                Ok::<_, CallError>(if left? == 0 { Place::Gone } else { place })
            };
            let answer = client.ask(schedule, look).await?;
            match answer.value {
                Place::Gone => return Ok(None),
                Place::First if answer.is_fresh(ttl) => {
                    let client = client.clone();
                    let renewal = Renewal::start(granted.ttl, answer.sent, async move || {
                        Ok(client.ask(schedule, async |it| renew(it, lease).await).await?.value)
                    });
                    return Ok(Some(Held { name, key, revision: fence, lease, renewal }));
                }
                Place::First => {}
                Place::Behind { key, revision } => {
                    let limit = poll_time(ttl).saturating_sub(answer.sent.elapsed());
                    let has_changed = await_change(client, &single(key.clone()), revision, limit).await;
                    predecessor = (!has_changed).then_some(key);
                }
            }
            *renewed = answer.sent;
        }
    }
}

enum Place {
    First,
    /// The key just ahead, which still existed at `revision`.
    Behind {
        key: Bytes,
        revision: i64,
    },
    Gone,
}

/// Creates the key unless an earlier try has, and returns its fence.
async fn enqueue(client: &Client, key: &str, value: &str, lease: i64) -> Result<i64, CallError> {
    use pb::request_op::Request::{RequestPut, RequestRange};

    let key = Bytes::from(key.to_owned());
    let is_absent = pb::Compare {
        key: key.clone(),
        target: pb::compare::CompareTarget::Create.into(),
        target_union: Some(pb::compare::TargetUnion::CreateRevision(0)),
        ..Default::default()
    };
    let put =
        pb::PutRequest { key: key.clone(), value: value.to_owned().into(), lease, ..Default::default() };
    let request = pb::TxnRequest {
        compare: vec![is_absent],
        success: vec![pb::RequestOp { request: Some(RequestPut(put)) }],
        failure: vec![pb::RequestOp { request: Some(RequestRange(single(key))) }],
    };
    let answer = client.try_read(&request).await?;
    let earlier = match answer.responses.first().and_then(|it| it.response.as_ref()) {
        Some(pb::response_op::Response::ResponseRange(found)) => found.kvs.first(),
        _ => None,
    };
    Ok(earlier.map_or(show::revision(answer.header.as_ref()), |kv| kv.create_revision))
}

/// Reads the whole queue only if the known `predecessor` has left.
async fn find_place(
    client: &Client,
    name: &str,
    key: &str,
    fence: i64,
    predecessor: Option<&Bytes>,
) -> Result<Place, CallError> {
    if let Some(ahead) = predecessor {
        let found = client.try_read(&single(ahead.clone())).await?;
        if found.kvs.iter().any(|kv| kv.create_revision < fence) && is_queued(client, key, fence).await? {
            return Ok(Place::Behind { key: ahead.clone(), revision: show::revision(found.header.as_ref()) });
        }
    }
    let last_two = pb::RangeRequest {
        max_create_revision: fence,
        sort_order: SortOrder::Descend.into(),
        limit: 2,
        keys_only: true,
        ..first_of(name)
    };
    let found = client.try_read(&last_two).await?;
    Ok(match &found.kvs[..] {
        [own] if own.create_revision == fence => Place::First,
        [own, ahead] if own.create_revision == fence => {
            Place::Behind { key: ahead.key.clone(), revision: show::revision(found.header.as_ref()) }
        }
        _ => Place::Gone,
    })
}

async fn is_queued(client: &Client, key: &str, fence: i64) -> Result<bool, CallError> {
    let found = client.try_read(&single(key.to_owned().into())).await?;
    Ok(found.kvs.iter().any(|kv| kv.create_revision == fence))
}

async fn renew(client: &Client, lease: i64) -> Result<i64, CallError> {
    keep_alive(client, lease).await.map_err(|failure| CallError::unreachable(failure.what()))
}

/// A break deletes the lock's key and leaves its lease alive. This checks the key as often as the lease is renewed, and
/// treats the lease as lost once the key is gone.
pub async fn notice_break(client: &HedgedClient, held: &Held<'_>) -> Infallible {
    loop {
        sleep(held.renewal.interval()).await;
        if is_broken(client, held).await {
            break;
        }
    }
    held.renewal.give_up();
    std::future::pending().await
}

/// Without an answer the lease's own deadline decides.
pub async fn is_broken(client: &HedgedClient, held: &Held<'_>) -> bool {
    let answer = client.ask(Schedule::CLEANUP, async |it| is_queued(it, &held.key, held.revision).await);
    answer.await.is_ok_and(|is_queued| !is_queued.value)
}

/// Waits up to `limit` for a change of `keys` after `revision`, and returns whether it saw one.
///
/// The watch is only a hint to read again, because it is also silent at a member that has failed.
pub async fn await_change(
    client: &HedgedClient,
    keys: &pb::RangeRequest,
    revision: i64,
    limit: Duration,
) -> bool {
    let changed = async {
        let has_changed = watch(&client.current(), keys, revision).await.is_ok();
        if !has_changed {
            sleep(UNWATCHED_DELAY).await;
        }
        has_changed
    };
    timeout(limit, changed).await == Ok(true)
}

async fn watch(client: &Client, keys: &pb::RangeRequest, revision: i64) -> Result<(), Status> {
    let create = pb::WatchCreateRequest {
        key: keys.key.clone(),
        range_end: keys.range_end.clone(),
        start_revision: revision + 1,
        ..Default::default()
    };
    let request =
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let channel = client.channel().await.map_err(|failure| Status::unavailable(failure.what()))?;
    // The stream of requests stays open, or the server would end the watch.
    let requests = stream::iter([request]).chain(stream::pending());
    let mut answers = WatchClient::new(channel).watch(requests).await?.into_inner();
    while let Some(answer) = answers.message().await?.filter(|answer| !answer.canceled) {
        if !answer.events.is_empty() {
            return Ok(());
        }
    }
    Err(Status::unavailable("the server ended the watch"))
}

/// Reads the oldest key of a queue.
pub fn first_of(name: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: format!("{name}/").into(),
        // `0` is the character after the slash.
        range_end: format!("{name}0").into(),
        sort_target: SortTarget::Create.into(),
        sort_order: SortOrder::Ascend.into(),
        limit: 1,
        ..Default::default()
    }
}

fn single(key: Bytes) -> pb::RangeRequest {
    pb::RangeRequest { key, ..Default::default() }
}
