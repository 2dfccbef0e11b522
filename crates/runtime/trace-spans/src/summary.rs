//! A trace in one line.

use std::cmp::Reverse;
use std::collections::HashSet;

use serde::{Deserialize, Serialize};

use crate::buffer::TracePart;
use crate::ids::TraceId;
use crate::record::{REQUEST_ID_KEY, SpanRecord};
use crate::sampler::Reason;

/// A trace, or a part of one, in one line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The trace.
    pub trace_id: TraceId,
    /// Of its outermost span.
    pub service: String,
    /// Likewise.
    pub name: String,
    /// Its earliest start, in microseconds since 1970.
    pub start_unix_us: u64,
    /// From there to its latest end.
    pub duration_us: u64,
    /// How many spans it has.
    pub span_count: usize,
    /// Why it is kept; `None` if it is merely recent.
    pub reason: Option<Reason>,
    /// The error of its outermost span that failed.
    pub error: Option<String>,
    /// Its `X-Request-Id`.
    pub request_id: Option<String>,
}

impl Summary {
    /// `None` if the part has no span.
    pub fn of(part: &TracePart) -> Option<Summary> {
        // A parent starts first, or at the same time and lasts longer.
        let order = |span: &&SpanRecord| (span.start_unix_ns, Reverse(span.end_unix_ns));
        let outermost = part.spans.iter().min_by_key(order)?;
        let failed = part.spans.iter().filter(|span| span.error.is_some()).min_by_key(order);
        let start_unix_us = outermost.start_unix_ns / 1000;
        let end_unix_us = part.spans.iter().map(|span| span.end_unix_ns / 1000).max()?;
        Some(Summary {
            trace_id: part.trace_id,
            service: outermost.service.to_string(),
            name: outermost.name.to_string(),
            start_unix_us,
            duration_us: end_unix_us.saturating_sub(start_unix_us),
            span_count: part.spans.iter().map(|span| span.span_id).collect::<HashSet<_>>().len(),
            reason: part.reason,
            error: failed.and_then(|span| span.error.clone()),
            request_id: part.spans.iter().find_map(|span| span.attribute(REQUEST_ID_KEY)).map(str::to_owned),
        })
    }

    /// Describes two parts of one trace together.
    #[must_use]
    pub fn merge(self, other: Summary) -> Summary {
        let order = |part: &Summary| (part.start_unix_us, Reverse(part.duration_us));
        let (first, second) = if order(&self) <= order(&other) { (self, other) } else { (other, self) };
        let second_end_us = (second.start_unix_us - first.start_unix_us).saturating_add(second.duration_us);
        Summary {
            duration_us: first.duration_us.max(second_end_us),
            span_count: first.span_count.saturating_add(second.span_count),
            reason: first.reason.max(second.reason),
            error: first.error.or(second.error),
            request_id: first.request_id.or(second.request_id),
            ..first
        }
    }
}
