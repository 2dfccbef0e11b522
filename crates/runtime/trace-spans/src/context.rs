//! What travels with a request: W3C Trace Context, and `X-Request-Id`.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};

use crate::ids::{SpanId, TraceId};
use crate::ratio::SampleRatio;
use crate::recorder::recorder;

/// `x-request-id`.
pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// `traceparent`.
pub const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// `tracestate`.
pub const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

const REQUEST_ID_BYTES_MAX: usize = 128;
/// `00-TRACE_ID-PARENT_ID-FLAGS`, with 32, 16 and 2 hex digits.
const TRACEPARENT_BYTES: usize = 55;
/// What W3C Trace Context asks to be passed on at least.
const TRACESTATE_BYTES_MAX: usize = 512;
const TRACESTATE_ENTRIES_MAX: usize = 32;

const SAMPLED: u8 = 1;
const RANDOM_TRACE_ID: u8 = 2;

/// Stands beside the headers of a serialised context that is not [propagated](Context::is_propagated).
const LOCAL_KEY: &str = "local";

/// Names a span to those that it calls. It is serialised as its headers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "BTreeMap<String, String>", try_from = "BTreeMap<String, String>")]
pub struct Context {
    /// The trace.
    pub trace_id: TraceId,
    /// The span.
    pub span_id: SpanId,
    /// The request's `X-Request-Id`.
    pub request_id: Option<HeaderValue>,
    flags: u8,
    is_propagated: bool,
    state: Option<HeaderValue>,
}

impl Context {
    /// The first span of a new trace, sampled at this process's ratio.
    pub fn new_trace() -> Context {
        Context::sampled_at(recorder().sample_ratio())
    }

    fn sampled_at(ratio: Option<SampleRatio>) -> Context {
        let (trace_id, span_id) = (TraceId::random(), SpanId::random());
        let flags = if ratio.is_some_and(SampleRatio::draw) { SAMPLED } else { 0 };
        Context { trace_id, span_id, request_id: None, flags, is_propagated: ratio.is_some(), state: None }
    }

    /// Whether other programs get a `traceparent`. A parent-based sampler obeys either value of its sampled flag, so there is none
    /// unless the caller or a configured ratio has made the decision.
    pub fn is_propagated(&self) -> bool {
        self.is_propagated
    }

    /// The caller's span, if the headers have exactly one valid `traceparent`.
    pub fn from_headers(headers: &HeaderMap) -> Option<Context> {
        let context = Context::parse(only(headers, &TRACEPARENT)?.to_str().ok()?)?;
        Some(Context { request_id: request_id(headers).cloned(), state: trace_state(headers), ..context })
    }

    /// Reads a `traceparent`. Later versions may append fields.
    pub fn parse(traceparent: &str) -> Option<Context> {
        let mut fields = traceparent.split('-');
        let mut hex = |digits: usize| {
            let is_hex = |field: &&str| field.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
            fields.next().filter(|field| field.len() == digits).filter(is_hex)
        };
        let (version, trace_id, span_id, flags) = (hex(2)?, hex(32)?, hex(16)?, hex(2)?);
        if version == "ff" || (version == "00" && traceparent.len() != TRACEPARENT_BYTES) {
            return None;
        }
        Some(Context {
            trace_id: trace_id.parse().ok()?,
            span_id: span_id.parse().ok()?,
            request_id: None,
            flags: u8::from_str_radix(flags, 16).ok()? & (SAMPLED | RANDOM_TRACE_ID),
            is_propagated: true,
            state: None,
        })
    }

    /// A new span of the same trace. While tracing is off it is the same span, since a new one would be a gap in the caller's trace.
    #[must_use]
    pub fn child(&self) -> Context {
        Context { span_id: self.child_id(), ..self.clone() }
    }

    /// Only the id of such a [`child`](Context::child).
    pub fn child_id(&self) -> SpanId {
        if recorder().is_enabled() { SpanId::random() } else { self.span_id }
    }

    /// The `traceparent` that names this span.
    pub fn traceparent(&self) -> HeaderValue {
        self.traceparent_of(self.span_id)
    }

    /// The `traceparent` that names another span of this trace.
    pub fn traceparent_of(&self, span_id: SpanId) -> HeaderValue {
        let mut text = [b'-'; TRACEPARENT_BYTES];
        write_hex(&mut text[..2], &[0]);
        write_hex(&mut text[3..35], &self.trace_id.to_bytes());
        write_hex(&mut text[36..52], &span_id.to_bytes());
        write_hex(&mut text[53..], &[self.flags]);
        header_value(text)
    }

    /// The request's id. One is made up if there is none.
    pub fn ensure_request_id(&mut self) -> &HeaderValue {
        self.request_id.get_or_insert_with(|| {
            let mut text = [0; 32];
            write_hex(&mut text, &rand::random::<u128>().to_be_bytes());
            header_value(text)
        })
    }

    /// Makes an outgoing request a child of this span. A `tracestate` or request id that it already has stays.
    pub fn write(&self, headers: &mut HeaderMap) {
        if self.is_propagated {
            headers.insert(TRACEPARENT, self.traceparent());
        }
        for (name, value) in [(TRACESTATE, &self.state), (REQUEST_ID, &self.request_id)] {
            if let Some(value) = value {
                headers.entry(name).or_insert_with(|| value.clone());
            }
        }
    }

    /// Whether the caller or the ratio has decided to sample this trace.
    pub(crate) fn is_requested(&self) -> bool {
        self.flags & SAMPLED != 0
    }
}

impl From<Context> for BTreeMap<String, String> {
    fn from(context: Context) -> Self {
        let mut headers = HeaderMap::new();
        context.write(&mut headers);
        headers.insert(TRACEPARENT, context.traceparent());
        headers
            .iter()
            .filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.to_owned())))
            .chain((!context.is_propagated).then(|| (LOCAL_KEY.to_owned(), String::new())))
            .collect()
    }
}

impl TryFrom<BTreeMap<String, String>> for Context {
    type Error = &'static str;

    fn try_from(fields: BTreeMap<String, String>) -> Result<Context, &'static str> {
        let header = |name: HeaderName| Some((name.clone(), fields.get(name.as_str())?.parse().ok()?));
        let headers = [TRACEPARENT, TRACESTATE, REQUEST_ID].into_iter().filter_map(header).collect();
        let context = Context::from_headers(&headers).ok_or("no valid traceparent")?;
        Ok(Context { is_propagated: !fields.contains_key(LOCAL_KEY), ..context })
    }
}

/// A request's `X-Request-Id`, if it has exactly one that is safe to log.
pub fn request_id(headers: &HeaderMap) -> Option<&HeaderValue> {
    only(headers, &REQUEST_ID).filter(|id| {
        (1..=REQUEST_ID_BYTES_MAX).contains(&id.len())
            && id.as_bytes().iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:=+/@".contains(byte))
    })
}

/// The value of a header that occurs exactly once.
fn only<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    let mut values = headers.get_all(name).into_iter();
    values.next().filter(|_| values.next().is_none())
}

/// All `tracestate` headers as one, cut after the last whole entry that fits.
fn trace_state(headers: &HeaderMap) -> Option<HeaderValue> {
    let values = headers.get_all(TRACESTATE).into_iter().filter_map(|value| value.to_str().ok());
    let entries = values.flat_map(|value| value.split(',')).map(str::trim).filter(|entry| !entry.is_empty());
    let mut text = String::new();
    for entry in entries.take(TRACESTATE_ENTRIES_MAX) {
        let separator = if text.is_empty() { "" } else { "," };
        if text.len() + separator.len() + entry.len() > TRACESTATE_BYTES_MAX {
            break;
        }
        text.extend([separator, entry]);
    }
    HeaderValue::try_from(text).ok().filter(|state| !state.is_empty())
}

/// Inlined, so that the loop is unrolled for each known length.
#[inline(always)]
fn write_hex(out: &mut [u8], bytes: &[u8]) {
    static PAIRS: [[u8; 2]; 256] = {
        let digits = b"0123456789abcdef";
        let mut pairs = [[0; 2]; 256];
        let mut byte = 0;
        while byte < pairs.len() {
            pairs[byte] = [digits[byte >> 4], digits[byte & 15]];
            byte += 1;
        }
        pairs
    };
    for (pair, byte) in out.as_chunks_mut().0.iter_mut().zip(bytes) {
        *pair = PAIRS[usize::from(*byte)];
    }
}

/// With an owner, the value takes one allocation. A `Vec` would take a second when it is cloned.
fn header_value<const LEN: usize>(text: [u8; LEN]) -> HeaderValue {
    HeaderValue::from_maybe_shared(Bytes::from_owner(text)).expect("hex digits and dashes")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

    #[test]
    fn a_valid_traceparent_is_passed_on_as_version_zero_with_the_known_flags() {
        for (version, flags, sent) in [("00", "00", "00"), ("00", "03", "03"), ("01", "fd-more", "01")] {
            let context = Context::parse(&format!("{version}-{TRACE}-00f067aa0ba902b7-{flags}")).unwrap();
            assert_eq!(context.traceparent(), format!("00-{TRACE}-00f067aa0ba902b7-{sent}"));
            assert_eq!(context.is_requested(), sent != "00");
        }
    }

    #[test]
    fn only_a_ratio_makes_a_decision_for_backends() {
        for (ratio, flags) in [(None, None), (Some("0"), Some("00")), (Some("1"), Some("01"))] {
            let context = Context::sampled_at(ratio.map(|ratio| ratio.parse().unwrap()));
            let forwarded: Context = serde_json::from_value(serde_json::json!(context)).unwrap();
            let mut sent = HeaderMap::new();
            forwarded.child().write(&mut sent);
            assert_eq!(sent.get(TRACEPARENT).map(|value| &value.to_str().unwrap()[53..]), flags);
            assert_eq!(forwarded, context);
        }
    }

    #[test]
    fn any_other_traceparent_is_void() {
        for bad in [
            format!("00-{TRACE}-00f067aa0ba902b7-00-more"),
            format!("ff-{TRACE}-00f067aa0ba902b7-00"),
            format!("00-{TRACE}-0000000000000000-00"),
            format!("00-{}-00f067aa0ba902b7-00", "0".repeat(32)),
            format!("00-{}-00f067aa0ba902b7-00", TRACE.to_uppercase()),
            format!("00-{TRACE}-00f067aa0ba902b7"),
        ] {
            assert_eq!(Context::parse(&bad), None, "{bad}");
        }
        let mut twice = HeaderMap::new();
        twice.append(TRACEPARENT, Context::new_trace().traceparent());
        twice.append(TRACEPARENT, Context::new_trace().traceparent());
        assert_eq!(Context::from_headers(&twice), None);
    }

    #[test]
    fn tracestate_keeps_its_order_and_loses_only_whole_entries() {
        let mut given = HeaderMap::new();
        given.insert(TRACEPARENT, Context::new_trace().traceparent());
        given.append(TRACESTATE, HeaderValue::from_static("b=2, a=1"));
        given.append(TRACESTATE, format!("c=3,d={}", "x".repeat(500)).parse().unwrap());
        let mut sent = HeaderMap::new();
        Context::from_headers(&given).unwrap().child().write(&mut sent);
        assert_eq!(sent[TRACESTATE], "b=2,a=1,c=3");

        let mut context = Context::from_headers(&sent).unwrap();
        context.ensure_request_id();
        assert_eq!(serde_json::from_value::<Context>(serde_json::json!(context)).unwrap(), context);
    }
}
