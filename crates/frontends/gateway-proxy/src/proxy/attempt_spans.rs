//! The attempts of one request, as spans of its trace. Each has an id of its own, so a backend's spans stand below the right one.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, StatusCode};
use trace_spans::{Context, Kind, SpanId, SpanRecord, TRACEPARENT, Tick};
use types::Time;

use crate::upstream::{Backend, Lease};
use crate::util::now;

#[derive(Default)]
pub(super) struct AttemptSpans {
    attempts: Vec<AttemptSpan>,
    /// The index of the one that ended last.
    answered: Option<usize>,
}

struct AttemptSpan {
    /// `None` for the first attempt, whose id the request has had from the start, and if backends get no `traceparent`.
    context: Option<Context>,
    backend: Arc<Backend>,
    /// On the gateway's clock, which the lease has read anyway.
    start: Time,
    end: Option<(Time, Result<StatusCode, String>)>,
}

impl AttemptSpans {
    /// An attempt begins. If it is not the first, the request's `headers` get a new `traceparent`.
    pub(super) fn begin(&mut self, lease: &Lease, headers: &mut HeaderMap) {
        let previous = if self.attempts.is_empty() { None } else { Context::from_headers(headers) };
        let context = previous.map(|previous| previous.child());
        if let Some(context) = &context {
            headers.insert(TRACEPARENT, context.traceparent());
        }
        // Most requests have one attempt, and `push` would make room for four.
        self.attempts.reserve_exact(1);
        self.attempts.push(AttemptSpan {
            context,
            backend: lease.backend.clone(),
            start: lease.granted_at,
            end: None,
        });
    }

    /// The running attempt of `lease` has ended.
    pub(super) fn end(&mut self, lease: &Lease, result: Result<StatusCode, String>) {
        let is_running =
            |attempt: &AttemptSpan| attempt.end.is_none() && Arc::ptr_eq(&attempt.backend, &lease.backend);
        if let Some(index) = self.attempts.iter().position(is_running) {
            self.attempts[index].end = Some((lease.reported_at.unwrap_or_else(now), result));
            self.answered = Some(index);
        }
    }

    /// The `traceparent` of the attempt that answered, unless that is the first.
    pub(super) fn later_traceparent(&self) -> Option<HeaderValue> {
        self.attempts[self.answered?].context.as_ref().map(Context::traceparent)
    }

    pub(super) fn has_failure(&self) -> bool {
        self.attempts.iter().any(|attempt| attempt.error().is_some())
    }

    /// Adds a span for each attempt, below `request`.
    pub(super) fn record(&self, request: &SpanRecord, first_id: SpanId, out: &mut Vec<SpanRecord>) {
        let (now, tick) = (now(), Tick::now());
        let as_tick = |time: Time| Tick(tick.0.saturating_sub(now.0.saturating_sub(time.0)));
        let answered_at = self.answered.and_then(|index| self.attempts[index].ended_at());
        for (resends, attempt) in self.attempts.iter().enumerate() {
            // One that was still running lost to a hedged attempt, or its client left.
            let lost_at = answered_at.filter(|at| attempt.end.is_none() && *at > attempt.start);
            let end = attempt.ended_at().or(lost_at).unwrap_or(now);
            let name = format!("attempt {}", attempt.backend.authority);
            let mut span = request.child("gateway", name, as_tick(attempt.start), as_tick(end));
            let unnamed = if resends == 0 { first_id } else { span.span_id };
            span.span_id = attempt.context.as_ref().map_or(unnamed, |context| context.span_id);
            (span.kind, span.error) = (Kind::Client, attempt.error());
            span.set("althing.backend", &attempt.backend.authority);
            if resends > 0 {
                span.set("http.request.resend_count", resends);
            }
            match &attempt.end {
                Some((_, Ok(status))) => span.set("http.response.status_code", status.as_u16()),
                Some((_, Err(_))) => {}
                None => span.set("althing.cancelled", true),
            }
            if lost_at.is_some() {
                span.set_background();
            }
            out.push(span);
        }
    }
}

impl AttemptSpan {
    fn ended_at(&self) -> Option<Time> {
        self.end.as_ref().map(|(at, _)| *at)
    }

    fn error(&self) -> Option<String> {
        match &self.end.as_ref()?.1 {
            Ok(status) => status.is_server_error().then(|| status.to_string()),
            Err(error) => Some(error.clone()),
        }
    }
}
