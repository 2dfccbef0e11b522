//! Transactions: compare, check, then do.
//!
//! ```text
//!   resolve: all compares, nested ones included, against the state before      ──▶ which operations
//!   check:   leases, ignore_value, ignore_lease, revisions of those operations ──▶ a refusal changes nothing
//!   run:     in order; ranges see what earlier operations wrote
//! ```
//!
//! Because a key is written at most once (`validate.rs`), what `check` saw of it is what `run` finds.

use bytes::Bytes;
use storage::EngineError;
use types::planted;

use crate::range::{Lazy, latest, range_unchecked, visit_latest};
use crate::record::Pair;
use crate::store::Store;
use crate::write::{Fallible, Writer, lease_exists};
use crate::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, KeyRange, KvError, PutRequest, RangeRequest,
    RangeResponse, ReadLimit, RequestOp, ResponseOp, Revision, TxnRequest, TxnResponse, values,
};

/// Bytes that the ranges and deletes of one transaction may return together: the most that a gRPC client of etcd receives. A small request can ask
/// for the whole store thousands of times.
const RESPONSE_BYTES_MAX: usize = 2 << 30;

/// A transaction whose branches are chosen.
struct Resolved<'t> {
    succeeded: bool,
    steps: Vec<Step<'t>>,
}

enum Step<'t> {
    Range(&'t RangeRequest),
    Put(&'t PutRequest),
    DeleteRange(&'t DeleteRangeRequest),
    Txn(Resolved<'t>),
}

/// Runs a transaction that has been validated. Without a `limit` nobody reads the response, and its ranges are left empty.
pub(crate) fn run_txn(
    writer: &mut Writer<'_>,
    compacted: Revision,
    request: &TxnRequest,
    limit: Option<&mut ReadLimit>,
) -> Fallible<TxnResponse> {
    // Only reads outside the log have a limit on keys, so stopping here changes no effect.
    let mut keys_left = limit.as_ref().map_or(usize::MAX, |limit| limit.keys);
    let resolved = resolve(writer.store, request, &mut keys_left)?;
    if keys_left == 0 {
        return Ok(Err(KvError::ResponseTooLarge));
    }
    let checked = check_puts(writer.store, &resolved)?.and_then(|()| {
        planted!(ReadsCompactedInTxn in writer.store.bugs => return Ok(()));
        check_ranges(writer.begin, compacted, &resolved)
    });
    if let Err(refusal) = checked {
        return Ok(Err(refusal));
    }
    let Some(limit) = limit else {
        return run(writer, resolved, &mut ReadLimit { keys: 0, bytes: 0 }).map(Ok);
    };
    let granted = limit.bytes.min(RESPONSE_BYTES_MAX + 1);
    let mut left = ReadLimit { keys: keys_left, bytes: granted };
    let response = run(writer, resolved, &mut left)?;
    limit.bytes -= granted - left.bytes;
    Ok(if left.is_reached() { Err(KvError::ResponseTooLarge) } else { Ok(response) })
}

fn resolve<'t>(
    store: &Store,
    request: &'t TxnRequest,
    keys_left: &mut usize,
) -> Result<Resolved<'t>, EngineError> {
    let mut succeeded = true;
    for compare in &request.compare {
        succeeded = succeeded && holds(store, compare, keys_left)?;
    }
    let branch = if succeeded { &request.success } else { &request.failure };
    let steps = branch.iter().map(|op| {
        Ok(match op {
            RequestOp::Range(range) => Step::Range(range),
            RequestOp::Put(put) => Step::Put(put),
            RequestOp::DeleteRange(delete) => Step::DeleteRange(delete),
            RequestOp::Txn(txn) => Step::Txn(resolve(store, txn, keys_left)?),
        })
    });
    Ok(Resolved { succeeded, steps: steps.collect::<Result<_, EngineError>>()? })
}

/// Whether a compare holds: for every key of its range, or for a pair of zeros if there is none.
fn holds(store: &Store, compare: &Compare, keys_left: &mut usize) -> Result<bool, EngineError> {
    let mut found = false;
    let mut all = true;
    let keys = KeyRange::new(&compare.key, &compare.range_end);
    visit_latest(store, &keys, |key, pair: Lazy| {
        let pair = pair.decode()?;
        let is_value_compared = matches!(compare.target, CompareTarget::Value(_));
        let value = if is_value_compared { values::load(store, &key, &pair)? } else { Bytes::new() };
        found = true;
        all = pair_holds(compare, Some(&pair), &value);
        *keys_left = keys_left.saturating_sub(1);
        Ok(all && *keys_left > 0)
    })?;
    Ok(if found { all } else { pair_holds(compare, None, &[]) })
}

fn pair_holds(compare: &Compare, pair: Option<&Pair>, value: &[u8]) -> bool {
    let of = |property: fn(&Pair) -> i64| pair.map_or(0, property);
    let order = match &compare.target {
        CompareTarget::Version(operand) => of(|pair| pair.version).cmp(operand),
        CompareTarget::Create(operand) => of(|pair| pair.create_revision).cmp(operand),
        CompareTarget::Mod(operand) => of(|pair| pair.mod_revision).cmp(operand),
        CompareTarget::Lease(operand) => of(|pair| pair.lease).cmp(operand),
        CompareTarget::Value(operand) => match pair {
            Some(_) => value.cmp(operand),
            // There is no way to name a missing value, so no comparison with it holds, not even NOT_EQUAL.
            None => return false,
        },
    };
    match compare.result {
        CompareResult::Equal => order.is_eq(),
        CompareResult::Greater => order.is_gt(),
        CompareResult::Less => order.is_lt(),
        CompareResult::NotEqual => order.is_ne(),
    }
}

/// etcd checks the puts of the whole chosen path before any range of it.
fn check_puts(store: &Store, resolved: &Resolved<'_>) -> Fallible<()> {
    for step in &resolved.steps {
        let checked = match step {
            Step::Put(put) => check_put(store, put)?,
            Step::Txn(nested) => check_puts(store, nested)?,
            Step::Range(_) | Step::DeleteRange(_) => Ok(()),
        };
        if checked.is_err() {
            return Ok(checked);
        }
    }
    Ok(Ok(()))
}

fn check_put(store: &Store, put: &PutRequest) -> Fallible<()> {
    if (put.ignore_value || put.ignore_lease) && latest(store, &put.key)?.is_none() {
        return Ok(Err(KvError::KeyNotFound));
    }
    Ok(if lease_exists(store, put.lease)? { Ok(()) } else { Err(KvError::LeaseNotFound) })
}

/// Unlike a range of its own, a range in a transaction is refused if its revision is negative and below the
/// compacted one (which is -1 at first).
fn check_ranges(begin: Revision, compacted: Revision, resolved: &Resolved<'_>) -> Result<(), KvError> {
    for step in &resolved.steps {
        match step {
            Step::Range(range) if range.revision > begin => return Err(KvError::FutureRevision),
            Step::Range(range) if range.revision != 0 && range.revision < compacted => {
                return Err(KvError::Compacted);
            }
            Step::Txn(nested) => check_ranges(begin, compacted, nested)?,
            Step::Range(_) | Step::Put(_) | Step::DeleteRange(_) => {}
        }
    }
    Ok(())
}

/// Ranges are skipped once the limit is reached. Writes never are: the limit must not change the state.
fn run(
    writer: &mut Writer<'_>,
    resolved: Resolved<'_>,
    left: &mut ReadLimit,
) -> Result<TxnResponse, EngineError> {
    let mut responses = Vec::with_capacity(resolved.steps.len());
    for step in resolved.steps {
        responses.push(match step {
            Step::Range(_) if left.is_reached() => {
                ResponseOp::Range(writer.revision(), RangeResponse::default())
            }
            Step::Range(range) => {
                if range.revision > 0 {
                    writer.store.show_history();
                }
                let response = range_unchecked(writer.store, writer.revision(), range, left)?;
                ResponseOp::Range(writer.revision(), response)
            }
            Step::Put(put) => {
                let response = writer.put(put)?;
                ResponseOp::Put(writer.revision(), response)
            }
            Step::DeleteRange(delete) => {
                let response = writer.delete_range(delete, left)?;
                ResponseOp::DeleteRange(writer.revision(), response)
            }
            Step::Txn(nested) => ResponseOp::Txn(run(writer, nested, left)?),
        });
    }
    Ok(TxnResponse { succeeded: resolved.succeeded, responses })
}
