//! What a search asks for.

use serde::{Deserialize, Serialize};
use trace_spans::{REQUEST_ID_KEY, Reason, SpanRecord, TracePart};

const LIMIT_DEFAULT: usize = 50;

/// Which traces to list. Below cluster version 6 it is also a message to the peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Filter {
    /// At most this many.
    pub(crate) limit: usize,
    /// Only those that are kept for this reason.
    pub(crate) reason: Option<Reason>,
    /// Only those with a span of this service.
    pub(crate) service: Option<String>,
    /// Only those with a span at least this long.
    pub(crate) duration_us_min: u64,
    /// Only those of this request.
    pub(crate) request_id: Option<String>,
    /// Only those whose id begins with these lower-case digits.
    pub(crate) id_prefix: Option<String>,
    /// Only those with a span whose name contains this, in either case.
    pub(crate) operation: Option<String>,
    /// Only those with a span or resource that has this key and value.
    pub(crate) attribute: Option<(String, String)>,
    /// Likewise. The message has no room for them.
    #[serde(skip)]
    pub(crate) further_attributes: Vec<(String, String)>,
    /// Only those that end at or after this time, in microseconds since 1970.
    pub(crate) from_unix_us: u64,
    /// Only those that start at or before it.
    pub(crate) to_unix_us: u64,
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
            further_attributes: Vec::new(),
            from_unix_us: 0,
            to_unix_us: u64::MAX,
        }
    }
}

impl Filter {
    /// What a trace must meet; never empty. A filter that asks for nothing lists the kept traces.
    pub(crate) fn conditions(&self) -> Vec<Condition> {
        let single = [
            self.reason.map(Condition::KeptAs),
            self.service.clone().map(Condition::Service),
            self.id_prefix.clone().map(Condition::IdPrefix),
            self.operation.clone().map(Condition::Operation),
            (self.duration_us_min > 0).then_some(Condition::DurationUsMin(self.duration_us_min)),
            (self.from_unix_us > 0).then_some(Condition::FromUnixUs(self.from_unix_us)),
            (self.to_unix_us < u64::MAX).then_some(Condition::ToUnixUs(self.to_unix_us)),
        ];
        let request = self.request_id.clone().map(|id| (REQUEST_ID_KEY.to_owned(), id));
        let attributes = self.attribute.iter().chain(&self.further_attributes).cloned().chain(request);
        let attributes = attributes.map(|(key, value)| Condition::Attribute { key, value });
        let conditions = Vec::from_iter(single.into_iter().flatten().chain(attributes));
        if conditions.is_empty() { vec![Condition::Kept] } else { conditions }
    }
}

/// One field of a [`Filter`]. A trace meets it if its part on any member does.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Condition {
    Kept,
    KeptAs(Reason),
    Service(String),
    IdPrefix(String),
    Operation(String),
    Attribute { key: String, value: String },
    DurationUsMin(u64),
    FromUnixUs(u64),
    ToUnixUs(u64),
}

impl Condition {
    pub(crate) fn is_met_by(&self, part: &TracePart) -> bool {
        let mut spans = part.spans.iter();
        match self {
            Condition::Kept => part.reason.is_some(),
            Condition::KeptAs(reason) => part.reason == Some(*reason),
            Condition::Service(service) => spans.any(|span| span.service == service.as_str()),
            Condition::IdPrefix(prefix) => part.trace_id.to_string().starts_with(prefix),
            Condition::Operation(text) => spans.any(|span| contains(&span.name, text)),
            Condition::Attribute { key, value } => spans.any(|span| has(span, key, value)),
            Condition::DurationUsMin(least) => {
                spans.any(|span| (span.end_unix_ns - span.start_unix_ns) / 1000 >= *least)
            }
            Condition::FromUnixUs(from) => spans.any(|span| span.end_unix_ns / 1000 >= *from),
            Condition::ToUnixUs(to) => spans.any(|span| span.start_unix_ns / 1000 <= *to),
        }
    }
}

fn contains(name: &str, text: &str) -> bool {
    text.is_empty()
        || name.as_bytes().windows(text.len()).any(|part| part.eq_ignore_ascii_case(text.as_bytes()))
}

/// As in Jaeger, a failed span has `error=true`.
fn has(span: &SpanRecord, key: &str, value: &str) -> bool {
    let resource = span.detail.iter().flat_map(|detail| &detail.resource);
    (span.error.is_some() && (key, value) == ("error", "true"))
        || span.attributes.iter().chain(resource).any(|found| found.0 == key && found.1 == value)
}
