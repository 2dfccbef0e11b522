//! The KV service: ranges, puts, deletes, transactions, compaction (`etcd-api.md` §4.4).

use std::sync::Arc;
use std::time::{Duration, Instant};

use budget::LongReads;
use budget::memory::buffer_bytes_max;
use etcd_machine::{KvError, ReadError, ReadLimit, Reader};
use etcd_proto::ReplyMode;
use etcd_proto::etcdserverpb as pb;
use tonic::Status;

use crate::call::Call;
use crate::context::{ServerContext, unexpected_response};
use crate::long_range::{self, RangeReply};
use crate::range_stream::{STEP, is_in_order};
use crate::{auth, convert, errors};

/// A read that takes more than this starts again, away from the threads that serve sockets.
const QUICK: ReadLimit = ReadLimit { keys: 256, bytes: 2 << 20 };

/// How long a client without a deadline waits for the rows of a physical compaction to be removed.
const SWEEP_WAIT: Duration = Duration::from_secs(60);

pub(crate) async fn range(
    context: &Arc<ServerContext>,
    call: Call,
    request: pb::RangeRequest,
) -> Result<RangeReply, Status> {
    let serializable = request.serializable;
    if request.revision > 0 {
        context.metrics.rpcs.past_reads.add(1);
    }
    if !serializable && context.handle.is_learner() {
        return Err(errors::NOT_FOR_LEARNER.into());
    }
    let request = convert::range(request).map_err(errors::of_kv)?;
    etcd_machine::validate_range(&request).map_err(errors::of_kv)?;
    if call.reply_mode != ReplyMode::Local {
        return Box::pin(ordered_range(context, call, request)).await.map(RangeReply::Whole);
    }
    context.handle.metrics().traffic.record(&request.key);
    if !serializable {
        context.key_barrier(&call, || etcd_machine::needs_of_range(&request)).await?;
    }
    context.handle.store_metrics().operations.ranges.add(1);
    let quick = may_be_quick(&request)
        .then(|| read_quickly(context, &call, |reader| reader.range(&request)))
        .flatten();
    if quick.is_none() && is_in_order(&request) && !request.is_filtered() {
        let started = Instant::now();
        let range = Box::pin(long_range::read(context, &call, request)).await;
        return long_range::answer(context, finish_read(context, started, range)?);
    }
    let (revision, response) = match quick {
        Some(result) => result?,
        None => read_long(context, &call, move |reader| reader.range(&request)).await?,
    };
    auth::note_read(context, &call, &response.kvs);
    Ok(RangeReply::Whole(convert::range_response(Some(context.header(revision)), response)))
}

/// A range that is read where the log says: as the only operation of a transaction.
async fn ordered_range(
    context: &ServerContext,
    call: Call,
    range: etcd_machine::RangeRequest,
) -> Result<pb::RangeResponse, Status> {
    let txn = etcd_machine::TxnRequest {
        success: vec![etcd_machine::RequestOp::Range(range)],
        ..etcd_machine::TxnRequest::default()
    };
    match context.propose(&call, etcd_machine::Command::Txn(txn)).await? {
        (etcd_machine::Response::Txn(mut response), revision) => match response.responses.pop() {
            Some(etcd_machine::ResponseOp::Range(_, range)) => {
                auth::note_read(context, &call, &range.kvs);
                Ok(convert::range_response(Some(context.header(revision)), range))
            }
            _ => Err(unexpected_response(&etcd_machine::Response::Txn(response))),
        },
        (other, _) => Err(unexpected_response(&other)),
    }
}

pub(crate) async fn put(
    context: &ServerContext,
    call: Call,
    request: pb::PutRequest,
) -> Result<pb::PutResponse, Status> {
    match context.propose(&call, etcd_machine::Command::Put(convert::put(request))).await? {
        (etcd_machine::Response::Put(response), revision) => {
            Ok(convert::put_response(Some(context.header(revision)), response))
        }
        (other, _) => Err(unexpected_response(&other)),
    }
}

pub(crate) async fn delete_range(
    context: &ServerContext,
    call: Call,
    request: pb::DeleteRangeRequest,
) -> Result<pb::DeleteRangeResponse, Status> {
    match context.propose(&call, etcd_machine::Command::DeleteRange(convert::delete_range(request))).await? {
        (etcd_machine::Response::DeleteRange(response), revision) => {
            Ok(convert::delete_range_response(Some(context.header(revision)), response))
        }
        (other, _) => Err(unexpected_response(&other)),
    }
}

pub(crate) async fn txn(
    context: &ServerContext,
    call: Call,
    request: pb::TxnRequest,
) -> Result<pb::TxnResponse, Status> {
    let serializable = all_serializable(&request);
    let request = convert::txn(request).map_err(errors::of_kv)?;
    if etcd_machine::is_read_only(&request) && call.reply_mode == ReplyMode::Local {
        return read_only_txn(context, call, request, serializable).await;
    }
    match context.propose(&call, etcd_machine::Command::Txn(request)).await? {
        (etcd_machine::Response::Txn(response), revision) => {
            auth::note_txn_reads(context, &call, &response.responses);
            Ok(convert::txn_response(Some(context.header(revision)), response))
        }
        (other, _) => Err(unexpected_response(&other)),
    }
}

async fn read_only_txn(
    context: &ServerContext,
    call: Call,
    request: etcd_machine::TxnRequest,
    serializable: bool,
) -> Result<pb::TxnResponse, Status> {
    etcd_machine::validate_txn(&request, context.config.max_txn_ops).map_err(errors::of_kv)?;
    if !serializable {
        context.key_barrier(&call, || etcd_machine::needs_of_txn(&request)).await?;
    }
    let quick =
        may_all_be_quick(&request).then(|| read_quickly(context, &call, |reader| reader.txn(&request)));
    let (revision, response) = match quick.flatten() {
        Some(result) => result?,
        None => read_long(context, &call, move |reader| reader.txn(&request)).await?,
    };
    context.handle.store_metrics().operations.count(&response.responses);
    auth::note_txn_reads(context, &call, &response.responses);
    Ok(convert::txn_response(Some(context.header(revision)), response))
}

pub(crate) async fn compact(
    context: &ServerContext,
    call: Call,
    request: pb::CompactionRequest,
) -> Result<pb::CompactionResponse, Status> {
    let (_, revision) =
        context.propose(&call, etcd_machine::Command::Compact { revision: request.revision }).await?;
    if request.physical {
        // The compaction has succeeded, so the client gets its answer in time even if the removal goes on.
        let left = |deadline: Instant| deadline.saturating_duration_since(Instant::now());
        let wait = call.deadline.map_or(SWEEP_WAIT, |deadline| left(deadline) / 2);
        tokio::select! {
            _ = Box::pin(tokio::time::timeout(wait, context.handle.sweep_now())) => {}
            () = context.stopped() => {}
        }
    }
    Ok(pb::CompactionResponse { header: Some(context.header(revision)) })
}

/// Whether a transaction has ranges, and all of them accept a stale answer. One without any is linearizable:
/// etcd answers it locally, and its compares may then be stale.
fn all_serializable(request: &pb::TxnRequest) -> bool {
    use pb::request_op::Request;
    let mut ops = request.success.iter().chain(&request.failure).peekable();
    ops.peek().is_some()
        && ops.all(|op| matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable))
}

/// At an old revision, each key of a range may take a seek.
fn may_be_quick(request: &etcd_machine::RangeRequest) -> bool {
    request.range_end.is_empty() || request.revision <= 0
}

/// A compare of a range may read large values.
fn may_all_be_quick(txn: &etcd_machine::TxnRequest) -> bool {
    txn.compare.iter().all(|compare| compare.range_end.is_empty())
        && txn.success.iter().chain(&txn.failure).all(|op| match op {
            etcd_machine::RequestOp::Range(range) => may_be_quick(range),
            etcd_machine::RequestOp::Txn(nested) => may_all_be_quick(nested),
            _ => true,
        })
}

/// `None` if it turns out to be long.
fn read_quickly<T>(
    context: &ServerContext,
    call: &Call,
    job: impl FnOnce(&Reader) -> Result<T, ReadError>,
) -> Option<Result<T, Status>> {
    let (limit, started) =
        (ReadLimit { bytes: QUICK.bytes.min(buffer_bytes_max()), ..QUICK }, Instant::now());
    match job(&context.reader_by(&call.caller).within(limit)) {
        Err(ReadError::Kv(KvError::ResponseTooLarge)) => None,
        result => Some(finish_read(context, started, result)),
    }
}

/// Runs a read that cannot be cut into steps. It gets one step among the others, and if that is too little, starts again in a queue that
/// only such reads wait in.
async fn read_long<T: Send + 'static>(
    context: &ServerContext,
    call: &Call,
    job: impl Fn(&Reader) -> Result<T, ReadError> + Send + Sync + 'static,
) -> Result<T, Status> {
    let (job, started) = (Arc::new(job), Instant::now());
    let run = |queue: &LongReads, limit: ReadLimit| {
        let (queue, job, reader) = (queue.clone(), job.clone(), context.reader_by(&call.caller));
        // The response is held twice while it is encoded.
        let limited = move || {
            job(&reader.within(ReadLimit { bytes: limit.bytes.min(buffer_bytes_max() / 2), ..limit }))
        };
        Box::pin(async move { queue.run(limited).await })
    };
    let mut result = run(&context.read_steps, STEP).await;
    if matches!(result, Err(ReadError::Kv(KvError::ResponseTooLarge))) {
        result = run(&context.unbounded_reads, ReadLimit::NONE).await;
    }
    finish_read(context, started, result)
}

fn finish_read<T>(
    context: &ServerContext,
    started: Instant,
    result: Result<T, ReadError>,
) -> Result<T, Status> {
    context.metrics.reads[usize::from(result.is_ok())].record(started.elapsed());
    result.map_err(|error| match error {
        ReadError::Kv(KvError::ResponseTooLarge) => {
            errors::of_own_shortage(budget::memory::refuse_buffer("an etcd response"))
        }
        other => errors::of_read(other),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(serializable: bool) -> pb::RequestOp {
        let range = pb::RangeRequest { serializable, ..Default::default() };
        pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(range)) }
    }

    /// etcd-api.md §4.4: etcd reads a compare-only transaction locally; we do not.
    #[test]
    fn a_transaction_is_read_locally_only_if_all_its_ranges_ask_for_it() {
        let txn = |success, failure| pb::TxnRequest { compare: vec![], success, failure };
        assert!(!all_serializable(&txn(vec![], vec![])));
        assert!(all_serializable(&txn(vec![op(true)], vec![op(true)])));
        assert!(!all_serializable(&txn(vec![op(true)], vec![op(false)])));
    }
}
