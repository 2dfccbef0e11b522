//! The routes, and what every member does with an admitted request: take it to the leader.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use etcd_machine::Caller;
use http::{HeaderValue, Method, Request, StatusCode};
use rpc::Declined;
use service_kit::work::WorkCounts;
use service_kit::{ApiError, Host, Identity, Route, StoreError, json};
use serving::http::Body;
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Methods, Outcome, handler};
use sim_hooks::reached;
use tokio::time::Instant;
use trace_spans::Span;
use transaction_outbox::Outlets;

use crate::api::failover::{self, FollowUp};
use crate::api::message::{Call, FORWARD, Head, Reply, unknown_outcome};
use crate::api::openapi;
use crate::leader::Leader;
use crate::retention::RetentionTimes;
use crate::term::Term;
use crate::{api, gauges, keyspace, work};

const PREFIX: &str = "/althing/v1/";

/// In the answer to a forwarded request: the leader's client URLs, with commas between them. A client that goes there saves a hop.
const LEADER_HEADER: &str = "althing-leader";

/// How long a request waits for a leader to be elected and to take over.
const LEADER_WAIT: Duration = Duration::from_secs(5);
const LEADER_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A member's transaction coordinator.
pub struct Coordinator {
    pub(crate) leader: Leader,
}

impl Coordinator {
    /// Starts the background work, which waits until `system` exists.
    pub fn start(host: &Host, retention: RetentionTimes, outlets: Outlets) -> Arc<Coordinator> {
        let coordinator = Arc::new(Coordinator { leader: Leader::new(host.clone(), retention, outlets) });
        keyspace::serve_peers(host);
        host.spawn_until_drained(serving::supervise(
            "transaction coordinator",
            coordinator.clone(),
            Coordinator::work,
        ));
        coordinator
    }

    /// The API. The leader checks the caller's rights again, since the fallbacks and members of older versions pass on any user's
    /// request. It also answers a trailing slash, a wrong method and an unknown path.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let answer = || handler(self, Coordinator::provide_and_answer);
        // Neither the list of open work nor a wrong path asks for the keyspace `system`.
        let answer_only = || handler(self, Coordinator::answer);
        let route = |method, path: &str, access, operation| {
            Route::new(Methods::One(method), &format!("{PREFIX}{path}"), access, Some(operation), answer())
        };
        let subscriptions = |method, rest: &str, operation| {
            let path = format!("{PREFIX}subscriptions{rest}");
            Route::new(Methods::One(method), &path, Access::Write("sagas"), Some(operation), answer())
        };
        let [transactions, deliveries] = work::WORK.map(|source| source.route(answer_only()));
        let routes = vec![
            transactions,
            deliveries,
            route(Method::GET, "transactions", Access::User, openapi::list_transactions()),
            route(Method::POST, "transactions", Access::User, openapi::run_transaction()),
            route(Method::POST, "transactions/begin", Access::User, openapi::begin_transaction()),
            route(Method::GET, "transactions/{id}", Access::User, openapi::show_transaction()),
            route(Method::POST, "transactions/{id}/operations", Access::User, openapi::execute_operations()),
            route(Method::POST, "transactions/{id}/enlist", Access::User, openapi::enlist_branch()),
            route(Method::POST, "transactions/{id}/share", Access::User, openapi::share_transaction()),
            route(Method::POST, "transactions/{id}/finish", Access::User, openapi::finish_part()),
            route(Method::POST, "transactions/{id}/commit", Access::User, openapi::commit_transaction()),
            route(Method::POST, "transactions/{id}/abort", Access::User, openapi::abort_transaction()),
            route(Method::POST, "transactions/{id}/resolve", Access::Root, openapi::resolve_transaction()),
            route(Method::GET, "outbox", Access::Root, openapi::list_outbox()),
            route(Method::GET, "outbox/messages", Access::Root, openapi::show_outbox()),
            route(Method::POST, "outbox/discard", Access::Root, openapi::discard_outbox()),
            subscriptions(Method::GET, "", openapi::list_subscriptions()),
            subscriptions(Method::POST, "/{topic}/{name}", openapi::add_subscription()),
            subscriptions(Method::GET, "/{topic}/{name}", openapi::show_subscription()),
            subscriptions(Method::PATCH, "/{topic}/{name}", openapi::update_subscription()),
            subscriptions(Method::DELETE, "/{topic}/{name}", openapi::remove_subscription()),
            subscriptions(Method::GET, "/{topic}/{name}/set-aside", openapi::list_set_aside()),
            subscriptions(Method::POST, "/{topic}/{name}/set-aside/retry", openapi::retry_set_aside()),
            subscriptions(Method::POST, "/{topic}/{name}/set-aside/discard", openapi::discard_set_aside()),
            route(Method::GET, "resources", Access::User, openapi::list_resources()),
            route(Method::POST, "resources", Access::Root, openapi::add_resource()),
            route(Method::DELETE, "resources/{name}", Access::Root, openapi::remove_resource()),
            route(Method::POST, "resources/{name}/grant", Access::Root, openapi::grant_resource()),
            route(Method::POST, "resources/{name}/revoke", Access::Root, openapi::revoke_resource()),
            Route::fallback(&format!("{PREFIX}transactions"), Access::User, answer_only()),
            Route::fallback(&format!("{PREFIX}resources"), Access::User, answer_only()),
        ];
        let may_have_operations = |route: &Route| {
            route.path.starts_with(&format!("{PREFIX}transactions"))
                && route.method != Methods::One(Method::GET)
        };
        let declare = |route| match may_have_operations(&route) {
            true => route.naming_keyspaces(api::named_keyspaces),
            false => route,
        };
        routes.into_iter().map(declare).collect()
    }

    async fn work(self: Arc<Self>) {
        self.leader.host.with_system(|store| self.clone().work_on(store)).await;
    }

    async fn work_on(self: Arc<Self>, store: service_kit::Store) {
        let serving = self.clone();
        let answer = move |call| serving.clone().answer_forwarded(call);
        tokio::join!(
            self.leader.host.serve_followers(&store, &FORWARD, answer),
            store.while_leading(|_| self.leader.lead(&store))
        );
    }

    async fn answer_forwarded(self: Arc<Self>, call: Call) -> Result<Reply, Declined> {
        let term = self.term_for(&call)?;
        let mut span = Span::server("coordinator", "forwarded request").below(call.head.trace.as_ref());
        span.quiet(); // the member that received it judges its duration
        Ok(span.scope(pin!(api::answer(&term, &call))).await)
    }

    /// The term that serves a request on this member. A request that is declined waits for the next leader.
    fn term_for(&self, call: &Call) -> Result<Arc<Term>, Declined> {
        match self.leader.term() {
            None => Err(Declined::new("the member does not lead, or is still taking over")),
            Some(term) if term.is_closing() && api::begins_transaction(call) => {
                Err(Declined::new("the leader is stopping"))
            }
            Some(term) => Ok(term),
        }
    }

    async fn provide_and_answer(self: Arc<Self>, identity: Identity, request: Request<Body>) -> Outcome {
        self.leader.host.provide_system(request.headers()).await?;
        self.answer(identity, request).await
    }

    async fn answer(self: Arc<Self>, identity: Identity, request: Request<Body>) -> Outcome {
        let mut response = tokio::select! {
            result = self.serve(identity.caller, request) => result?.into_response(),
            () = self.leader.host.last_answers_due() => return Err(unknown_outcome("this member is stopping")),
        };
        if let Some(urls) = self.other_leader() {
            response.headers_mut().insert(LEADER_HEADER, urls);
        }
        Ok(response)
    }

    fn other_leader(&self) -> Option<HeaderValue> {
        let host = self.leader.term().is_none().then_some(&self.leader.host)?;
        let id = host.system().ok()?.leader().filter(|id| *id != host.member_id())?;
        let leader = host.members().into_iter().find(|member| member.id.0 == id)?;
        leader.client_urls.join(",").try_into().ok()
    }

    async fn read(caller: Caller, request: Request<Body>) -> Result<Call, ApiError> {
        let user = match caller {
            Caller::User { name, revision } => Some((name.to_string(), revision)),
            Caller::Nobody | Caller::Server => None,
        };
        let head = Head {
            method: request.method().to_string(),
            path: request.uri().path().trim_start_matches(PREFIX).to_owned(),
            query: request.uri().query().unwrap_or_default().to_owned(),
            user,
            trace: trace_spans::current(),
        };
        Ok(Call { head, body: json::read_bytes(request.into_body(), json::BODY_BYTES_MAX).await? })
    }

    async fn serve(&self, caller: Caller, request: Request<Body>) -> Result<Reply, ApiError> {
        let call = Coordinator::read(caller, request).await?;
        // A stopping member leaves the wait for a leader to another one. Its 503 tells the client that nothing has run.
        let lacks_leader = |error: &ApiError| {
            error.status == StatusCode::SERVICE_UNAVAILABLE && !self.leader.host.shutdown().is_requested()
        };
        let arrived = Instant::now();
        let reply =
            timing::retry_until(LEADER_WAIT, LEADER_RETRY_DELAY, || self.ask_leader(&call), lacks_leader)
                .await?;
        if !reply.is_leader_lost() {
            return Ok(reply);
        }
        Ok(Box::pin(self.ask_next_leader(&call, arrived)).await.unwrap_or(reply))
    }

    /// Finds out what became of a request whose leader was lost. `None` if that stays unknown.
    async fn ask_next_leader(&self, lost: &Call, arrived: Instant) -> Option<Reply> {
        let FollowUp { call, conclusive } = failover::follow_up(lost)?;
        while arrived.elapsed() < failover::window(self.leader.retention.records)
            && !self.leader.host.shutdown().is_requested()
        {
            let reply = self.ask_leader(&call).await.unwrap_or_else(Reply::from);
            if !reply.is_leader_lost() && reply.status() != StatusCode::SERVICE_UNAVAILABLE {
                reached!("the next leader answers for a lost one");
                return conclusive.contains(&reply.status()).then_some(reply);
            }
            tokio::time::sleep(LEADER_RETRY_DELAY).await;
        }
        None
    }

    async fn ask_leader(&self, call: &Call) -> Result<Reply, ApiError> {
        if let Ok(term) = self.term_for(call) {
            return Ok(api::answer(&term, call).await);
        }
        let host = &self.leader.host;
        match host.call_leader(&host.system()?, &FORWARD, call, api::ANSWER_TIMEOUT + LEADER_WAIT).await {
            Ok(reply) => Ok(reply),
            Err(StoreError::Unknown) => Ok(Reply::leader_lost()),
            Err(error) => Err(error.into()),
        }
    }
}

impl Collector for Coordinator {
    fn write_metrics(&self, text: &mut Text) {
        self.leader.metrics.write(text);
        gauges::write(self.leader.term().as_deref(), text);
    }

    fn count_work(&self, counts: &mut WorkCounts) {
        if let Some(term) = self.leader.term() {
            work::count(&term, counts);
            transaction_outbox::work::count(&term.outbox, counts);
        }
    }

    fn report_health(&self, report: &mut serving::health::Report) {
        if let Some(term) = self.leader.term() {
            gauges::report_health(&term, report);
        }
    }
}
