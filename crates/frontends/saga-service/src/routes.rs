//! The routes below `/api/dtmsvr/`, and dtm's form of answers.

use std::collections::HashMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use api_types::saga::{PREFIX, SkipCall};
use etcd_machine::{KeyRange, Need, Scope, Verb};
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use percent_encoding::percent_decode_str;
use saga_core::Limits;
use secret::{HIDDEN, SecretUrl};
use serde_json::{Value, json};
use service_kit::topics::{Accept, Subscriber, TIMEOUT_SECONDS_MAX};
use service_kit::work::WorkCounts;
use service_kit::{ApiError, Host, Identity, Route, json};
use serving::health::Report;
use serving::http::Body;
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Methods, handler, path_parameter};

use crate::admission::Admission;
use crate::commands::Commands;
use crate::delivery::CatalogSource;
use crate::driver;
use crate::error::DtmError;
use crate::parents::Parents;
use crate::queries::{self, Filter};
use crate::records::Records;
use crate::request::{BranchRequest, TransRequest, checked_id};
use crate::stats::Stats;
use crate::topics::{self, BacklogCounter, Unsubscribed};
use crate::work;

/// With authentication on, a user needs a permission in this scope, which the role `dtm` implies.
const ACCESS: Access = Access::Write("sagas");
/// dtm's defaults.
const LIMIT: usize = 100;
const RESET_AHEAD_SECONDS: u64 = 105;
const LIMIT_MAX: usize = 1000;
/// An estimate of a longer wait may be out of date before that has passed.
const RETRY_AFTER_MAX_SECONDS: u64 = 60;
/// The routes that dtm defines as `GET` although they write.
const WRITING_GETS: [&str; 3] = ["resetCronTime", "subscribe", "unsubscribe"];

/// What an operator can choose.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How long a finished transaction's record is kept.
    pub record_retention: Duration,
    /// How long its gid and its outcome are kept, if that is longer.
    pub gid_retention: Duration,
    /// The calls of one user to one destination that may run at a time; at least 1.
    pub destination_calls_max: usize,
}

/// dtm's API on one member.
pub struct Dtm {
    pub(crate) host: Host,
    pub(crate) stats: Arc<Stats>,
    parents: Parents,
    admission: Arc<Admission>,
    count_backlog: BacklogCounter,
    gid_retention: Duration,
}

/// An admitted request, without its body.
struct Call {
    dtm: Arc<Dtm>,
    caller: Identity,
    records: Records,
    request: Request<()>,
    parameters: Parameters,
}

type Reply = Result<Value, DtmError>;

/// A request's query. An empty value counts as missing.
struct Parameters(HashMap<String, String>);

impl Dtm {
    /// Starts the background work, which drives transactions while this member leads `system`.
    pub fn start(
        host: &Host,
        settings: Settings,
        catalog: CatalogSource,
        count_backlog: BacklogCounter,
    ) -> Arc<Dtm> {
        let gid_retention = settings.gid_retention.max(settings.record_retention);
        let shared = driver::Shared {
            host: host.clone(),
            stats: Arc::new(Stats::default()),
            parents: Parents::start(host),
            admission: Admission::start(host, Limits::for_destination(settings.destination_calls_max)),
            catalog,
            record_retention: settings.record_retention,
            gid_retention,
        };
        host.spawn_until_drained(serving::supervise("saga driver", shared.clone(), driver::run));
        let driver::Shared { host, stats, parents, admission, .. } = shared;
        Arc::new(Dtm { host, stats, parents, admission, count_backlog, gid_retention })
    }

    /// The API. dtm specifies it, so it is not in the OpenAPI document.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let [get, post, delete] =
            [Method::GET, Method::POST, Method::DELETE].map(|it| move || Methods::One(it.clone()));
        vec![
            self.route(post(), "prepare", prepare),
            self.route(post(), "submit", submit),
            self.route(post(), "abort", abort),
            self.route(post(), "registerBranch", register_branch),
            self.route(post(), "registerTccBranch", register_branch),
            self.route(post(), "registerXaBranch", register_branch),
            self.route(post(), "forceStop", force_stop),
            self.route(post(), "resetNextCronTime", retry_now),
            self.route(post(), "skipCall", skip_call),
            self.route(get(), "version", version),
            self.route(get(), "newGid", new_gid),
            self.route(get(), "query", query),
            self.route(get(), "all", all),
            self.route(get(), "resetCronTime", retry_distant),
            self.route(get(), "subscribe", subscribe),
            self.route(get(), "unsubscribe", unsubscribe),
            self.route(get(), "queryKV", query_topics),
            self.route(get(), "scanKV", scan_topics),
            self.route(delete(), "topic/{*topic}", delete_topic),
            self.route(delete(), "topic/", delete_topic),
            self.route(Methods::Fallback, "", no_route),
            work::WORK.route(handler(self, work::answer)),
        ]
    }

    /// A route that needs a permission, and answers in dtm's form.
    fn route<F>(self: &Arc<Self>, methods: Methods, name: &str, reply: fn(Call, Body) -> F) -> Route
    where
        F: Future<Output = Reply> + Send + 'static,
    {
        let is_fallback = methods == Methods::Fallback;
        let answer = move |dtm: Arc<Dtm>, caller, request: Request<Body>| async move {
            let (head, body) = request.into_parts();
            let result = async {
                if !is_fallback && !is_link_or_image(&head.headers) {
                    dtm.host.provide_system(&head.headers).await?;
                }
                reply(Call::new(dtm, caller, Request::from_parts(head, ()))?, body).await
            };
            Ok(result.await.map_or_else(error_response, |value| json::ok(&value)))
        };
        Route::new(methods, &format!("{PREFIX}{name}"), ACCESS, None, handler(self, answer))
            .refusing_with(|_, refusal| error_response(refusal.into()))
    }
}

impl Call {
    fn new(dtm: Arc<Dtm>, caller: Identity, request: Request<()>) -> Result<Call, DtmError> {
        let records = Records(dtm.host.system()?);
        let name = request.uri().path().strip_prefix(PREFIX).unwrap_or_default();
        if WRITING_GETS.contains(&name) && is_link_or_image(request.headers()) {
            return Err(ApiError::denied("a browser's link or image may not write here").into());
        }
        Ok(Call { dtm, caller, records, parameters: Parameters::of(request.uri().query()), request })
    }

    /// Reads a request whose gid and topics the caller has.
    async fn read(&self, body: Body) -> Result<TransRequest, DtmError> {
        let request: TransRequest = json::read(body).await?;
        request.topics().chain([request.gid()?]).try_for_each(|name| permit(&self.caller, name))?;
        Ok(request)
    }

    fn commands(&self) -> Commands<'_> {
        Commands {
            host: &self.dtm.host,
            records: self.records.clone(),
            user: self.caller.name(),
            stats: &self.dtm.stats,
            parents: &self.dtm.parents,
            admission: &self.dtm.admission,
            is_traced: self.request.headers().contains_key(trace_spans::TRACEPARENT),
            gid_retention: self.dtm.gid_retention,
        }
    }
}

/// Refuses a caller who lacks a gid or a topic.
fn permit(caller: &Identity, name: &str) -> Result<(), DtmError> {
    Ok(caller.require_in(&Scope::Sagas, Verb::Write, name.as_bytes())?)
}

/// The rows of the caller's topics.
fn own_topics(caller: &Identity, mut rows: Vec<Value>) -> Result<Vec<Value>, ApiError> {
    let is_own = caller.filter_in(Scope::Sagas, Verb::Write)?;
    rows.retain(|row| is_own(row["k"].as_str().unwrap_or_default()));
    Ok(rows)
}

/// Whether a browser sent the request without an `Origin`, so that the port could not check which site caused it.
fn is_link_or_image(headers: &HeaderMap) -> bool {
    let is_browser = headers.contains_key("sec-fetch-site")
        || headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"));
    is_browser && !headers.contains_key(header::ORIGIN)
}

async fn prepare(call: Call, body: Body) -> Reply {
    call.commands().prepare(&call.read(body).await?).await.map(success)
}

async fn submit(call: Call, body: Body) -> Reply {
    call.commands().submit(&call.read(body).await?).await.map(success)
}

async fn abort(call: Call, body: Body) -> Reply {
    call.commands().abort(&call.read(body).await?).await.map(success)
}

async fn register_branch(call: Call, body: Body) -> Reply {
    let request: BranchRequest = json::read(body).await?;
    permit(&call.caller, request.gid()?)?;
    call.commands().register_branch(&request).await.map(success)
}

async fn force_stop(call: Call, body: Body) -> Reply {
    let request = call.read(body).await?;
    let gid = request.gid()?;
    call.commands()
        .force_stop(gid)
        .await
        .map(success)
        .inspect(|_| call.caller.audit(format_args!("stopped the saga {gid}")))
}

async fn retry_now(call: Call, body: Body) -> Reply {
    let request = call.read(body).await?;
    let gid = request.gid()?;
    call.commands()
        .retry_now(gid)
        .await
        .map(success)
        .inspect(|_| call.caller.audit(format_args!("retried the saga {gid}")))
}

async fn skip_call(call: Call, body: Body) -> Reply {
    let request: SkipCall = json::read(body).await?;
    let SkipCall { gid, branch_id, op } = &request;
    permit(&call.caller, checked_id("gid", gid)?)?;
    call.commands().skip(&request).await?;
    call.caller.audit(format_args!("skipped {op} of branch {branch_id} of the saga {gid}"));
    Ok(success(()))
}

async fn version(_: Call, _: Body) -> Reply {
    Ok(json!({ "version": concat!("althing ", env!("CARGO_PKG_VERSION")) }))
}

/// A caller who has only a prefix gets a gid with it.
async fn new_gid(Call { dtm, records, caller, .. }: Call, _: Body) -> Reply {
    // A member that has just restarted may not have applied the last fork again.
    records.0.caught_up().await?;
    let assigned = records.assign(&dtm.host)?.to_gid(rand::random());
    let policy = caller.policy()?.unwrap_or_default();
    let prefixes = policy.rules.iter().filter_map(|rule| match rule.range(&Scope::Sagas, Verb::Write) {
        KeyRange::Between(start, _) | KeyRange::From(start) => String::from_utf8(start.to_vec()).ok(),
        KeyRange::Point(_) | KeyRange::Empty => None,
    });
    let is_own = caller.filter_in(Scope::Sagas, Verb::Write)?;
    let gid = [String::new()]
        .into_iter()
        .chain(prefixes)
        .map(|prefix| prefix + &assigned)
        .filter(|gid| checked_id("gid", gid).is_ok())
        .find(|gid| is_own(gid));
    Ok(
        json!({ "gid": gid.ok_or_else(|| ApiError::denied("you have no prefix of gids"))?, "dtm_result": "SUCCESS" }),
    )
}

async fn query(Call { dtm, records, parameters, caller, .. }: Call, _: Body) -> Reply {
    permit(&caller, parameters.text("gid"))?;
    let gid = checked_id("gid", parameters.text("gid"))?;
    Ok(json!(queries::query(&dtm.host, &records, gid, dtm.gid_retention).await?))
}

async fn all(Call { caller, records, parameters, .. }: Call, _: Body) -> Reply {
    let filter = parameters.filter()?;
    records.0.barrier().await?;
    let is_own = caller.filter_in(Scope::Sagas, Verb::Write)?;
    let page = serving::spawn_blocking(move || queries::all(&records, &filter, is_own));
    Ok(json!(page.await.map_err(ApiError::unavailable)??))
}

async fn retry_distant(call: Call, _: Body) -> Reply {
    call.caller.require(&[Need::In(&Scope::Sagas, Verb::Write, b"\0", b"\0")])?;
    let ahead = Duration::from_secs(call.parameters.number("timeout", RESET_AHEAD_SECONDS)?);
    let (count, has_remaining) = call.commands().retry_distant(ahead, call.parameters.limit()?).await?;
    Ok(json!({ "succeed_count": count, "has_remaining": has_remaining }))
}

async fn subscribe(call: Call, _: Body) -> Reply {
    let text = |name| call.parameters.text(name);
    permit(&call.caller, text("topic"))?;
    let subscriber = Subscriber { id: Some(rand::random()), ..call.parameters.subscriber()? };
    call.commands().check_urls([&subscriber.url]).await?;
    topics::subscribe(&call.records.0, text("topic"), &subscriber).await.map(success)
}

async fn unsubscribe(Call { dtm, caller, records, parameters, .. }: Call, _: Body) -> Reply {
    let topic = parameters.text("topic");
    permit(&caller, topic)?;
    let Unsubscribed { fate, messages } =
        topics::unsubscribe(&dtm.host, &records.0, topic, parameters.text("url"), dtm.count_backlog).await?;
    let messages =
        messages.inspect_err(|error| tracing::warn!(topic, "cannot count a backlog: {error}")).ok();
    let mut answer = success(());
    if messages != Some(0) {
        tracing::warn!(topic, messages, fate, "a subscriber with undelivered messages was removed");
        answer[fate] = messages.into();
    }
    Ok(answer)
}

async fn query_topics(Call { caller, records, parameters, .. }: Call, _: Body) -> Reply {
    match parameters.text("key") {
        _ if !parameters.names_topics() => Ok(no_rows()),
        "" => Ok(json!({ "kv": own_topics(&caller, topics::scan(&records.0, "", 0).await?.0)? })),
        topic => Ok(json!({ "kv": own_topics(&caller, topics::query(&records.0, topic).await?)? })),
    }
}

async fn scan_topics(Call { caller, records, parameters, .. }: Call, _: Body) -> Reply {
    if !parameters.names_topics() {
        return Ok(no_rows());
    }
    let (rows, next_position) =
        topics::scan(&records.0, parameters.text("position"), parameters.limit()?).await?;
    Ok(json!({ "kv": own_topics(&caller, rows)?, "next_position": next_position }))
}

async fn delete_topic(call: Call, _: Body) -> Reply {
    let topic = percent_decode_str(path_parameter(&call.request, "topic")).decode_utf8_lossy();
    permit(&call.caller, &topic)?;
    topics::delete(&call.records.0, &topic)
        .await
        .map(success)
        .inspect(|_| call.caller.audit(format_args!("deleted the topic {topic}")))
}

async fn no_route(call: Call, _: Body) -> Reply {
    Err(ApiError::no_route(&call.request).into())
}

impl Parameters {
    fn of(query: Option<&str>) -> Parameters {
        let pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes()).into_owned();
        Parameters(pairs.filter(|(_, value)| !value.is_empty()).collect())
    }

    fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn number<T: FromStr>(&self, name: &str, default: T) -> Result<T, DtmError> {
        let Some(text) = self.0.get(name) else { return Ok(default) };
        text.parse().map_err(|_| DtmError::Invalid(format!("{name} must be a whole number")))
    }

    fn subscriber(&self) -> Result<Subscriber, DtmError> {
        let accept = match self.text("accept") {
            "" => None,
            "dtm" => Some(Accept::Dtm),
            "2xx" => Some(Accept::AnySuccess),
            _ => return Err(DtmError::Invalid("accept must be 2xx or dtm".to_owned())),
        };
        let timeout = self.0.get("timeout").map(|text| {
            let seconds = text.parse().ok().filter(|it| (1..=TIMEOUT_SECONDS_MAX).contains(it));
            let rule = || format!("timeout must be a number of seconds from 1 to {TIMEOUT_SECONDS_MAX}");
            seconds.ok_or_else(|| DtmError::Invalid(rule()))
        });
        let url = SecretUrl::new(self.text("url"));
        if url.has_placeholder() {
            return Err(DtmError::Invalid(format!(
                "{HIDDEN} only stands for a secret in listings; give the real one"
            )));
        }
        Ok(Subscriber {
            url,
            remark: self.text("remark").to_owned(),
            accept,
            timeout: timeout.transpose()?,
            ..Subscriber::default()
        })
    }

    fn names_topics(&self) -> bool {
        matches!(self.text("cat"), "" | topics::CATEGORY)
    }

    fn limit(&self) -> Result<usize, DtmError> {
        Ok(self.number("limit", LIMIT)?.clamp(1, LIMIT_MAX))
    }

    fn filter(&self) -> Result<Filter, DtmError> {
        Ok(Filter {
            gid: self.0.get("gid").cloned(),
            status: self.0.get("status").cloned(),
            trans_type: self.0.get("transType").cloned(),
            created_from: self.number("createTimeStart", 0)?,
            created_until: self.number("createTimeEnd", u64::MAX)?,
            position: self.text("position").to_owned(),
            limit: self.limit()?,
        })
    }
}

fn success((): ()) -> Value {
    json!({ "dtm_result": "SUCCESS" })
}

fn no_rows() -> Value {
    json!({ "kv": [], "next_position": "" })
}

fn error_response(error: DtmError) -> Response<Body> {
    let (status, result) = match &error {
        DtmError::Refused(_) | DtmError::Finished(_) => (StatusCode::CONFLICT, Some("FAILURE")),
        DtmError::Ongoing => (StatusCode::TOO_EARLY, Some("ONGOING")),
        DtmError::Invalid(_) | DtmError::TooManyBranches(_) => (StatusCode::BAD_REQUEST, None),
        DtmError::TooLarge(_) => (StatusCode::PAYLOAD_TOO_LARGE, None),
        DtmError::InDoubt | DtmError::MayBeLost => (StatusCode::SERVICE_UNAVAILABLE, None),
        DtmError::Forgotten => (StatusCode::GONE, None),
        DtmError::Overloaded(_) => (StatusCode::TOO_MANY_REQUESTS, None),
        DtmError::UnknownGid => (StatusCode::INTERNAL_SERVER_ERROR, None),
        DtmError::Api(error) => (error.status, None),
    };
    // Clients search the whole body for these words, and a message may quote a user's text.
    let message = error.to_string().replace("FAILURE", "failure").replace("ONGOING", "ongoing");
    let mut response = match result {
        Some(result) => json::response(status, &json!({ "dtm_result": result, "message": message })),
        None => json::response(status, &json!({ "message": message })),
    };
    if let DtmError::Overloaded(refusal) = error {
        let seconds = (refusal.retry_after.as_secs() + 1).min(RETRY_AFTER_MAX_SECONDS);
        response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
    }
    response
}

impl Collector for Dtm {
    fn write_metrics(&self, text: &mut Text) {
        self.stats.write(text);
        self.admission.write_metrics(text);
    }

    fn count_work(&self, counts: &mut WorkCounts) {
        self.stats.failing.count(counts);
    }

    fn report_health(&self, report: &mut Report) {
        self.stats.instances.report_health(report);
        report.conditions.extend(self.stats.failing.condition(std::time::Instant::now()));
        report.conditions.extend(self.admission.condition());
    }
}
