//! Jaeger's HTTP query API, which Grafana's Jaeger data source reads.
//!
//! Grafana asks for names and for single traces in version 3 if its toggle `jaegerEnableGrpcEndpoint` is on, which a current Jaeger needs.
//! It searches and draws dependencies only by the first version. The paths begin at the root of the port, as Jaeger's do.

mod dependencies;
mod model;
mod query;
mod resources;
mod v3;

use std::collections::BTreeSet;
use std::sync::Arc;

use etcd_machine::{Scope, Verb};
use http::{HeaderValue, Request, Response, header};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde_json::json;
use service_kit::{ApiError, Identity, Route, json};
use serving::http::{Body, full_body};
use serving::routes::{Access, Outcome, handler, path_parameter};
use tokio::sync::Semaphore;
use trace_spans::{Recorder, Trace, TraceId};

use self::model::JaegerTrace;
use self::query::Query;
use crate::cluster::{Cluster, Unreachable};
use crate::filter::Filter;
use crate::names::Operation;
use crate::routes::{LIMIT_MAX, SCOPE, not_found, require_readable, require_tracing};

/// A list of traces is built in memory, so this many are built at a time.
const LISTS_MAX: usize = 2;

const ENDPOINTS: [(&str, Endpoint); 8] = [
    ("/api/services", Endpoint::Services),
    ("/api/services/{service}/operations", Endpoint::Operations),
    ("/api/traces", Endpoint::Search),
    ("/api/traces/{id}", Endpoint::Trace),
    ("/api/dependencies", Endpoint::Dependencies),
    ("/api/v3/services", Endpoint::ServicesV3),
    ("/api/v3/operations", Endpoint::OperationsV3),
    ("/api/v3/traces/{id}", Endpoint::TraceV3),
];

#[derive(Clone, Copy)]
enum Endpoint {
    Services,
    Operations,
    Search,
    Trace,
    Dependencies,
    ServicesV3,
    OperationsV3,
    TraceV3,
}

pub(crate) struct Jaeger {
    recorder: &'static Recorder,
    cluster: Cluster,
    lists: Semaphore,
}

/// The form of the first version's answers.
#[derive(Serialize)]
struct Envelope<T> {
    data: Option<Vec<T>>,
    total: usize,
    limit: usize,
    offset: usize,
    errors: Option<Vec<Problem>>,
}

/// Why there is no answer, or what the answer lacks.
#[derive(Serialize)]
struct Problem {
    code: u16,
    msg: String,
    #[serde(rename = "traceID", skip_serializing_if = "Option::is_none")]
    trace_id: Option<TraceId>,
}

impl Jaeger {
    pub(crate) fn new(recorder: &'static Recorder, cluster: Cluster) -> Jaeger {
        Jaeger { recorder, cluster, lists: Semaphore::new(LISTS_MAX) }
    }

    pub(crate) fn routes(self: &Arc<Self>) -> Vec<Route> {
        let get = |(path, endpoint): (&str, Endpoint)| {
            let answer = handler(&(self.clone(), endpoint), answer);
            Route::get(path, Access::Read(SCOPE), None, answer).refusing_with(refuse)
        };
        ENDPOINTS.into_iter().map(get).collect()
    }

    async fn dispatch(&self, endpoint: Endpoint, caller: &Identity, request: &Request<()>) -> Outcome {
        require_tracing(self.recorder)?;
        let mut unreachable = Unreachable::new();
        Ok(match endpoint {
            Endpoint::Services => {
                respond(self.services(caller, &mut unreachable).await?, silence(&unreachable))
            }
            Endpoint::ServicesV3 => {
                json::ok(&json!({ "services": self.services(caller, &mut unreachable).await? }))
            }
            Endpoint::Operations => {
                let service = percent_decode_str(path_parameter(request, "service")).decode_utf8_lossy();
                let operations = self.operations(caller, service.into_owned(), &mut unreachable).await?;
                let mut names = Vec::from_iter(operations.into_iter().map(|operation| operation.name));
                names.dedup();
                respond(names, silence(&unreachable))
            }
            Endpoint::OperationsV3 => {
                let operations = self.operations(caller, query::service(request)?, &mut unreachable).await?;
                let kind = query::given(request, "span_kind");
                let wanted = operations.iter().filter(|it| kind.as_ref().is_none_or(|kind| *kind == it.kind));
                let shown =
                    wanted.map(|operation| json!({ "name": operation.name, "spanKind": operation.kind }));
                json::ok(&json!({ "operations": Vec::from_iter(shown) }))
            }
            Endpoint::Trace => {
                respond(vec![JaegerTrace::of(&self.trace(caller, request).await?)], Vec::new())
            }
            Endpoint::TraceV3 => {
                json::ok(&json!({ "result": v3::traces_data(&self.trace(caller, request).await?) }))
            }
            Endpoint::Search => self.list(caller, query::parse(request)?).await?,
            Endpoint::Dependencies => self.dependencies(caller, &query::dependencies(request)?).await?,
        })
    }

    async fn services(
        &self,
        caller: &Identity,
        unreachable: &mut Unreachable,
    ) -> Result<Vec<String>, ApiError> {
        let may_read = caller.filter_in(Scope::Traces, Verb::Read)?;
        Ok(self.cluster.services(unreachable).await.into_iter().filter(|name| may_read(name)).collect())
    }

    async fn operations(
        &self,
        caller: &Identity,
        service: String,
        unreachable: &mut Unreachable,
    ) -> Result<BTreeSet<Operation>, ApiError> {
        caller.require_in(&Scope::Traces, Verb::Read, service.as_bytes())?;
        Ok(self.cluster.operations(service, unreachable).await)
    }

    async fn trace(&self, caller: &Identity, request: &Request<()>) -> Result<Trace, ApiError> {
        let id = query::trace_id(path_parameter(request, "id"))?;
        let trace = self.cluster.trace(id).await.map_err(|unreachable| not_found(id, &unreachable))?;
        require_readable(caller, &trace)?;
        Ok(trace)
    }

    /// The graph is drawn from a sample, so it names no silent member: Grafana would draw nothing then.
    async fn dependencies(&self, caller: &Identity, filter: &Filter) -> Outcome {
        let may_read = caller.filter_in(Scope::Traces, Verb::Read)?;
        let _turn = self.lists.acquire().await.map_err(ApiError::internal)?;
        let mut unreachable = Unreachable::new();
        let (ids, _) = self.cluster.search_ids(filter, &mut unreachable).await;
        let fetched = self.cluster.traces(&ids, &mut unreachable).await;
        let readable =
            fetched.iter().flatten().filter(|it| it.spans.iter().any(|span| may_read(&span.service)));
        Ok(respond(dependencies::count(&Vec::from_iter(readable)), Vec::new()))
    }

    async fn list(&self, caller: &Identity, query: Query) -> Outcome {
        let _turn = self.lists.acquire().await.map_err(ApiError::internal)?;
        let mut unreachable = Unreachable::new();
        let is_search = matches!(query, Query::Search { .. });
        let mut problems = Vec::new();
        let ids = match query {
            Query::Ids(ids) => ids,
            Query::Search { span, limit } => {
                caller.require_in(&Scope::Traces, Verb::Read, span.service.as_bytes())?;
                let filter = Filter { span: Some(span), limit: limit.min(LIMIT_MAX), ..Filter::default() };
                let (found, is_whole) = self.cluster.search_ids(&filter, &mut unreachable).await;
                if limit > LIMIT_MAX && found.len() == LIMIT_MAX {
                    problems.push(
                        ApiError::invalid(format_args!("an answer has at most {LIMIT_MAX} traces")).into(),
                    );
                }
                if !is_whole {
                    problems.push(Problem::unavailable(
                        "the search ran out of time: older traces may be missing",
                    ));
                }
                found
            }
        };
        let fetched = self.cluster.traces(&ids, &mut unreachable).await;
        if fetched.len() < ids.len() {
            let count = fetched.len();
            let all = ids.len();
            problems.push(Problem::unavailable(format_args!(
                "only the first {count} of {all} traces fit into the size and the time of one answer"
            )));
        }
        let mut traces: Vec<&Trace> = Vec::new();
        for (id, trace) in ids.iter().zip(&fetched) {
            let readable = match trace {
                Some(trace) => require_readable(caller, trace).map(|()| trace),
                // It was evicted after the search had found it.
                None if is_search => continue,
                None => Err(not_found(id, &Vec::from_iter(unreachable.iter().cloned()))),
            };
            match readable {
                Ok(trace) => traces.push(trace),
                Err(error) => problems.push(Problem { trace_id: Some(*id), ..error.into() }),
            }
        }
        problems.extend(silence(&unreachable));
        Ok(respond(traces.into_iter().map(JaegerTrace::of).collect(), problems))
    }
}

impl Problem {
    fn unavailable(message: impl std::fmt::Display) -> Problem {
        ApiError::unavailable(message).into()
    }
}

impl From<ApiError> for Problem {
    fn from(error: ApiError) -> Problem {
        Problem { code: error.status.as_u16(), msg: error.message, trace_id: None }
    }
}

fn silence(unreachable: &Unreachable) -> Vec<Problem> {
    unreachable.iter().map(|name| Problem::unavailable(format_args!("no answer from {name}"))).collect()
}

fn respond<T: Serialize>(data: Vec<T>, problems: Vec<Problem>) -> Response<Body> {
    let errors = (!problems.is_empty()).then_some(problems);
    json::ok(&Envelope { total: data.len(), data: Some(data), limit: 0, offset: 0, errors })
}

async fn answer(
    (jaeger, endpoint): (Arc<Jaeger>, Endpoint),
    caller: Identity,
    request: Request<Body>,
) -> Outcome {
    trace_spans::quiet();
    let request = request.map(drop);
    let outcome = jaeger.dispatch(endpoint, &caller, &request).await;
    Ok(outcome.unwrap_or_else(|error| refusal(request.uri().path(), error)))
}

fn refusal(path: &str, error: ApiError) -> Response<Body> {
    let status = error.status;
    if path.starts_with("/api/v3/") {
        return json::response(
            status,
            &json!({ "error": { "httpCode": status.as_u16(), "message": error.message } }),
        );
    }
    // Some versions of Grafana ignore the status here, and would take any JSON for an empty list and a working data source.
    if path.starts_with("/api/services") {
        let mut response = Response::new(full_body(error.message));
        *response.status_mut() = status;
        response
            .headers_mut()
            .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        return response;
    }
    let errors = Some(vec![error.into()]);
    json::response(status, &Envelope::<()> { data: None, total: 0, limit: 0, offset: 0, errors })
}

fn refuse(request: &Request<Body>, error: ApiError) -> Response<Body> {
    trace_spans::quiet();
    refusal(request.uri().path(), error)
}
