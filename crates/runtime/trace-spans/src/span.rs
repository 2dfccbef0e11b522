//! A running span.

use std::fmt::{self, Display};
use std::pin::Pin;
use std::task::{self, Poll};
use std::time::Duration;

use http::HeaderMap;

use crate::clock::{self, Tick, nanos};
use crate::context::{Context, request_id};
use crate::current::{Entered, current};
use crate::ids::{SpanId, TraceId};
use crate::proxied::{FixedRecord, Identity, ProxiedAttempt, ProxiedRequest};
use crate::record::{Kind, SpanRecord};
use crate::recorder::recorder;
use crate::sampler::{Observation, Reason, SLOW_NS_MAX};
use crate::state::State;

/// A request or a step of one. Dropping it ends it. While tracing is off it does nothing.
#[derive(Default)]
#[must_use]
pub struct Span(Option<State>);

impl Span {
    /// A request that starts a trace.
    pub fn server(service: &'static str, name: &'static str) -> Span {
        Span::new(service, name, Kind::Server)
    }

    /// A gateway's request, whose start and ids the caller has already. End it with [`end_proxied`](Span::end_proxied).
    #[inline]
    pub fn proxied(start: Tick, context: Context, parent_id: Option<SpanId>) -> Span {
        Span(recorder().is_enabled().then(|| {
            let mut state = State::new("gateway", "no route", Kind::Server, start);
            let detail = state.detail();
            (detail.context, detail.parent_id) = (Some(context), parent_id);
            state
        }))
    }

    /// A request that continues the trace and keeps the request id in its headers, if it has them.
    pub fn of_request(service: &'static str, name: &'static str, headers: &HeaderMap) -> Span {
        let mut span = Span::server(service, name);
        let Some(state) = &mut span.0 else { return span };
        if let Some(parent) = Context::from_headers(headers) {
            return span.below(Some(&parent));
        }
        if let Some(id) = request_id(headers) {
            state.context().request_id = Some(id.clone());
        }
        span
    }

    /// A step of the current span, or the root of a new trace if there is none.
    pub fn child(service: &'static str, name: &'static str, kind: Kind) -> Span {
        Span::new(service, name, kind).below(current().as_ref())
    }

    /// The root of a new trace, unless it is put [`below`](Span::below) another span.
    pub fn new(service: &'static str, name: &'static str, kind: Kind) -> Span {
        Span(recorder().is_enabled().then(|| State::new(service, name, kind, Tick::now())))
    }

    /// Makes a new span the child of `parent`, if there is one.
    pub fn below(self, parent: Option<&Context>) -> Span {
        match parent {
            Some(parent) => self.with_ids(parent.child(), Some(parent.span_id)),
            None => self,
        }
    }

    /// Gives a new span ids that the caller has chosen.
    pub fn with_ids(mut self, context: Context, parent_id: Option<SpanId>) -> Span {
        if let Some(detail) = self.0.as_mut().map(State::detail) {
            (detail.context, detail.parent_id) = (Some(context), parent_id);
        }
        self
    }

    /// Runs `future` with this as the current span. Pin it with [`std::pin::pin!`]: it then stays where it is.
    pub fn scope<F: Future + Unpin>(&mut self, future: F) -> Scoped<'_, F> {
        Scoped { span: self, future }
    }

    /// Runs `act` with this as the current span.
    pub fn enter<T>(&mut self, act: impl FnOnce() -> T) -> T {
        let _entered = Entered::new(&mut self.0);
        act()
    }

    /// Replaces the name. Requests of one name share a threshold for being slow, so it should contain no key or id.
    pub fn rename(&mut self, name: impl Display) {
        if let Some(state) = &mut self.0 {
            state.detail().name = Some(name.to_string());
        }
    }

    /// Adds an attribute.
    pub fn annotate(&mut self, key: &'static str, value: impl Display) {
        if let Some(state) = &mut self.0 {
            state.annotate(key, value.to_string());
        }
    }

    /// Marks the span as failed, which is a reason to keep its trace.
    pub fn fail(&mut self, error: impl Display) {
        if let Some(state) = &mut self.0 {
            state.detail().error = Some(error.to_string());
        }
    }

    /// For long polls and housekeeping: the span is kept only if it fails or an application has sampled it.
    pub fn quiet(&mut self) {
        if let Some(state) = &mut self.0 {
            state.is_quiet = true;
        }
    }

    /// Ends the span. Only if it is recorded, `complete` gets its record, and may add to it and to the spans below it.
    pub fn end_with(&mut self, complete: impl FnOnce(&mut SpanRecord, &mut Vec<SpanRecord>)) {
        let Some(state) = &mut self.0 else { return };
        let end = Tick::now();
        let reason = recorder().sampler.judge(end, state.observe(end.since(state.start)));
        if is_recorded(state, reason, end) {
            self.record(end, reason, complete);
        }
        self.0 = None;
    }

    /// Ends the span of a gateway's request. An ordinary one that is not kept is recorded without being formatted.
    /// Returns the trace, if it is recorded.
    pub fn end_proxied(&mut self, end: Tick, request: &ProxiedRequest<'_>) -> Option<TraceId> {
        let state = self.0.as_mut()?;
        let own = state.observe(end.since(state.start));
        let has_failed = own.has_failed || request.attempts.iter().any(ProxiedAttempt::has_failed);
        // The sampler only hashes the two texts, so these stand for the name that is not yet joined.
        let [method, _, route] = request.name();
        let observation = Observation { service: method, name: route, has_failed, ..own };
        let reason = recorder().sampler.judge(end, observation);
        let trace_id = is_recorded(state, reason, end).then(|| state.context().trace_id);
        if trace_id.is_some() {
            match reason.is_none().then(|| fixed_record(state, request, end)).flatten() {
                Some(record) => recorder().add_proxied(end, record, None),
                None => self.record(end, reason, |span, below| request.describe(span, below)),
            }
        }
        self.0 = None;
        trace_id
    }

    fn record(
        &mut self,
        end: Tick,
        reason: Option<Reason>,
        complete: impl FnOnce(&mut SpanRecord, &mut Vec<SpanRecord>),
    ) {
        let Some(state) = &mut self.0 else { return };
        let duration = end.since(state.start);
        let (mut own, mut spans) = state.records(end);
        let is_requested = state.context().is_requested();
        complete(&mut own, &mut spans);
        if let Some(reason) = reason {
            self.enter(|| log_kept(&own, reason, duration, end));
        }
        let trace_id = own.trace_id;
        spans.push(own);
        recorder().record(end, trace_id, spans, reason, is_requested);
    }
}

/// A client or backend that has seen the ids may ask for the trace, or decide to keep it.
#[inline]
fn is_recorded(state: &State, reason: Option<Reason>, end: Tick) -> bool {
    reason.is_some()
        || state.has_parent()
        || state
            .known_context()
            .is_some_and(|context| context.is_requested() || recorder().admits_recent(end))
}

/// `None` if the span has more than such a record holds, or must be exported.
fn fixed_record(state: &State, request: &ProxiedRequest<'_>, end: Tick) -> Option<FixedRecord> {
    let context = state.known_context().filter(|context| state.is_bare() && !context.is_requested())?;
    clock::calibrate_if_due(end);
    let identity = Identity {
        trace_id: context.trace_id,
        span_id: context.span_id,
        parent_id: state.detail.as_ref()?.parent_id,
        request_id: context.request_id.as_ref().map_or(&[], |id| id.as_bytes()),
        start_unix_ns: state.start.unix_ns(),
        end_unix_ns: end.unix_ns(),
    };
    FixedRecord::of(&identity, request)
}

impl Drop for Span {
    fn drop(&mut self) {
        self.end_with(|_, _| {});
    }
}

impl fmt::Debug for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Span").field(&self.0.as_ref().and_then(State::known_context)).finish()
    }
}

/// The log's formatter adds the ids of the current span.
fn log_kept(span: &SpanRecord, reason: Reason, duration: Duration, now: Tick) {
    let (service, request, error) = (&*span.service, &*span.name, span.error.as_deref());
    let is_notable = reason == Reason::Error || (reason == Reason::Slow && nanos(duration) > SLOW_NS_MAX);
    if is_notable && recorder().admits_log_line(now) {
        let what = if reason == Reason::Error { "a request met an error" } else { "a request was slow" };
        tracing::info!(service, request, took = ?duration, error, "{what}");
    } else {
        tracing::debug!(service, request, took = ?duration, error, %reason, "kept a trace");
    }
}

/// See [`Span::scope`].
#[derive(Debug)]
#[must_use]
pub struct Scoped<'a, F> {
    span: &'a mut Span,
    future: F,
}

impl<F: Future + Unpin> Future for Scoped<'_, F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<F::Output> {
        let Scoped { span, future } = self.get_mut();
        span.enter(|| Pin::new(future).poll(cx))
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::{Trace, WriteTiming, begin_write};

    fn put() {
        let call = begin_write(0);
        call.end(Some(WriteTiming::default()));
    }

    /// CheapUnlessKept. A few puts are kept, as random examples or because this thread was preempted.
    #[test]
    fn an_ordinary_put_allocates_nothing() {
        let headers = HeaderMap::new();
        let request = || Span::of_request("etcd", "Put", &headers).enter(put);
        let allocating = (0..100).filter(|_| allocation_counter::measure(request).count_total > 0).count();
        assert!(allocating < 20, "{allocating} of 100");
    }

    #[tokio::test]
    async fn concurrent_steps_of_a_request_each_get_their_own_store_calls() {
        let parent = Context::parse("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-03").unwrap();
        let step = async |name| {
            let work = async {
                let call = begin_write(0);
                tokio::task::yield_now().await;
                call.end(Some(WriteTiming::default()));
            };
            Span::child("test", name, Kind::Internal).scope(pin!(work)).await;
        };
        let mut request = Span::server("test", "request").below(Some(&parent));
        request.scope(pin!(async { tokio::join!(step("a"), step("b")) })).await;
        assert_eq!(current(), None);
        drop(request);

        let trace = Trace::assemble(Vec::from_iter(recorder().part(parent.trace_id))).unwrap();
        let outline = trace.spans.iter().filter(|span| span.depth < 3).map(|span| (span.depth, &*span.name));
        let mut outline: Vec<_> = outline.collect();
        outline[1..].as_chunks_mut::<2>().0.sort_unstable(); // they may start in the same microsecond
        assert_eq!(outline, [(0, "request"), (1, "a"), (2, "write"), (1, "b"), (2, "write")]);
        assert!(trace.summary.reason >= Some(Reason::Requested));
        assert_eq!(trace.summary.error, None);
    }

    #[test]
    fn a_failed_request_is_kept_under_the_id_that_its_log_lines_show() {
        let mut span = Span::server("test", "failing");
        let logged = span.enter(current).unwrap();
        span.fail("no leader");
        drop(span);
        let part = recorder().part(logged.trace_id).unwrap();
        assert_eq!((part.reason, part.spans[0].error.as_deref()), (Some(Reason::Error), Some("no leader")));
    }
}
