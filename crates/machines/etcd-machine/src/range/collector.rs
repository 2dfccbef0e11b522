//! Applies a range's order, filters and limit.

use std::cmp::Ordering;

use bytes::Bytes;
use storage::EngineError;

use super::Lazy;
use crate::read_limit::{ReadLimit, size_bytes};
use crate::record::{Pair, Value};
use crate::store::Store;
use crate::{RangeRequest, RangeResponse, SortOrder, SortTarget, values};

/// Counts every pair and keeps those that the request asks for.
///
/// As in etcd the limit is applied to the rows in key order, and one row more than the limit is kept to know
/// whether there are more, unless an order or a filter is given; then it is applied after those. A target
/// without an order therefore sorts the first `limit + 1` rows and drops the last of them.
pub(super) struct Collector<'r> {
    store: &'r Store,
    request: &'r RangeRequest,
    left: &'r mut ReadLimit,
    limit: Option<usize>,
    sort: Option<(SortTarget, bool)>,
    /// Rows to keep in key order; beyond that they are only counted.
    keep_max: usize,
    count: i64,
    /// Separate values are not read yet, unless they decide the order.
    kept: Vec<(Bytes, Pair)>,
}

impl<'r> Collector<'r> {
    pub(super) fn new(store: &'r Store, request: &'r RangeRequest, left: &'r mut ReadLimit) -> Collector<'r> {
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0);
        let descending = request.sort_order == SortOrder::Descend;
        let by_key_ascending = request.sort_target == SortTarget::Key && !descending;
        let sort = (!by_key_ascending).then_some((request.sort_target, descending));
        let keep_all = sort.is_some() && request.sort_order != SortOrder::None;
        let keep_max = match limit {
            _ if request.count_only => 0,
            Some(limit) if !(keep_all || (sort.is_some() && request.is_filtered())) => {
                limit.saturating_add(1)
            }
            _ => usize::MAX,
        };
        Collector { store, request, left, limit, sort, keep_max, count: 0, kept: Vec::new() }
    }

    /// Returns whether to go on. All pairs count, also beyond the request's limit.
    pub(super) fn offer(&mut self, key: Bytes, pair: Option<Lazy>) -> Result<bool, EngineError> {
        self.left.keys = self.left.keys.saturating_sub(1);
        self.count += i64::from(pair.is_some());
        if let Some(pair) = pair.filter(|_| self.kept.len() < self.keep_max) {
            let mut pair = pair.decode()?;
            if passes(self.request, &pair) {
                if self.request.sort_target == SortTarget::Value {
                    pair = values::inlined(self.store, &key, pair)?;
                } else if self.request.keys_only {
                    pair.value = Value::Inline(Bytes::new());
                }
                self.left.bytes = self.left.bytes.saturating_sub(size_bytes(&key, &pair));
                self.kept.push((key, pair));
                self.shed();
            }
        }
        Ok(!self.left.is_reached())
    }

    /// Keeps memory in proportion to the limit while everything must be looked at.
    fn shed(&mut self) {
        let Some(limit) = self.limit else { return };
        if self.keep_max == usize::MAX && self.kept.len() / 2 > limit.saturating_add(64) {
            self.sort();
            self.truncate(limit.saturating_add(1));
        }
    }

    fn truncate(&mut self, len: usize) {
        if len < self.kept.len() && !self.left.is_reached() {
            self.left.bytes +=
                self.kept.drain(len..).map(|(key, pair)| size_bytes(&key, &pair)).sum::<usize>();
        }
    }

    /// Stable, so that equal pairs stay in key order, in both directions.
    fn sort(&mut self) {
        let Some((target, descending)) = self.sort else { return };
        self.kept.sort_by(|a, b| {
            let order = compare(target, a, b);
            if descending { order.reverse() } else { order }
        });
    }

    /// The response is empty if the read limit was reached.
    pub(super) fn finish(mut self) -> Result<RangeResponse, EngineError> {
        if self.left.is_reached() {
            return Ok(RangeResponse::default());
        }
        self.sort();
        let more = self.limit.is_some_and(|limit| self.kept.len() > limit);
        self.truncate(self.limit.unwrap_or(usize::MAX));
        let mut kvs = Vec::with_capacity(self.kept.len());
        for (key, pair) in self.kept {
            kvs.push(match self.request.keys_only {
                true => pair.to_key_value(key, Bytes::new()),
                false => values::key_value(self.store, key, &pair)?,
            });
        }
        Ok(RangeResponse { kvs, more, count: self.count })
    }
}

fn passes(request: &RangeRequest, pair: &Pair) -> bool {
    let above = |min: i64, revision: i64| min == 0 || revision >= min;
    let below = |max: i64, revision: i64| max == 0 || revision <= max;
    below(request.max_mod_revision, pair.mod_revision)
        && above(request.min_mod_revision, pair.mod_revision)
        && below(request.max_create_revision, pair.create_revision)
        && above(request.min_create_revision, pair.create_revision)
}

fn compare(target: SortTarget, (a_key, a): &(Bytes, Pair), (b_key, b): &(Bytes, Pair)) -> Ordering {
    match (target, &a.value, &b.value) {
        (SortTarget::Key, ..) => a_key.cmp(b_key),
        (SortTarget::Version, ..) => a.version.cmp(&b.version),
        (SortTarget::Create, ..) => a.create_revision.cmp(&b.create_revision),
        (SortTarget::Mod, ..) => a.mod_revision.cmp(&b.mod_revision),
        (SortTarget::Value, Value::Inline(a), Value::Inline(b)) => a.cmp(b),
        (SortTarget::Value, ..) => {
            unreachable!("values that decide the order are read when they are offered")
        }
    }
}
