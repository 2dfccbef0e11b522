//! A request's id and its W3C Trace Context.

use http::{HeaderMap, HeaderValue};
use trace_spans::{Context, REQUEST_ID, Span, SpanId, TRACEPARENT, TRACESTATE, Tick};
use types::Time;

pub(crate) struct Ids {
    pub(crate) request_id: HeaderValue,
    /// It names the span of an attempt: the first, and in the end the one that answered.
    pub(crate) traceparent: HeaderValue,
    pub(crate) first_attempt: SpanId,
    is_propagated: bool,
    /// Whether the client has chosen `request_id`.
    pub(crate) is_clients: bool,
}

impl Ids {
    /// Keeps the client's request id and trace if they are well-formed. Returns the request's span too.
    pub(crate) fn of_request(headers: &mut HeaderMap, began: Time) -> (Ids, Span) {
        // One pass over a few names costs less than hashing three of them.
        let has_ids =
            headers.keys().any(|name| matches!(name.as_str(), "traceparent" | "tracestate" | "x-request-id"));
        let caller = has_ids.then(|| Context::from_headers(headers)).flatten();
        let mut own = caller.as_ref().map_or_else(Context::new_trace, Context::child);
        if has_ids && caller.is_none() {
            headers.remove(TRACEPARENT);
            headers.remove(TRACESTATE);
            own.request_id = trace_spans::request_id(headers).cloned();
        }
        // A copy, because the header holds the connection's whole read buffer for as long as the response lasts.
        own.request_id = own.request_id.and_then(|id| HeaderValue::from_bytes(id.as_bytes()).ok());
        let is_clients = own.request_id.is_some();
        let first_attempt = own.child_id();
        let ids = Ids {
            request_id: own.ensure_request_id().clone(),
            is_clients,
            traceparent: own.traceparent_of(first_attempt),
            first_attempt,
            is_propagated: own.is_propagated(),
        };
        (ids, Span::proxied(Tick(began.0), own, caller.map(|caller| caller.span_id)))
    }

    /// A backend gets a `traceparent` only if somebody has decided whether to sample the trace.
    pub(crate) fn write_request(&self, headers: &mut HeaderMap) {
        if self.is_propagated {
            self.write(headers);
        } else {
            headers.insert(REQUEST_ID, self.request_id.clone());
        }
    }

    pub(crate) fn write(&self, headers: &mut HeaderMap) {
        headers.insert(REQUEST_ID, self.request_id.clone());
        headers.insert(TRACEPARENT, self.traceparent.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

    #[test]
    fn a_valid_trace_is_continued_and_any_other_is_replaced() {
        for (given, continues) in [
            (format!("00-{TRACE}-00f067aa0ba902b7-00"), true),
            (format!("ff-{TRACE}-00f067aa0ba902b7-00"), false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(TRACEPARENT, given.parse().unwrap());
            headers.insert(TRACESTATE, HeaderValue::from_static("a=1"));
            let ids = Ids::of_request(&mut headers, crate::util::now()).0;
            ids.write_request(&mut headers);
            let sent = ids.traceparent.to_str().unwrap();
            assert_eq!(
                (sent.contains(TRACE), headers.contains_key(TRACEPARENT)),
                (continues, continues),
                "{given}"
            );
            assert_eq!(headers.contains_key(TRACESTATE), continues);
            assert!(sent.ends_with("-00") && !sent.contains("00f067aa0ba902b7"));
        }
    }
}
