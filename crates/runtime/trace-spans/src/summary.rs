//! A trace in one line, and the filter of a search.

use std::cmp::Reverse;
use std::collections::HashSet;

use serde::{Deserialize, Serialize};

use crate::buffer::TracePart;
use crate::ids::TraceId;
use crate::record::{REQUEST_ID_KEY, SpanRecord};
use crate::sampler::Reason;

const LIMIT_DEFAULT: usize = 50;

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
    pub(crate) fn of(part: &TracePart) -> Option<Summary> {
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
        let (first, second) =
            if self.start_unix_us <= other.start_unix_us { (self, other) } else { (other, self) };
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

/// Which traces to list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Filter {
    /// At most this many.
    pub limit: usize,
    /// Only those that are kept for this reason.
    pub reason: Option<Reason>,
    /// Only those with a span of this service.
    pub service: Option<String>,
    /// Only those with a span at least this long.
    pub duration_us_min: u64,
    /// Only those of this request. This also finds traces that are merely recent.
    pub request_id: Option<String>,
    /// Only those whose id begins with these lower-case digits. This finds recent ones too.
    pub id_prefix: Option<String>,
    /// Only those with a span whose name contains this, in either case.
    pub operation: Option<String>,
    /// Only those with a span or resource that has this key and value.
    pub attribute: Option<(String, String)>,
    /// Only those that end at or after this time, in microseconds since 1970.
    pub from_unix_us: u64,
    /// Only those that start at or before it.
    pub to_unix_us: u64,
}

impl Default for Filter {
    fn default() -> Filter {
        Filter {
            limit: LIMIT_DEFAULT,
            reason: None,
            service: None,
            duration_us_min: 0,
            request_id: None,
            id_prefix: None,
            operation: None,
            attribute: None,
            from_unix_us: 0,
            to_unix_us: u64::MAX,
        }
    }
}

impl Filter {
    /// Whether `id` has the wanted prefix.
    pub fn matches_id(&self, id: TraceId) -> bool {
        self.id_prefix.as_deref().is_none_or(|prefix| id.to_string().starts_with(prefix))
    }

    pub(crate) fn matches(&self, part: &TracePart) -> bool {
        let spans = || part.spans.iter();
        let is_listed = match self.request_id.as_deref() {
            Some(id) => spans().any(|span| span.attribute(REQUEST_ID_KEY) == Some(id)),
            None => part.reason.is_some() || self.id_prefix.is_some(),
        };
        is_listed
            && self.matches_id(part.trace_id)
            && self.operation.as_deref().is_none_or(|text| spans().any(|span| contains(&span.name, text)))
            && self.attribute.as_ref().is_none_or(|(key, value)| spans().any(|span| has(span, key, value)))
            && spans().any(|span| span.end_unix_ns / 1000 >= self.from_unix_us)
            && spans().any(|span| span.start_unix_ns / 1000 <= self.to_unix_us)
            && self.reason.is_none_or(|reason| part.reason == Some(reason))
            && self.service.as_deref().is_none_or(|service| spans().any(|span| span.service == service))
            && spans().any(|span| (span.end_unix_ns - span.start_unix_ns) / 1000 >= self.duration_us_min)
    }
}

fn contains(name: &str, text: &str) -> bool {
    text.is_empty()
        || name.as_bytes().windows(text.len()).any(|part| part.eq_ignore_ascii_case(text.as_bytes()))
}

fn has(span: &SpanRecord, key: &str, value: &str) -> bool {
    let resource = span.detail.iter().flat_map(|detail| &detail.resource);
    span.attributes.iter().chain(resource).any(|found| found.0 == key && found.1 == value)
}
