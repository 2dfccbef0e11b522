//! The gRPC method.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::StreamExt;
use futures_util::future::{Ready, ok};
use futures_util::stream::{self, BoxStream};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use service_kit::ApiError;
use serving::Freshness;
use serving::http::Body;
use serving::routes::{Access, Outcome, Route, handler};
use tokio::sync::mpsc;
use tonic::server::{Grpc, StreamingService};
use tonic::{Status, Streaming};
use tonic_prost::ProstCodec;

use super::messages::{Any, DiscoveryRequest, DiscoveryResponse, type_url};
use super::resources::{self, ALL_SERVICES, Kind};
use super::session::Session;
use crate::handle::Registry;
use crate::names::Names;
use crate::renderings::{Query, Render};
use crate::rights::Caller;
use crate::state::State;
use crate::stats::InFlight;
use crate::watchers::Topic;

const SERVICE_PATH: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/";
const METHOD: &str = "StreamAggregatedResources";
const REQUEST_BYTES_MAX: usize = 1 << 20;

type Sender = mpsc::Sender<Result<DiscoveryResponse, Status>>;

struct Discovery(Arc<Registry>);

pub(crate) fn routes<C: Caller>(registry: &Arc<Registry>) -> Vec<Route<C>> {
    let stream = handler(registry, |registry, _, request| open_stream(registry, request));
    let unimplemented = handler(&(), |(), _, _| {
        ok(refusal(Status::unimplemented(format!("only {METHOD} is implemented: use api_type GRPC"))))
    });
    vec![
        Route::any(&format!("{SERVICE_PATH}{METHOD}"), Access::User, stream)
            .refusing_with(|_, error| refusal(to_status(error))),
        Route::fallback(SERVICE_PATH, Access::Public, unimplemented),
    ]
}

async fn open_stream(registry: Arc<Registry>, request: Request<Body>) -> Outcome {
    if let Err(error) = registry.local().await {
        return Ok(refusal(to_status(error)));
    }
    let mut grpc = Grpc::new(ProstCodec::default()).max_decoding_message_size(REQUEST_BYTES_MAX);
    Ok(grpc.streaming(Discovery(registry), request).await.map(from_tonic))
}

fn refusal(status: Status) -> Response<Body> {
    status.into_http().map(from_tonic)
}

fn from_tonic(body: tonic::body::Body) -> Body {
    body.map_err(io::Error::other).boxed_unsync()
}

fn to_status(error: ApiError) -> Status {
    match error.status {
        StatusCode::UNAUTHORIZED => Status::unauthenticated(error.message),
        StatusCode::FORBIDDEN => Status::permission_denied(error.message),
        _ => Status::unavailable(error.message),
    }
}

impl StreamingService<DiscoveryRequest> for Discovery {
    type Response = DiscoveryResponse;
    type ResponseStream = BoxStream<'static, Result<DiscoveryResponse, Status>>;
    type Future = Ready<Result<tonic::Response<Self::ResponseStream>, Status>>;

    fn call(&mut self, request: tonic::Request<Streaming<DiscoveryRequest>>) -> Self::Future {
        // A slow client holds up only its own stream, and then gets the latest state.
        let (sender, mut receiver) = mpsc::channel(1);
        let registry = self.0.clone();
        serving::spawn(async move {
            let _open = InFlight::new(&registry.stats.xds_streams);
            let result = tokio::select! {
                result = run_stream(&registry, request.into_inner(), &sender) => result,
                () = sender.closed() => Ok(()),
                interruption = registry.interrupted(Freshness::StaleAllowed) => {
                    Err(Status::unavailable(interruption.to_string()))
                }
            };
            if let Err(status) = result {
                sender.send(Err(status)).await.ok();
            }
        });
        ok(tonic::Response::new(stream::poll_fn(move |context| receiver.poll_recv(context)).boxed()))
    }
}

async fn run_stream(
    registry: &Registry,
    mut requests: Streaming<DiscoveryRequest>,
    sender: &Sender,
) -> Result<(), Status> {
    let mut session = Session::default();
    let mut state = registry.wait_until(|_| true).await;
    loop {
        // Heartbeats and writes to the KV store move no index, and so cost a stream nothing.
        let seen = state.catalog.indexes();
        tokio::select! {
            request = requests.message() => {
                let Some(request) = request? else { return Ok(()) };
                if let Some(error) = &request.error_detail {
                    registry.stats.xds_rejections.add(1);
                    tracing::warn!(client = session.client_id, reason = error.message, "an xDS client rejected a response");
                }
                session.handle(request).map_err(Status::invalid_argument)?;
            }
            _ = registry.wait_until(|state| state.catalog.indexes() != seen) => {}
        }
        state = registry.wait_until(|_| true).await;
        let site = registry.names();
        for kind in Kind::ALL {
            let shared =
                shared_resources(registry, &session, kind, &state, &site).await.map_err(to_status)?;
            if let Some(response) = session.response(kind, &state.catalog, &site, shared) {
                sender.send(Ok(response)).await.map_err(|_| Status::cancelled("the client has left"))?;
            }
        }
    }
}

/// The outdated resources of one kind that grow with the catalog. Each is built once for all streams.
async fn shared_resources(
    registry: &Registry,
    session: &Session,
    kind: Kind,
    state: &Arc<State>,
    site: &Arc<Names>,
) -> Result<BTreeMap<String, Any>, ApiError> {
    let mut shared = BTreeMap::new();
    if matches!(kind, Kind::Cluster | Kind::Listener) {
        return Ok(shared);
    }
    for name in session.outdated(kind, &state.catalog, site) {
        let topic = match kind {
            Kind::Endpoints => Topic::Service(name.to_ascii_lowercase()),
            _ if name == ALL_SERVICES => Topic::Instances,
            _ => continue,
        };
        // Exactly this index: later routes could name a cluster that the stream has not been sent.
        let query =
            Query { text: format!("xDS {:?}", (kind, &name, site, topic.index(state))), rights: None };
        let render: Render = {
            let (name, state, site) = (name.clone(), state.clone(), site.clone());
            Box::new(move |_| Ok(resources::build(kind, &name, &state.catalog, &site, None).value.into()))
        };
        let value = registry.render(state.clone(), topic, query, render).await?.body;
        shared.insert(name, Any { type_url: type_url(kind.type_name()), value });
    }
    Ok(shared)
}
