//! Short forms of the comparisons and operations of a transaction.

use bytes::Bytes;
use etcd_machine::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, LeaseId, PutRequest, RangeRequest, RequestOp,
    Revision,
};

/// The end of the range of all keys that begin with `prefix`.
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat().into(),
        None => Bytes::from_static(b"\0"),
    }
}

/// A read of one key.
pub fn key_range(key: impl Into<Bytes>) -> RangeRequest {
    RangeRequest { key: key.into(), ..RangeRequest::default() }
}

/// A read of all keys that begin with `prefix`.
pub fn prefix_range(prefix: impl Into<Bytes>) -> RangeRequest {
    let prefix: Bytes = prefix.into();
    let range_end = prefix_end(&prefix);
    RangeRequest {
        range_end,
        ..key_range(if prefix.is_empty() { Bytes::from_static(b"\0") } else { prefix })
    }
}

/// Reads one key.
pub fn get(key: impl Into<Bytes>) -> RequestOp {
    RequestOp::Range(key_range(key))
}

/// Writes one key.
pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> RequestOp {
    put_leased(key, value, 0)
}

/// Writes one key, which is deleted when `lease` ends.
pub fn put_leased(key: impl Into<Bytes>, value: impl Into<Bytes>, lease: LeaseId) -> RequestOp {
    RequestOp::Put(PutRequest { key: key.into(), value: value.into(), lease, ..PutRequest::default() })
}

/// Deletes one key.
pub fn delete(key: impl Into<Bytes>) -> RequestOp {
    RequestOp::DeleteRange(DeleteRangeRequest { key: key.into(), ..DeleteRangeRequest::default() })
}

/// Deletes all keys that begin with `prefix`.
pub fn delete_prefix(prefix: impl Into<Bytes>) -> RequestOp {
    let RangeRequest { key, range_end, .. } = prefix_range(prefix);
    RequestOp::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
}

/// Holds if the key was last written at `revision`, or for 0 if it does not exist.
pub fn unchanged(key: impl Into<Bytes>, revision: Revision) -> Compare {
    compare(key, CompareResult::Equal, CompareTarget::Mod(revision))
}

/// Holds if the key does not exist.
pub fn absent(key: impl Into<Bytes>) -> Compare {
    unchanged(key, 0)
}

/// Any comparison on one key.
pub fn compare(key: impl Into<Bytes>, result: CompareResult, target: CompareTarget) -> Compare {
    Compare { key: key.into(), range_end: Bytes::new(), result, target }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_above_all_its_keys() {
        assert_eq!(prefix_end(b"a/"), "a0");
        assert_eq!(prefix_end(b"a\xff"), "b");
        assert_eq!(prefix_end(b"\xff"), "\0");
    }
}
