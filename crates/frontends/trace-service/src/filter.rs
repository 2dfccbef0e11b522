//! What a search asks for.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use trace_spans::{PackedPart, REQUEST_ID_KEY, Reason, SpanView, TagSource};

const LIMIT_DEFAULT: usize = 50;

/// Which traces to list.
#[derive(Clone, Debug, PartialEq, Eq)]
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
    /// Only those that have each of these keys and values, in a span, a resource or an event.
    pub(crate) attributes: Vec<(String, String)>,
    /// Only those that end at or after this time, in microseconds since 1970.
    pub(crate) from_unix_us: u64,
    /// Only those that start at or before it.
    pub(crate) to_unix_us: u64,
    /// Only those with such a span.
    pub(crate) span: Option<SpanFilter>,
}

/// What one span must meet all at once, as in Jaeger's searches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SpanFilter {
    pub(crate) service: String,
    /// The whole name.
    pub(crate) name: Option<String>,
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) duration_ns: RangeInclusive<u64>,
    pub(crate) start_unix_us: RangeInclusive<u64>,
}

impl SpanFilter {
    fn is_met_by(&self, part: &PackedPart) -> bool {
        let of_service = || part.spans().filter(|span| span.service == self.service);
        let mut spans = of_service().filter(|span| {
            self.name.as_ref().is_none_or(|name| span.name == name)
                && self.duration_ns.contains(&(span.end_unix_ns - span.start_unix_ns))
                && self.start_unix_us.contains(&(span.start_unix_ns / 1000))
        });
        let Some(first) = spans.next() else { return false };
        // Only one span carries the resource that it shares with others of its service.
        let is_in_resource = |key: &str, value: &str| {
            of_service().any(|span| {
                span.any_tag(&mut |source, found, text| {
                    source == TagSource::Resource && found == key && matches(text, value)
                })
            })
        };
        let own_tags = Vec::from_iter(self.tags.iter().filter(|(key, value)| !is_in_resource(key, value)));
        [first]
            .into_iter()
            .chain(spans)
            .any(|span| own_tags.iter().all(|(key, value)| has(&span, key, value)))
    }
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
            attributes: Vec::new(),
            from_unix_us: 0,
            to_unix_us: u64::MAX,
            span: None,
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
            self.span.clone().map(Condition::Span),
        ];
        let request = self.request_id.clone().map(|id| (REQUEST_ID_KEY.to_owned(), id));
        let attributes = self.attributes.iter().cloned().chain(request);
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
    Span(SpanFilter),
}

impl Condition {
    pub(crate) fn is_met_by(&self, part: &PackedPart) -> bool {
        let mut spans = part.spans();
        match self {
            Condition::Kept => part.reason.is_some(),
            Condition::KeptAs(reason) => part.reason == Some(*reason),
            Condition::Service(service) => spans.any(|span| span.service == service.as_str()),
            Condition::IdPrefix(prefix) => part.trace_id.to_string().starts_with(prefix),
            Condition::Operation(text) => spans.any(|span| contains(span.name, text)),
            Condition::Attribute { key, value } => spans.any(|span| has(&span, key, value)),
            Condition::DurationUsMin(least) => {
                spans.any(|span| (span.end_unix_ns - span.start_unix_ns) / 1000 >= *least)
            }
            Condition::FromUnixUs(from) => spans.any(|span| span.end_unix_ns / 1000 >= *from),
            Condition::ToUnixUs(to) => spans.any(|span| span.start_unix_ns / 1000 <= *to),
            Condition::Span(filter) => filter.is_met_by(part),
        }
    }
}

fn contains(name: &str, text: &str) -> bool {
    text.is_empty()
        || name.as_bytes().windows(text.len()).any(|part| part.eq_ignore_ascii_case(text.as_bytes()))
}

/// As in Jaeger, a span's status and kind count among its tags.
fn has(span: &SpanView<'_>, key: &str, value: &str) -> bool {
    let is_field = match (key, value) {
        ("error", "true") | ("otel.status_code", "ERROR") => span.error.is_some(),
        ("otel.status_description", _) => span.error == Some(value),
        ("span.kind", _) => span.kind.name() == value,
        _ => false,
    };
    is_field || span.any_tag(&mut |_, found, text| found == key && matches(text, value))
}

/// Whether `text` is `value`, or an array with that element. An array is held as text, such as `[a, b]`.
fn matches(text: &str, value: &str) -> bool {
    const SEPARATOR: &str = ", ";
    let Some(elements) = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) else {
        return text == value;
    };
    // An element may contain the separator, so it cannot be found by splitting.
    let starts = elements.match_indices(SEPARATOR).map(|(at, _)| at + SEPARATOR.len());
    let mut rests = starts.chain([0]).filter_map(|start| elements[start..].strip_prefix(value));
    text == value || rests.any(|rest| rest.is_empty() || rest.starts_with(SEPARATOR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_array_matches_as_a_whole_and_by_each_element() {
        for value in ["[93, a, b, é]", "93", "é", "a, b"] {
            assert!(matches("[93, a, b, é]", value), "{value}");
        }
        for value in ["9", "3", "", "[93]", "93, "] {
            assert!(!matches("[93, a, b, é]", value), "{value}");
        }
        assert!(!matches("93, 94", "93"));
    }
}
