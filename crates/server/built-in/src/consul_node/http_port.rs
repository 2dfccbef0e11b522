//! One socket of a member's node. It serves only the registry, to the cluster's users or as the socket's `auth` option says.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use config::Config;
use http::{Request, Response, StatusCode};
use member::Context;
use registry_service::Registry;
use service_kit::{Host, Identity, RouteTable, Users};
use serving::health::Report;
use serving::http::{Body, Cors, Rejection, SiteGuard, responder};
use serving::prometheus::{Collector, Text};
use serving::routes::{Pending, RouteMeters, answer_recorded};
use serving::{Handler, Peer, Stream};
use tokio::sync::watch;

use super::{Obstacle, Stage};

/// How long a request to a member that is ready waits for its node, which needs the registry to be created and loaded.
const NODE_WAIT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct HttpPort(Arc<Socket>);

struct Socket {
    config: Arc<Config>,
    host: Host,
    stages: watch::Receiver<Stage>,
    /// Built for the first client. All clients of a socket have the same login policy.
    routes: OnceLock<RouteTable>,
    meters: OnceLock<Arc<RouteMeters>>,
}

impl HttpPort {
    pub fn new(context: &Context, stages: watch::Receiver<Stage>) -> HttpPort {
        let Context { config, host, .. } = context;
        HttpPort(Arc::new(Socket {
            config: config.clone(),
            host: host.clone(),
            stages,
            routes: OnceLock::new(),
            meters: OnceLock::new(),
        }))
    }
}

impl Handler for HttpPort {
    fn refusal(&self, cause: &str) -> String {
        serving::http::refusal(cause)
    }

    fn serve(self, stream: Box<dyn Stream>, peer: Peer) -> Pending<'static, ()> {
        let settings = self.0.config.api.port.http;
        let shutdown = self.0.host.shutdown().clone();
        let users = Arc::new(self.0.host.users().on_port(&peer));
        let answer = responder(move |request| {
            let answer = self.0.clone().answer(users.clone(), request);
            Box::pin(async move { answer.await.unwrap_or_else(Rejection::into_response) })
        });
        serving::http::serve(stream, peer, settings, shutdown, answer)
    }
}

impl Collector for HttpPort {
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        if let Some(meters) = self.0.meters.get() {
            meters.report_health(report);
        }
    }
}

impl Socket {
    async fn answer(
        self: Arc<Self>,
        users: Arc<Users>,
        request: Request<Body>,
    ) -> Result<Response<Body>, Rejection> {
        let hosts = &self.config.api.port.hosts;
        let origins = &self.config.api.port.origins;
        // The headers are not sent: other sites' pages read nothing here, as at an agent.
        Cors::check(&request, hosts, origins)?;
        SiteGuard { origins, hosts, has_authentication: users.is_enabled() }.check(&request)?;
        let node = self.node().await?;
        let routes = self.routes.get_or_init(|| {
            let mut routes = node.routes();
            self.meters
                .get_or_init(|| RouteMeters::attach(&mut routes, "consul", "registry", Identity::name));
            RouteTable::new(routes, users).expect("the paths are fixed, and differ")
        });
        Ok(answer_recorded(request, &|request| routes.answer(request)).await)
    }

    async fn node(&self) -> Result<Arc<Registry>, Rejection> {
        let mut stages = self.stages.clone();
        let wait = if self.host.shutdown().lifecycle().is_starting() { Duration::ZERO } else { NODE_WAIT };
        tokio::time::timeout(wait, stages.wait_for(|stage| !matches!(stage, Stage::Starting))).await.ok();
        let (status, why) = match &*self.stages.borrow() {
            Stage::Running(node) => return Ok(node.clone()),
            // As Consul does without a leader. A lock's holder tries again after 500, and gives up after 503.
            Stage::Starting => {
                (StatusCode::INTERNAL_SERVER_ERROR, "the member is loading the registry".to_owned())
            }
            Stage::Blocked(Obstacle { cause, advice }) => {
                (StatusCode::SERVICE_UNAVAILABLE, format!("{cause}; {advice}"))
            }
        };
        let text = format!("this member's node has not started: {why}\n");
        Err(Rejection { status, text })
    }
}
