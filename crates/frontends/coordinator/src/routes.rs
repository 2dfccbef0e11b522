//! What every member does with a request: identify its sender, and take it to the leader.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, StatusCode};
use kv::Caller;
use service_kit::{ApiError, Host, StoreError, json};
use serving::http::{Answer, Body, Routes};
use serving::prometheus::Text;
use spans::Span;
use tokio::time::Instant;

use crate::api::message::{Call, FORWARD, Head, Reply, unknown_outcome};
use crate::leader::Leader;
use crate::{api, gauges, keyspace};

const PREFIX: &str = "/althing/v1/";

/// How long a request waits for a leader to be elected and to take over.
const LEADER_WAIT: Duration = Duration::from_secs(5);
const LEADER_RETRY_DELAY: Duration = Duration::from_millis(50);

/// A member's transaction coordinator.
pub struct Coordinator {
    leader: Leader,
}

impl Coordinator {
    /// Starts the background work, which waits until `system` exists. Finished records are kept for `retention`.
    pub fn start(host: &Host, retention: Duration) -> Arc<Coordinator> {
        let coordinator = Arc::new(Coordinator { leader: Leader::new(host.clone(), retention) });
        keyspace::serve_peers(host);
        host.spawn(coordinator.clone().work());
        coordinator
    }

    async fn work(self: Arc<Self>) {
        let host = &self.leader.host;
        let store = host.wait_for_system().await;
        let serving = self.clone();
        host.serve_followers(&store, &FORWARD, move |call| serving.clone().answer_forwarded(call));
        store.while_leading(|_| self.leader.lead(&store)).await;
    }

    async fn answer_forwarded(self: Arc<Self>, call: Call) -> Option<Reply> {
        let term = self.leader.term()?;
        let mut span = Span::server("coordinator", "forwarded request").below(call.head.trace.as_ref());
        span.quiet(); // the member that received it judges its duration
        Some(span.scope(pin!(api::answer(&term, &call))).await)
    }

    async fn read(&self, request: Request<Body>) -> Result<Call, ApiError> {
        let user = match self.leader.host.identify(&request).await?.caller {
            Caller::User { name, revision } => Some((name.to_string(), revision)),
            Caller::Nobody | Caller::Server => None,
        };
        let head = Head {
            method: request.method().to_string(),
            path: request.uri().path().trim_start_matches(PREFIX).to_owned(),
            query: request.uri().query().unwrap_or_default().to_owned(),
            user,
            trace: spans::current(),
        };
        Ok(Call { head, body: json::read_bytes(request.into_body(), json::BODY_BYTES_MAX).await? })
    }

    async fn serve(&self, request: Request<Body>) -> Result<Reply, ApiError> {
        let call = self.read(request).await?;
        let give_up = Instant::now() + LEADER_WAIT;
        loop {
            match self.ask_leader(&call).await {
                Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE && Instant::now() < give_up => {
                    tokio::time::sleep(LEADER_RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }

    async fn ask_leader(&self, call: &Call) -> Result<Reply, ApiError> {
        if let Some(term) = self.leader.term() {
            return Ok(api::answer(&term, call).await);
        }
        let host = &self.leader.host;
        match host.call_leader(&host.system()?, &FORWARD, call, api::ANSWER_TIMEOUT + LEADER_WAIT).await {
            Ok(reply) => Ok(reply),
            Err(StoreError::Unknown) => Err(unknown_outcome("the leader changed or did not answer")),
            Err(error) => Err(error.into()),
        }
    }
}

impl Routes for Coordinator {
    fn owns(&self, path: &str) -> bool {
        let first_segment = path.strip_prefix(PREFIX).and_then(|rest| rest.split('/').next());
        matches!(first_segment, Some("transactions" | "resources"))
    }

    fn answer(self: Arc<Self>, request: Request<Body>) -> Answer {
        Box::pin(async move {
            let result = tokio::select! {
                result = self.serve(request) => result,
                () = self.leader.host.shutdown().requested() => Err(unknown_outcome("this member is stopping")),
            };
            result.unwrap_or_else(Reply::from).into_response()
        })
    }

    fn write_metrics(&self, text: &mut Text) {
        self.leader.metrics.write(text);
        gauges::write(self.leader.term().as_deref(), text);
    }
}
