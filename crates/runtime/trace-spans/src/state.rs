//! What a running span knows. The common case fits inline; everything else is allocated on first use (CheapUnlessKept).

use std::time::Duration;

use crate::clock::{self, Tick};
use crate::context::Context;
use crate::ids::SpanId;
use crate::record::{ATTRIBUTES_MAX, Kind, REQUEST_ID_KEY, SpanRecord, Text};
use crate::sampler::Observation;
use crate::store_call::StoreCall;

/// Further store calls of one span are not recorded.
const CALLS_MAX: usize = 64;

pub(crate) struct State {
    service: &'static str,
    name: &'static str,
    kind: Kind,
    pub(crate) start: Tick,
    /// Its duration does not count, and it is no example of ordinary requests.
    pub(crate) is_quiet: bool,
    /// How long the next store call has already waited for admission.
    pub(crate) queued_ns: u64,
    first_call: Option<StoreCall>,
    pub(crate) detail: Option<Box<Detail>>,
}

#[derive(Default)]
pub(crate) struct Detail {
    /// `None` until somebody needs the span's ids.
    pub(crate) context: Option<Context>,
    pub(crate) parent_id: Option<SpanId>,
    pub(crate) name: Option<String>,
    pub(crate) error: Option<String>,
    attributes: Vec<(Text, String)>,
    further_calls: Vec<StoreCall>,
}

impl State {
    pub(crate) fn new(service: &'static str, name: &'static str, kind: Kind, start: Tick) -> State {
        State { service, name, kind, start, is_quiet: false, queued_ns: 0, first_call: None, detail: None }
    }

    pub(crate) fn detail(&mut self) -> &mut Detail {
        self.detail.get_or_insert_default()
    }

    pub(crate) fn context(&mut self) -> &mut Context {
        self.detail().context.get_or_insert_with(Context::new_trace)
    }

    pub(crate) fn known_context(&self) -> Option<&Context> {
        self.detail.as_ref()?.context.as_ref()
    }

    pub(crate) fn has_parent(&self) -> bool {
        self.detail.as_ref().is_some_and(|detail| detail.parent_id.is_some())
    }

    pub(crate) fn annotate(&mut self, key: &'static str, value: String) {
        let attributes = &mut self.detail().attributes;
        if attributes.len() < ATTRIBUTES_MAX {
            attributes.push((key.into(), value));
        }
    }

    pub(crate) fn add_call(&mut self, call: StoreCall) {
        if self.first_call.is_none() {
            self.first_call = Some(call);
        } else if self.detail().further_calls.len() < CALLS_MAX - 1 {
            self.detail().further_calls.push(call);
        }
    }

    /// The call that began at `start` and has not ended.
    pub(crate) fn running_call(&mut self, start: Tick) -> Option<&mut StoreCall> {
        let further = self.detail.iter_mut().flat_map(|detail| &mut detail.further_calls);
        self.first_call.iter_mut().chain(further).find(|call| call.start == start && call.end.is_none())
    }

    /// What the sampler judges. The duration of a step within a request is left to that request.
    pub(crate) fn observe(&self, duration: Duration) -> Observation<'_> {
        let detail = self.detail.as_deref();
        let mut calls = self.first_call.iter().chain(detail.iter().flat_map(|detail| &detail.further_calls));
        let is_request = self.kind == Kind::Server || !self.has_parent();
        Observation {
            service: self.service,
            name: detail.and_then(|detail| detail.name.as_deref()).unwrap_or(self.name),
            duration: (is_request && !self.is_quiet).then_some(duration),
            has_failed: detail.is_some_and(|detail| detail.error.is_some())
                || calls.any(StoreCall::has_failed),
            is_requested: is_request && self.known_context().is_some_and(Context::is_requested),
            is_root: !self.has_parent(),
        }
    }

    /// Whether the span has nothing but its ids and its times.
    pub(crate) fn is_bare(&self) -> bool {
        let is_bare = |detail: &Detail| detail.error.is_none() && detail.attributes.is_empty();
        self.first_call.is_none() && self.detail.as_deref().is_none_or(is_bare)
    }

    /// The span itself, and the spans of its store calls.
    pub(crate) fn records(&mut self, end: Tick) -> (SpanRecord, Vec<SpanRecord>) {
        clock::calibrate();
        let context = self.context().clone();
        let detail = self.detail.get_or_insert_default();
        let name = detail.name.take().map_or(self.name.into(), Text::from);
        let mut own = SpanRecord {
            span_id: context.span_id,
            kind: self.kind,
            error: detail.error.take(),
            attributes: std::mem::take(&mut detail.attributes),
            ..SpanRecord::new((context.trace_id, detail.parent_id), self.service, name, self.start, end)
        };
        let request_id = context.request_id.as_ref().and_then(|id| id.to_str().ok());
        if let Some(id) = request_id.filter(|_| self.kind == Kind::Server) {
            own.set(REQUEST_ID_KEY, id);
        }
        let mut calls = Vec::new();
        for call in self.first_call.iter().chain(&detail.further_calls) {
            call.record(&own, end, &mut calls);
        }
        (own, calls)
    }
}
