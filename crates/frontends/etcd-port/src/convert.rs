//! Conversions between protobuf messages and the state machine's types. Byte strings are moved, not copied.

use bytes::Bytes;
use etcd_machine::KvError;
use etcd_proto::{etcdserverpb as pb, mvccpb};

pub(crate) fn key_value(kv: etcd_machine::KeyValue) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: kv.key,
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        value: kv.value,
        lease: kv.lease,
    }
}

fn key_values(kvs: Vec<etcd_machine::KeyValue>) -> Vec<mvccpb::KeyValue> {
    kvs.into_iter().map(key_value).collect()
}

/// # Errors
/// [`KvError::InvalidSortOption`] if an order or target is none of etcd's.
pub(crate) fn range(request: pb::RangeRequest) -> Result<etcd_machine::RangeRequest, KvError> {
    use pb::range_request::{SortOrder, SortTarget};
    let order = SortOrder::try_from(request.sort_order).map_err(|_| KvError::InvalidSortOption)?;
    let target = SortTarget::try_from(request.sort_target).map_err(|_| KvError::InvalidSortOption)?;
    Ok(etcd_machine::RangeRequest {
        key: request.key,
        range_end: request.range_end,
        limit: request.limit,
        revision: request.revision,
        sort_order: match order {
            SortOrder::None => etcd_machine::SortOrder::None,
            SortOrder::Ascend => etcd_machine::SortOrder::Ascend,
            SortOrder::Descend => etcd_machine::SortOrder::Descend,
        },
        sort_target: match target {
            SortTarget::Key => etcd_machine::SortTarget::Key,
            SortTarget::Version => etcd_machine::SortTarget::Version,
            SortTarget::Create => etcd_machine::SortTarget::Create,
            SortTarget::Mod => etcd_machine::SortTarget::Mod,
            SortTarget::Value => etcd_machine::SortTarget::Value,
        },
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    })
}

pub(crate) fn put(request: pb::PutRequest) -> etcd_machine::PutRequest {
    etcd_machine::PutRequest {
        key: request.key,
        value: request.value,
        lease: request.lease,
        prev_kv: request.prev_kv,
        ignore_value: request.ignore_value,
        ignore_lease: request.ignore_lease,
    }
}

pub(crate) fn delete_range(request: pb::DeleteRangeRequest) -> etcd_machine::DeleteRangeRequest {
    etcd_machine::DeleteRangeRequest {
        key: request.key,
        range_end: request.range_end,
        prev_kv: request.prev_kv,
    }
}

/// # Errors
/// [`KvError::InvalidSortOption`] as for [`range`]; [`KvError::KeyNotFound`] for an operation without a member,
/// as etcd answers it.
pub(crate) fn txn(request: pb::TxnRequest) -> Result<etcd_machine::TxnRequest, KvError> {
    let mut refusal = None;
    let txn = txn_until(request, &mut refusal);
    let Some(refusal) = refusal else { return Ok(txn) };
    // etcd goes through the operations in order: what is wrong with an earlier one comes first.
    match etcd_machine::validate_txn(&txn, usize::MAX) {
        Err(earlier) if earlier != KvError::DuplicateKey => Err(earlier),
        _ => Err(refusal),
    }
}

/// Everything up to the first operation that makes no sense, and why it does not.
fn txn_until(request: pb::TxnRequest, refusal: &mut Option<KvError>) -> etcd_machine::TxnRequest {
    let mut ops = |ops: Vec<pb::RequestOp>| -> Vec<etcd_machine::RequestOp> {
        ops.into_iter()
            .map_while(|op| if refusal.is_none() { request_op(op, refusal) } else { None })
            .collect()
    };
    let (success, failure) = (ops(request.success), ops(request.failure));
    etcd_machine::TxnRequest { compare: request.compare.into_iter().map(compare).collect(), success, failure }
}

fn request_op(op: pb::RequestOp, refusal: &mut Option<KvError>) -> Option<etcd_machine::RequestOp> {
    use pb::request_op::Request;
    let op = match op.request {
        Some(Request::RequestRange(request)) => range(request).map(etcd_machine::RequestOp::Range),
        Some(Request::RequestPut(request)) => Ok(etcd_machine::RequestOp::Put(put(request))),
        Some(Request::RequestDeleteRange(request)) => {
            Ok(etcd_machine::RequestOp::DeleteRange(delete_range(request)))
        }
        Some(Request::RequestTxn(request)) => Ok(etcd_machine::RequestOp::Txn(txn_until(request, refusal))),
        None => Err(KvError::KeyNotFound),
    };
    op.map_err(|error| *refusal = Some(error)).ok()
}

/// An operand of another kind than the target names counts as absent, and an absent one as 0 or empty.
fn compare(compare: pb::Compare) -> etcd_machine::Compare {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    let result = CompareResult::try_from(compare.result).unwrap_or(CompareResult::Equal);
    let target = CompareTarget::try_from(compare.target).unwrap_or(CompareTarget::Version);
    let operand = compare.target_union;
    etcd_machine::Compare {
        key: compare.key,
        range_end: compare.range_end,
        result: match result {
            CompareResult::Equal => etcd_machine::CompareResult::Equal,
            CompareResult::Greater => etcd_machine::CompareResult::Greater,
            CompareResult::Less => etcd_machine::CompareResult::Less,
            CompareResult::NotEqual => etcd_machine::CompareResult::NotEqual,
        },
        target: match (target, operand) {
            (CompareTarget::Version, Some(TargetUnion::Version(value))) => {
                etcd_machine::CompareTarget::Version(value)
            }
            (CompareTarget::Version, _) => etcd_machine::CompareTarget::Version(0),
            (CompareTarget::Create, Some(TargetUnion::CreateRevision(value))) => {
                etcd_machine::CompareTarget::Create(value)
            }
            (CompareTarget::Create, _) => etcd_machine::CompareTarget::Create(0),
            (CompareTarget::Mod, Some(TargetUnion::ModRevision(value))) => {
                etcd_machine::CompareTarget::Mod(value)
            }
            (CompareTarget::Mod, _) => etcd_machine::CompareTarget::Mod(0),
            (CompareTarget::Value, Some(TargetUnion::Value(value))) => {
                etcd_machine::CompareTarget::Value(value)
            }
            (CompareTarget::Value, _) => etcd_machine::CompareTarget::Value(Bytes::new()),
            (CompareTarget::Lease, Some(TargetUnion::Lease(value))) => {
                etcd_machine::CompareTarget::Lease(value)
            }
            (CompareTarget::Lease, _) => etcd_machine::CompareTarget::Lease(0),
        },
    }
}

pub(crate) fn range_response(
    header: Option<pb::ResponseHeader>,
    response: etcd_machine::RangeResponse,
) -> pb::RangeResponse {
    pb::RangeResponse { header, kvs: key_values(response.kvs), more: response.more, count: response.count }
}

pub(crate) fn put_response(
    header: Option<pb::ResponseHeader>,
    response: etcd_machine::PutResponse,
) -> pb::PutResponse {
    pb::PutResponse { header, prev_kv: response.prev_kv.map(key_value) }
}

pub(crate) fn delete_range_response(
    header: Option<pb::ResponseHeader>,
    response: etcd_machine::DeleteRangeResponse,
) -> pb::DeleteRangeResponse {
    pb::DeleteRangeResponse { header, deleted: response.deleted, prev_kvs: key_values(response.prev_kvs) }
}

/// The responses inside carry only a revision in their header; a nested transaction's header is empty.
pub(crate) fn txn_response(
    header: Option<pb::ResponseHeader>,
    response: etcd_machine::TxnResponse,
) -> pb::TxnResponse {
    pb::TxnResponse {
        header,
        succeeded: response.succeeded,
        responses: response.responses.into_iter().map(response_op).collect(),
    }
}

fn response_op(response: etcd_machine::ResponseOp) -> pb::ResponseOp {
    use pb::response_op::Response;
    let only = |revision| Some(pb::ResponseHeader { revision, ..Default::default() });
    pb::ResponseOp {
        response: Some(match response {
            etcd_machine::ResponseOp::Range(revision, response) => {
                Response::ResponseRange(range_response(only(revision), response))
            }
            etcd_machine::ResponseOp::Put(revision, response) => {
                Response::ResponsePut(put_response(only(revision), response))
            }
            etcd_machine::ResponseOp::DeleteRange(revision, response) => {
                Response::ResponseDeleteRange(delete_range_response(only(revision), response))
            }
            etcd_machine::ResponseOp::Txn(response) => {
                Response::ResponseTxn(txn_response(Some(pb::ResponseHeader::default()), response))
            }
        }),
    }
}

pub(crate) fn member(member: node::MemberInfo) -> pb::Member {
    pb::Member {
        is_learner: member.is_learner(),
        id: member.id.0,
        name: member.name,
        peer_urls: member.peer_urls,
        client_urls: member.client_urls,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_sort_options_are_refused() {
        for (sort_order, sort_target) in [(3, 0), (0, 5), (-1, 0)] {
            let request = pb::RangeRequest { sort_order, sort_target, ..Default::default() };
            assert_eq!(range(request), Err(KvError::InvalidSortOption));
        }
    }

    /// etcd-api.md §4.4: "An op with no member set → key not found".
    #[test]
    fn an_operation_without_a_member_is_a_key_not_found() {
        let request = pb::TxnRequest { success: vec![pb::RequestOp::default()], ..Default::default() };
        assert_eq!(txn(request), Err(KvError::KeyNotFound));
    }

    #[test]
    fn an_operand_of_another_kind_than_the_target_counts_as_absent() {
        let wire = pb::Compare {
            target: pb::compare::CompareTarget::Mod.into(),
            target_union: Some(pb::compare::TargetUnion::Version(7)),
            ..Default::default()
        };
        assert_eq!(compare(wire).target, etcd_machine::CompareTarget::Mod(0));
    }

    /// etcd-api.md §4.3.1: inside a transaction only the revision; a nested one has an empty header.
    #[test]
    fn responses_inside_a_transaction_carry_only_the_revision() {
        let nested = etcd_machine::TxnResponse {
            succeeded: true,
            responses: vec![etcd_machine::ResponseOp::Put(5, etcd_machine::PutResponse::default())],
        };
        let outer = etcd_machine::TxnResponse {
            succeeded: true,
            responses: vec![etcd_machine::ResponseOp::Txn(nested)],
        };
        let wire = txn_response(None, outer);
        let Some(pb::response_op::Response::ResponseTxn(nested)) = &wire.responses[0].response else {
            panic!("{wire:?}")
        };
        assert_eq!(nested.header, Some(pb::ResponseHeader::default()));
        let Some(pb::response_op::Response::ResponsePut(put)) = &nested.responses[0].response else {
            panic!("{wire:?}")
        };
        assert_eq!(put.header, Some(pb::ResponseHeader { revision: 5, ..Default::default() }));
    }
}
