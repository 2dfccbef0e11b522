//! Turns decoded OTLP spans into span records. Fields that a record lacks become attributes, under OpenTelemetry's names for them.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use trace_spans::{Attributes, Detail, SpanId, SpanRecord, TraceId};

use super::messages::{AnyValue, Event, KINDS, KeyValue, Link, STATUS_ERROR, STATUS_OK, Scope, Span};

/// A little more than a record keeps of a name, so that a text is cheap to copy to each span and still shows that it was cut.
const SHARED_CHARS_MAX: usize = 260;
/// A scope's attributes are copied to each of its spans.
const SCOPE_ATTRIBUTES_MAX: usize = 8;

/// Removes the service's name from a resource.
pub(super) fn take_service(resource: &mut Attributes) -> String {
    let position = resource.iter().position(|(key, _)| key == "service.name");
    position.map_or("unknown_service".to_owned(), |position| shortened(&resource.remove(position).1))
}

/// Gives the resource to the longest span of each trace. A copy in every span would take most of a trace's memory.
pub(super) fn attach_resource(spans: &mut [SpanRecord], resource: Attributes) {
    let mut shared = Detail { resource, ..Detail::default() };
    shared.truncate();
    if shared.resource.is_empty() {
        return;
    }
    let mut by_duration: Vec<_> = spans.iter_mut().collect();
    by_duration.sort_by_key(|span| span.end_unix_ns - span.start_unix_ns);
    let longest: HashMap<_, _> = by_duration.into_iter().map(|span| (span.trace_id, span)).collect();
    for span in longest.into_values() {
        span.detail.get_or_insert_default().resource.clone_from(&shared.resource);
    }
}

pub(super) fn scope_attributes(scope: Scope) -> Attributes {
    let named: Attributes =
        vec![("otel.scope.name".into(), scope.name), ("otel.scope.version".into(), scope.version)];
    let all = named.into_iter().filter(|(_, value)| !value.is_empty()).chain(attributes(scope.attributes));
    all.take(SCOPE_ATTRIBUTES_MAX).map(|(key, value)| (shortened(&key).into(), shortened(&value))).collect()
}

pub(super) fn attributes(pairs: Vec<KeyValue>) -> Attributes {
    pairs
        .into_iter()
        .map(|KeyValue { key, value }| (key.into(), value.map(text).unwrap_or_default()))
        .collect()
}

pub(super) fn record(span: Span, service: &str, scope: Attributes) -> Result<SpanRecord, &'static str> {
    let trace_id = TraceId::from_bytes(&span.trace_id).ok_or("traceId must be 16 bytes, not all zero")?;
    let span_id = SpanId::from_bytes(&span.span_id).ok_or("spanId must be 8 bytes, not all zero")?;
    if !matches!(span.parent_span_id.len(), 0 | 8) {
        return Err("parentSpanId must be 8 bytes, or empty");
    }
    if span.start_time_unix_nano == 0 {
        return Err("startTimeUnixNano is missing");
    }
    if span.end_time_unix_nano < span.start_time_unix_nano {
        return Err("endTimeUnixNano is missing, or before the start");
    }
    let attributes = [field_attributes(&span), attributes(span.attributes), scope].concat();
    let detail = Detail {
        events: span.events.into_iter().map(event).collect(),
        links: span.links.into_iter().filter_map(link).collect(),
        resource: Vec::new(),
    };
    let failure = span.status.filter(|status| status.code == STATUS_ERROR);
    Ok(SpanRecord {
        trace_id,
        span_id,
        parent_id: SpanId::from_bytes(&span.parent_span_id),
        service: service.to_owned().into(),
        name: span.name.into(),
        kind: KINDS.into_iter().zip(1..).find(|(_, number)| *number == span.kind).unwrap_or_default().0,
        start_unix_ns: span.start_time_unix_nano,
        end_unix_ns: span.end_time_unix_nano,
        error: failure.map(|status| {
            if status.message.is_empty() { exception_message(&detail) } else { status.message }
        }),
        attributes,
        member: None,
        is_external: true,
        detail: (detail != Detail::default()).then(|| Box::new(detail)),
    })
}

fn field_attributes(span: &Span) -> Attributes {
    let count = |count: u32| (count > 0).then(|| count.to_string());
    let is_ok = span.status.as_ref().is_some_and(|status| status.code == STATUS_OK);
    let fields = [
        ("otel.status_code", is_ok.then(|| "OK".to_owned())),
        ("w3c.tracestate", Some(span.trace_state.clone()).filter(|state| !state.is_empty())),
        ("otel.dropped_attributes_count", count(span.dropped_attributes_count)),
        ("otel.dropped_events_count", count(span.dropped_events_count)),
        ("otel.dropped_links_count", count(span.dropped_links_count)),
    ];
    fields.into_iter().filter_map(|(key, value)| Some((key.into(), value?))).collect()
}

fn event(event: Event) -> trace_spans::Event {
    trace_spans::Event {
        name: event.name,
        time_unix_us: event.time_unix_nano / 1000,
        attributes: attributes(event.attributes),
    }
}

fn link(link: Link) -> Option<trace_spans::Link> {
    let (trace_id, span_id) = (TraceId::from_bytes(&link.trace_id)?, SpanId::from_bytes(&link.span_id)?);
    Some(trace_spans::Link { trace_id, span_id, attributes: attributes(link.attributes) })
}

/// The type and message of the last exception, for a failed span whose status has no message.
fn exception_message(detail: &Detail) -> String {
    let exception = detail.events.iter().rfind(|event| event.is_exception());
    let value = |wanted: &str| Some(exception?.attributes.iter().find(|(key, _)| key == wanted)?.1.as_str());
    let parts: Vec<&str> = ["exception.type", "exception.message"].into_iter().filter_map(value).collect();
    if parts.is_empty() { "error".to_owned() } else { parts.join(": ") }
}

fn shortened(text: &str) -> String {
    text.chars().take(SHARED_CHARS_MAX).collect()
}

/// A value as people read it. Both decoders limit the depth.
fn text(value: AnyValue) -> String {
    if let Some(array) = value.array_value {
        return format!("[{}]", array.values.into_iter().map(text).collect::<Vec<_>>().join(", "));
    }
    if let Some(list) = value.kvlist_value {
        let pair = |KeyValue { key, value }| format!("{key}: {}", value.map(text).unwrap_or_default());
        return format!("{{{}}}", list.values.into_iter().map(pair).collect::<Vec<_>>().join(", "));
    }
    value
        .string_value
        .or(value.bool_value.map(|value| value.to_string()))
        .or(value.int_value.map(|value| value.to_string()))
        .or(value.double_value.map(|value| format!("{value:?}")))
        .or(value.bytes_value.map(|value| STANDARD.encode(value)))
        .unwrap_or_default()
}
