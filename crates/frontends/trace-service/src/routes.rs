//! The routes of tracing on the client port, and who may use them.

use std::sync::Arc;

use etcd_machine::{Need, Scope, Verb};
use http::{Method, Request, Response, StatusCode};
use service_kit::{ApiError, Host, Identity, Route, json};
use serving::Shutdown;
use serving::http::Body;
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Outcome, handler, path_parameter};
use trace_spans::{Reason, Recorder, Summary, Trace, TraceId};

use crate::cluster::Cluster;
use crate::exporter::{ExportUrl, Exporter};
use crate::filter::Filter;
use crate::jaeger::Jaeger;
use crate::openapi;
use crate::receiver::{GRPC_PATH, HTTP_PATH, Receiver, Transport};
use crate::stats::Stats;

/// The list of kept traces. A trace is below it, by its id.
pub const TRACES_PATH: &str = "/althing/v1/traces";
/// The longest list.
pub const LIMIT_MAX: usize = 500;
/// Each attribute of a search is compared with every span that is held.
pub(crate) const ATTRIBUTES_MAX: usize = 16;

/// The scope of permissions to traces. Its names are those of services.
pub(crate) const SCOPE: &str = "traces";

/// A member's tracing service.
pub struct Traces {
    recorder: &'static Recorder,
    cluster: Cluster,
    receiver: Receiver,
    stats: Arc<Stats>,
    shutdown: Shutdown,
}

impl Traces {
    /// Starts answering the other members, and exporting if there is a URL.
    pub fn start(host: &Host, recorder: &'static Recorder, export: Option<ExportUrl>) -> Arc<Traces> {
        let stats = Arc::new(Stats::default());
        if let Some(url) = export {
            recorder.enable_export();
            let exporter = Exporter { host: host.clone(), url, recorder, stats: stats.clone() };
            host.spawn(serving::supervise("trace export", exporter, Exporter::run));
        }
        let (cluster, receiver) = (Cluster::start(host, recorder), Receiver::new(recorder, stats.clone()));
        Arc::new(Traces { recorder, cluster, receiver, stats, shutdown: host.shutdown().clone() })
    }

    /// The query APIs and the OTLP receiver. A wrong method is reported without a login.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let below = format!("{TRACES_PATH}/");
        let get = |path: &str, operation, handler| {
            Route::get(path, Access::Read(SCOPE), operation, handler).refusing_with(refuse_query)
        };
        let receive = |path| {
            Route::post(path, Access::Write(SCOPE), None, handler(self, Traces::receive))
                .refusing_with(refuse_export)
        };
        let mut routes = vec![
            get(TRACES_PATH, Some(openapi::list_traces()), handler(self, Traces::list)),
            get(&format!("{below}{{*id}}"), Some(openapi::get_trace()), handler(self, Traces::show)),
            get(&below, None, handler(self, Traces::show)),
            receive(HTTP_PATH),
            receive(GRPC_PATH),
            Route::any(TRACES_PATH, Access::Public, handler(&Method::GET, wrong_method)),
            Route::fallback(&below, Access::Public, handler(&Method::GET, wrong_method)),
            Route::any(HTTP_PATH, Access::Public, handler(&Method::POST, wrong_method)),
            Route::any(GRPC_PATH, Access::Public, handler(&Method::POST, wrong_method)),
        ];
        routes.extend(Arc::new(Jaeger::new(self.recorder, self.cluster.clone())).routes());
        routes
    }

    async fn receive(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        trace_spans::quiet();
        let transport = Transport::of(&request)?;
        let result = match require_tracing(self.recorder) {
            Ok(()) => self.receiver.receive(caller, request, transport).await,
            Err(refusal) => Err(refusal),
        };
        self.stats.refused.add(u64::from(result.is_err()));
        // Failed spans that were recorded after the signal may miss the last save, so the exporter must send them again.
        if self.shutdown.is_requested() {
            return Ok(transport.respond(Err(ApiError::unavailable("this member is stopping"))));
        }
        Ok(transport.respond(result))
    }

    async fn list(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        trace_spans::quiet();
        require_tracing(self.recorder)?;
        let filter = filter(&request)?;
        let may_read = caller.filter_in(Scope::Traces, Verb::Read)?;
        let sees_all = match &filter.service {
            Some(service) => may_read(service),
            None => caller.allows(&[Need::In(&Scope::Traces, Verb::Read, b"\0", b"\0")])?,
        };
        let is_visible = |trace: &Summary| sees_all || may_read(&trace.service);
        Ok(json::ok(&self.cluster.search(filter, &is_visible).await))
    }

    async fn show(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        trace_spans::quiet();
        require_tracing(self.recorder)?;
        let id = self.complete(path_parameter(&request, "id").to_ascii_lowercase());
        let id = id.await?;
        let trace = self.cluster.trace(id).await.map_err(|unreachable| not_found(id, &unreachable))?;
        require_readable(&caller, &trace)?;
        Ok(json::ok(&trace))
    }

    /// The one trace id that begins with `digits`.
    async fn complete(&self, digits: String) -> Result<TraceId, ApiError> {
        if let Ok(id) = digits.parse() {
            return Ok(id);
        }
        if !is_trace_id(&digits) {
            return Err(ApiError::invalid(
                "a trace id is 32 hex digits, not all zero, or at least the first 6 of them",
            ));
        }
        let found = self
            .cluster
            .search(Filter { id_prefix: Some(digits.clone()), limit: 2, ..Filter::default() }, &|_| true)
            .await;
        match found.traces.as_slice() {
            [] => Err(not_found(&digits, &found.unreachable)),
            [only] => Ok(only.trace_id),
            _ => Err(ApiError::conflict(format_args!(
                "several trace ids begin with {digits}: give more digits"
            ))),
        }
    }
}

impl Collector for Traces {
    fn write_metrics(&self, text: &mut Text) {
        self.stats.write(self.recorder, text);
    }
}

/// Whether `text` is a trace id, or enough of its beginning to look for it.
pub fn is_trace_id(text: &str) -> bool {
    text.parse::<TraceId>().is_ok()
        || ((6..32).contains(&text.len()) && text.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

pub(crate) fn require_tracing(recorder: &Recorder) -> Result<(), ApiError> {
    if recorder.is_enabled() {
        return Ok(());
    }
    let message = "tracing is off on this member: start it without --trace-memory=0";
    Err(ApiError::new(StatusCode::PRECONDITION_FAILED, "tracing_off", message))
}

pub(crate) fn require_readable(caller: &Identity, trace: &Trace) -> Result<(), ApiError> {
    let may_read = caller.filter_in(Scope::Traces, Verb::Read)?;
    if trace.spans.iter().any(|span| may_read(&span.service)) {
        return Ok(());
    }
    Err(ApiError::denied("you may read the traces of none of this trace's services"))
}

fn refuse_query(_: &Request<Body>, refusal: ApiError) -> Response<Body> {
    trace_spans::quiet();
    refusal.into_response()
}

/// Answers in the request's encoding; with 415 if that is none of OTLP's.
fn refuse_export(request: &Request<Body>, refusal: ApiError) -> Response<Body> {
    trace_spans::quiet();
    Transport::of(request).map_or_else(ApiError::into_response, |transport| transport.respond(Err(refusal)))
}

async fn wrong_method(allowed: Method, _: Identity, _: Request<Body>) -> Outcome {
    trace_spans::quiet();
    let message = format!("this path takes only {allowed}");
    Err(ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message))
}

fn filter<B>(request: &Request<B>) -> Result<Filter, ApiError> {
    let given = |name| json::query(request, name).filter(|value| !value.is_empty());
    let mut filter = Filter {
        service: given("service"),
        request_id: given("request_id"),
        operation: given("operation"),
        id_prefix: given("id").map(|id| id.to_ascii_lowercase()),
        ..Filter::default()
    };
    if let Some(limit) = given("limit") {
        let limit = limit.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
        filter.limit =
            limit.ok_or_else(|| ApiError::invalid(format_args!("limit must be from 1 to {LIMIT_MAX}")))?;
    }
    if let Some(name) = given("reason") {
        let reason = Reason::ALL.into_iter().find(|reason| reason.name() == name);
        filter.reason =
            Some(reason.ok_or_else(|| ApiError::invalid("reason must be error, slow, requested or random"))?);
    }
    if let Some(millis) = given("min_duration_ms") {
        let millis = millis.parse::<f64>().ok().filter(|millis| millis.is_finite() && *millis >= 0.0);
        let millis =
            millis.ok_or_else(|| ApiError::invalid("min_duration_ms must be a number, at least 0"))?;
        filter.duration_us_min = (millis * 1000.0) as u64;
    }
    filter.attributes = attributes(request)?;
    for (name, bound) in [("from_ms", &mut filter.from_unix_us), ("to_ms", &mut filter.to_unix_us)] {
        if let Some(millis) = given(name) {
            let invalid = |_| ApiError::invalid(format_args!("{name} must be a time in Unix milliseconds"));
            *bound = millis.parse::<u64>().map_err(invalid)?.saturating_mul(1000);
        }
    }
    Ok(filter)
}

fn attributes<B>(request: &Request<B>) -> Result<Vec<(String, String)>, ApiError> {
    let parameters = form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes());
    let mut attributes = Vec::new();
    for (_, pair) in parameters.filter(|(name, pair)| name == "attribute" && !pair.is_empty()) {
        let (key, value) =
            pair.split_once('=').ok_or_else(|| ApiError::invalid("attribute must be KEY=VALUE"))?;
        attributes.push((key.trim().to_owned(), value.trim().to_owned()));
    }
    if attributes.len() > ATTRIBUTES_MAX {
        return Err(ApiError::invalid(format_args!("a search takes at most {ATTRIBUTES_MAX} attributes")));
    }
    Ok(attributes)
}

pub(crate) fn not_found(id: impl std::fmt::Display, unreachable: &[String]) -> ApiError {
    let mut message = format!("there is no trace {id}: it was not kept, or newer ones have replaced it");
    if !unreachable.is_empty() {
        message += &format!(", or it is on a member that did not answer ({})", unreachable.join(", "));
    }
    ApiError::not_found(message)
}
