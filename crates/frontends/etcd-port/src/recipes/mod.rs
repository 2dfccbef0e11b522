//! Server-side locks and elections: a queue of keys under a prefix (`etcd-api.md` §4.9).
//!
//! ```text
//!   name/                    everybody who wants it puts a key named after their lease;
//!     ├─ name/6f1a  rev 17   who put first (lowest create_revision) has it,
//!     ├─ name/22c0  rev 19   and everybody else waits for the one before them to be deleted.
//!     └─ name/9b3e  rev 23
//! ```
//!
//! A lock does not fence: who was paused may believe to hold what has run out. Guard writes by comparing the
//! key's `create_revision`.

pub(crate) mod election;
pub(crate) mod lock;

use std::sync::Arc;

use bytes::Bytes;
use lock_index::{Interest, LockReader, QueueError};
use serving::Freshness;
use sim_hooks::reached;
use tonic::Status;

use crate::call::Call;
use crate::context::{ServerContext, unexpected_response};
use crate::errors;
use crate::watch::{Change, KeyWaiter};
use crate::watch_hub::ranges::prefix_end;

/// The lease of who brings none, in seconds.
const SESSION_TTL_SECONDS: i64 = 60;

/// A key in the queue.
#[derive(Clone, Debug)]
struct Candidate {
    prefix: Bytes,
    key: Bytes,
    lease: i64,
    /// Its key's `create_revision`: the number in the line.
    revision: etcd_machine::Revision,
    /// The value that the key had if it was there before.
    found_value: Option<Bytes>,
    /// The store's revision when it entered.
    entered_at: etcd_machine::Revision,
}

/// Enters the line of `name`; who is in it already, with the same lease, keeps its place.
async fn enter(
    context: &Arc<ServerContext>,
    call: &Call,
    name: &Bytes,
    lease: i64,
    value: Bytes,
) -> Result<CandidateGuard, Status> {
    let (context, call, name) = (context.clone(), call.clone(), name.clone());
    // A task goes on when its caller gives up: the key may be on its way, and must leave again.
    let entering = tokio::spawn(async move {
        let candidate = enqueue(&context, &call, &name, lease, value).await?;
        Ok(CandidateGuard { context, candidate, leaves: true })
    });
    entering.await.map_err(|_stopping| errors::STOPPED)?
}

async fn enqueue(
    context: &ServerContext,
    call: &Call,
    name: &[u8],
    lease: i64,
    value: Bytes,
) -> Result<Candidate, Status> {
    let lease = if lease == 0 { grant_session(context, call).await? } else { lease };
    let prefix = Bytes::from([name, b"/"].concat());
    let key = Bytes::from([&prefix, format!("{lease:x}").as_bytes()].concat());
    let request = etcd_machine::TxnRequest {
        compare: vec![created_at(&key, 0)],
        success: vec![etcd_machine::RequestOp::Put(etcd_machine::PutRequest {
            key: key.clone(),
            value,
            lease,
            ..Default::default()
        })],
        failure: vec![etcd_machine::RequestOp::Range(single(&key))],
    };
    let (response, entered_at) = txn(context, call, request).await?;
    let mut candidate = Candidate { prefix, key, lease, revision: entered_at, found_value: None, entered_at };
    if let Some(etcd_machine::ResponseOp::Range(_, found)) = response.responses.into_iter().next()
        && let Some(pair) = found.kvs.into_iter().next()
    {
        candidate.revision = pair.create_revision;
        candidate.found_value = Some(pair.value);
    }
    Ok(candidate)
}

async fn grant_session(context: &ServerContext, call: &Call) -> Result<i64, Status> {
    let request = etcd_proto::etcdserverpb::LeaseGrantRequest { ttl: SESSION_TTL_SECONDS, id: 0 };
    Ok(crate::lease::grant(context, call.clone(), request).await?.id)
}

/// Waits for the turn of the candidate in `line`. Returns the candidate, and what [`wait_turn`] returns.
///
/// As in etcd, it waits on at a member that is cut off: it holds nothing yet, and could not leave the queue.
async fn take_turn(
    line: CandidateGuard,
    call: &Call,
) -> Result<(Candidate, Option<etcd_machine::Revision>), Status> {
    let turn = tokio::select! {
        biased;
        turn = wait_turn(&line.context, call, &line.candidate) => turn,
        status = line.context.interrupted(Freshness::StaleAllowed) => Err(status),
    };
    match turn {
        Ok(turn) => Ok((line.stay(), turn)),
        Err(status) => {
            // Before the answer: a client that asks again with the same lease would take over a key that is about to be deleted.
            let context = line.context.clone();
            let candidate = line.stay();
            reached!("a waiter leaves its queue before it is answered");
            // On a task, so that it leaves even if the call is cancelled now.
            tokio::spawn(leave(context, candidate)).await.map_err(|_stopping| errors::STOPPED)?;
            Err(status)
        }
    }
}

/// Waits until nobody is before `candidate`, and returns the store's revision then. Returns `None` as soon as its own key is gone.
async fn wait_turn(
    context: &Arc<ServerContext>,
    call: &Call,
    candidate: &Candidate,
) -> Result<Option<etcd_machine::Revision>, Status> {
    let mut waited = false;
    while let Some(before) = predecessor(context, call, candidate)? {
        // Only keeps the queue in the index, which cannot wake the waiters of a queue that is too long for it.
        let _indexed = lock_of(context, call, &candidate.prefix).waiter(candidate.revision, Interest::Grant);
        let mut key_before = KeyWaiter::new(context, before.clone(), Change::Delete);
        let mut own_key = KeyWaiter::new(context, candidate.key.clone(), Change::Delete);
        // Either key may have gone before it was watched.
        if revision_if_queued(context, call, candidate)?.is_none() {
            return Ok(None);
        }
        if predecessor(context, call, candidate)? == Some(before) {
            tokio::select! {
                () = key_before.changed() => {}
                () = own_key.changed() => {}
                () = call.expired() => return Err(errors::DEADLINE_EXCEEDED.into()),
            }
        }
        waited = true;
    }
    if waited {
        // This member may not have applied the end of the candidate's lease yet.
        context.barrier(call).await?;
    }
    revision_if_queued(context, call, candidate)
}

/// The local store's revision, if it still has the key of `candidate`.
fn revision_if_queued(
    context: &ServerContext,
    call: &Call,
    candidate: &Candidate,
) -> Result<Option<etcd_machine::Revision>, Status> {
    let (now, found) =
        context.reader_by(&call.caller).range(&single(&candidate.key)).map_err(errors::of_read)?;
    Ok(found.kvs.first().is_some_and(|pair| pair.create_revision == candidate.revision).then_some(now))
}

/// The key just before `candidate` in its line. The local state is fresh enough: it holds `candidate` itself, so all
/// that came before it.
fn predecessor(context: &ServerContext, call: &Call, candidate: &Candidate) -> Result<Option<Bytes>, Status> {
    let indexed = lock_of(context, call, &candidate.prefix)
        .read(|queue| Some(queue.predecessor(candidate.revision)?.key.clone()));
    if let Some(key) = unless_too_long(indexed)? {
        return Ok(key);
    }
    let request = etcd_machine::RangeRequest {
        limit: 1,
        keys_only: true,
        max_create_revision: candidate.revision - 1,
        sort_order: etcd_machine::SortOrder::Descend,
        sort_target: etcd_machine::SortTarget::Create,
        ..below(&candidate.prefix)
    };
    Ok(first(context, call, &request)?.map(|pair| pair.key))
}

/// `None` if the queue is too long for the index. etcd has no such limit, so the caller scans the keys.
fn unless_too_long<T>(indexed: Result<T, QueueError>) -> Result<Option<T>, Status> {
    match indexed {
        Ok(found) => Ok(Some(found)),
        Err(QueueError::Read(error)) => Err(errors::of_read(error)),
        Err(QueueError::Stopped) => Err(errors::STOPPED.into()),
        Err(QueueError::TooManyKeys) => Ok(None),
    }
}

fn lock_of<'a>(context: &'a ServerContext, call: &Call, prefix: &'a [u8]) -> LockReader<'a> {
    LockReader {
        handle: &context.handle,
        keyspace: context.keyspace(),
        reader: context.reader_by(&call.caller),
        name: &prefix[..prefix.len() - 1],
    }
}

/// Who is first in the line of `prefix`.
fn leader(
    context: &ServerContext,
    call: &Call,
    prefix: &Bytes,
) -> Result<Option<etcd_machine::KeyValue>, Status> {
    let indexed = lock_of(context, call, prefix)
        .read(|queue| queue.entries().front().map(|it| (it.key.clone(), it.fence)));
    // The index has no values. If the leader resigns between the two reads, the scan decides.
    if let Some((key, fence)) = unless_too_long(indexed)?.flatten()
        && let Some(pair) = first(context, call, &single(&key))?.filter(|pair| pair.create_revision == fence)
    {
        return Ok(Some(pair));
    }
    let request = etcd_machine::RangeRequest {
        limit: 1,
        sort_order: etcd_machine::SortOrder::Ascend,
        sort_target: etcd_machine::SortTarget::Create,
        ..below(prefix)
    };
    first(context, call, &request)
}

fn first(
    context: &ServerContext,
    call: &Call,
    request: &etcd_machine::RangeRequest,
) -> Result<Option<etcd_machine::KeyValue>, Status> {
    let (_, response) = context.reader_by(&call.caller).range(request).map_err(errors::of_read)?;
    Ok(response.kvs.into_iter().next())
}

fn single(key: &Bytes) -> etcd_machine::RangeRequest {
    etcd_machine::RangeRequest { key: key.clone(), ..Default::default() }
}

fn below(prefix: &Bytes) -> etcd_machine::RangeRequest {
    let range_end = prefix_end(prefix).unwrap_or_else(|| Bytes::from_static(b"\0"));
    etcd_machine::RangeRequest { key: prefix.clone(), range_end, ..Default::default() }
}

fn created_at(key: &Bytes, revision: etcd_machine::Revision) -> etcd_machine::Compare {
    etcd_machine::Compare {
        key: key.clone(),
        range_end: Bytes::new(),
        result: etcd_machine::CompareResult::Equal,
        target: etcd_machine::CompareTarget::Create(revision),
    }
}

async fn txn(
    context: &ServerContext,
    call: &Call,
    request: etcd_machine::TxnRequest,
) -> Result<(etcd_machine::TxnResponse, etcd_machine::Revision), Status> {
    match context.propose(call, etcd_machine::Command::Txn(request)).await? {
        (etcd_machine::Response::Txn(response), revision) => Ok((response, revision)),
        (other, _) => Err(unexpected_response(&other)),
    }
}

/// Removes a candidate from the queue if its call is cancelled or fails while it waits.
struct CandidateGuard {
    context: Arc<ServerContext>,
    candidate: Candidate,
    leaves: bool,
}

impl CandidateGuard {
    fn stay(mut self) -> Candidate {
        self.leaves = false;
        self.candidate.clone()
    }
}

impl Drop for CandidateGuard {
    fn drop(&mut self) {
        if self.leaves {
            tokio::spawn(leave(self.context.clone(), self.candidate.clone()));
        }
    }
}

async fn leave(context: Arc<ServerContext>, candidate: Candidate) {
    let request = etcd_machine::TxnRequest {
        compare: vec![created_at(&candidate.key, candidate.revision)],
        success: vec![delete(&candidate.key)],
        failure: vec![],
    };
    if let Err(status) = txn(&context, &Call::internal(), request).await {
        tracing::warn!(%status, "a client left a line, but its key stays until its lease runs out");
    }
}

fn delete(key: &Bytes) -> etcd_machine::RequestOp {
    etcd_machine::RequestOp::DeleteRange(etcd_machine::DeleteRangeRequest {
        key: key.clone(),
        ..Default::default()
    })
}
