//! The protocol between an agent and the members: a feed of the catalog's rows, and commits.
//!
//! ```text
//!   GET  rows            all rows                          GET  version   the revision of the last change
//!   GET  rows?after=R    later changes; waits for some     POST commit    a WriteSet
//!   GET  ping            fails if the member is cut off
//! ```

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{Event, EventKind, KeyValue, Revision};
use http::{Method, Request, Response};
use schemars::JsonSchema;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, Store, ops};
use sim_hooks::{knob, reached};

use crate::handle::Registry;
use crate::names::Names;
use crate::renderings::{Job, Query, Rendering, json_line};
use crate::state::{CATALOG_ROWS, CATALOG_VERSION, Update, WriteSet};

/// The start of the paths of the registry's own API.
pub(crate) const BASE_PATH: &str = "/althing/v1/registry/";
knob! {
    /// How long a member holds a request for changes.
    const POLL_WAIT: Duration = Duration::from_secs(20), simulated: Duration::from_millis(500)..=Duration::from_secs(3);
}
/// How long a member may take to answer, apart from that.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// A ping waits for nothing, so a member that takes longer is passed over.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// A response that is on its way from a member.
pub type MemberResponse<'a> = Pin<Box<dyn Future<Output = Result<Response<Bytes>, ApiError>> + Send + 'a>>;

/// How an agent reaches the cluster.
pub trait MemberClient: Send + Sync + 'static {
    /// Sends a request, whose URI is a path and a query, to some member. Adds the agent's credentials unless the request has
    /// its own. The response may take as long as a blocking query; the caller sets the time-out.
    fn send(&self, request: Request<Bytes>) -> MemberResponse<'_>;
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Page {
    revision: Revision,
    is_snapshot: bool,
    rows: Vec<PageRow>,
    names: SentNames,
}

/// Agents of release 0.8.0 follow Consul, and write all of today's rows, only if the three flags are set.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
struct SentNames {
    #[serde(flatten)]
    names: Names,
    #[serde(default)]
    is_strict: bool,
    #[serde(default)]
    lists_files: bool,
    #[serde(default)]
    claims_names: bool,
}

impl SentNames {
    fn of(registry: &Registry) -> SentNames {
        let is_authentication_on = registry.backend.is_authentication_on();
        let names = Names { is_authentication_on, ..Names::clone(&registry.names()) };
        SentNames { names, is_strict: true, lists_files: true, claims_names: true }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
struct PageRow {
    key: String,
    /// `None` if the row was deleted.
    value: Option<String>,
    create_revision: Revision,
    mod_revision: Revision,
}

/// The member's side of `rows`. Only a caller that `runs_checks` is shown their requests.
pub(crate) async fn page(
    registry: &Registry,
    store: &Store,
    after: Option<Revision>,
    runs_checks: bool,
) -> Result<Rendering, ApiError> {
    store.barrier().await?;
    // Read when the answer is made, since a poll may wait for long.
    let names = || SentNames::of(registry);
    let current = store.revision();
    let last_change = store.get_local(CATALOG_VERSION)?.map_or(0, |pair| pair.mod_revision);
    // An agent that is ahead of the keyspace has followed an earlier one of the same name.
    if let Some(after) = after.filter(|after| (1..=current).contains(after)) {
        // Skip history without changes, which may have been compacted.
        let after = if last_change <= after { current } else { after };
        match tokio::time::timeout(POLL_WAIT.get(), store.watch(CATALOG_ROWS, after + 1).next()).await {
            Err(_) => {
                return Ok(
                    Page { revision: after, is_snapshot: false, rows: Vec::new(), names: names() }.render()
                );
            }
            Ok(Ok(changes)) => {
                let revision = changes.last().map_or(after, |last| last.revision);
                let events = changes.iter().flat_map(|change| &change.events);
                let rows = events.map(|event| PageRow::new(&event.kv, event.kind, runs_checks)).collect();
                return Ok(Page { revision, is_snapshot: false, rows, names: names() }.render());
            }
            Ok(Err(error)) => {
                reached!("an agent gets the whole catalog, because its changes cannot be watched");
                tracing::debug!(%error, "sending an agent the whole catalog");
            }
        }
    }
    let names = names();
    let query = Query {
        text: format!("all rows, with {names:?}"),
        rights: (!runs_checks).then_some(Bytes::from_static(b"runs no checks")),
    };
    let store = store.clone();
    let snapshot = move || -> Result<Rendering, ApiError> {
        let (revision, found) = store.range_local(&ops::prefix_range(CATALOG_ROWS))?;
        let rows = found.kvs.iter().map(|pair| PageRow::new(pair, EventKind::Put, runs_checks)).collect();
        Ok(Page { revision, is_snapshot: true, rows, names }.render())
    };
    let renderings = registry.local().await?.renderings.clone();
    renderings.share(registry, query, current, || Job { is_quick: false, run: Box::new(snapshot) }).await
}

/// The agent's side of `rows`.
pub(crate) async fn fetch(
    client: &dyn MemberClient,
    after: Option<Revision>,
) -> Result<(Update, Names), ApiError> {
    let path = after.map_or("rows".to_owned(), |after| format!("rows?after={after}"));
    let page: Page = call(client, Method::GET, &path, Bytes::new(), POLL_WAIT.get() + CALL_TIMEOUT).await?;
    let events = page.rows.into_iter().map(PageRow::into_event);
    let update = if page.is_snapshot {
        Update::Snapshot(page.revision, events.map(|event| event.kv).collect())
    } else {
        Update::Events(page.revision, events.collect())
    };
    Ok((update, page.names.names))
}

pub(crate) async fn version(client: &dyn MemberClient) -> Result<Revision, ApiError> {
    call(client, Method::GET, "version", Bytes::new(), CALL_TIMEOUT).await
}

pub(crate) async fn ping(client: &dyn MemberClient) -> Result<(), ApiError> {
    call::<IgnoredAny>(client, Method::GET, "ping", Bytes::new(), PING_TIMEOUT).await.map(drop)
}

/// Returns the revision of the commit, or `None` after a conflict.
pub(crate) async fn commit(
    client: &dyn MemberClient,
    writes: &WriteSet,
) -> Result<Option<Revision>, ApiError> {
    let body = serde_json::to_vec(writes).map_err(ApiError::internal)?;
    call(client, Method::POST, "commit", body.into(), CALL_TIMEOUT).await
}

async fn call<T: DeserializeOwned>(
    client: &dyn MemberClient,
    method: Method,
    path: &str,
    body: Bytes,
    timeout: Duration,
) -> Result<T, ApiError> {
    let request = Request::builder().method(method).uri(format!("{BASE_PATH}{path}")).body(body);
    let response = tokio::time::timeout(timeout, client.send(request.map_err(ApiError::internal)?))
        .await
        .map_err(|_| {
        ApiError::new(http::StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", "no member answered in time")
    })??;
    if !response.status().is_success() {
        let refusal: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let message = refusal["message"].as_str().unwrap_or("the member refused the request");
        return Err(ApiError::new(response.status(), "member_refused", message));
    }
    serde_json::from_slice(response.body())
        .map_err(|error| ApiError::internal(format_args!("cannot read the member's response: {error}")))
}

impl Page {
    fn render(&self) -> Rendering {
        Rendering::new(self.revision, json_line(self))
    }
}

impl PageRow {
    fn new(pair: &KeyValue, kind: EventKind, runs_checks: bool) -> PageRow {
        let value =
            if runs_checks { pair.value.clone() } else { registry_catalog::without_credentials(pair) };
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        PageRow {
            key: text(&pair.key),
            value: (kind == EventKind::Put).then(|| text(&value)),
            create_revision: pair.create_revision,
            mod_revision: pair.mod_revision,
        }
    }

    fn into_event(self) -> Event {
        let kind = if self.value.is_some() { EventKind::Put } else { EventKind::Delete };
        let kv = KeyValue {
            key: self.key.into(),
            value: self.value.unwrap_or_default().into(),
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            ..KeyValue::default()
        };
        Event { kind, kv, prev_kv: None }
    }
}
