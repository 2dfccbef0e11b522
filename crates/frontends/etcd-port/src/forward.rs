//! Has a host answer the requests for a keyspace that this member does not serve.

use std::sync::Arc;

use forwarding::{ForwardError, Forwarder, Upstreams};
use futures_util::StreamExt;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use keyspaces::GroupId;
use serving::client_port::Connection;
use tonic::Status;

use crate::context::ServerContext;
use crate::grpc::{Body, RequestBody, http_response};
use crate::method::{Kind, Method};
use crate::{errors, gateway, http_router, router};

/// The protocol of tunnels that lead to a keyspace's etcd API.
pub(crate) const PROTOCOL: &str = "etcd";

/// etcd's text for a request whose answer was lost. Clients do not repeat a write after it.
const CONNECTION_LOST: &str = "etcdserver: request timed out, possibly due to connection lost";

/// Where a request goes.
pub(crate) struct Remote<'a> {
    /// The context of the keyspace `default`.
    pub(crate) default: &'a Arc<ServerContext>,
    pub(crate) forwarder: &'a Forwarder,
    pub(crate) group: GroupId,
}

impl Remote<'_> {
    /// Answers a gRPC request.
    pub(crate) async fn grpc(
        &self,
        upstreams: &Upstreams,
        mut request: Request<RequestBody>,
    ) -> Response<Body> {
        let method = Method::find(request.uri().path());
        if method.is_some_and(router::is_cluster_wide) {
            return router::route(self.default, &mut request).await;
        }
        let is_stream = method.is_some_and(|method| method.describe().2 != Kind::Unary);
        match self.forwarder.send_shared(upstreams, self.group, PROTOCOL, outgoing(request)).await {
            // A status without messages must stay a single frame.
            Ok(response) if response.headers().contains_key(Status::GRPC_STATUS) => {
                response.map(|_| Body::Empty)
            }
            Ok(response) => response.map(|body| messages(self.until_stopped(body, is_stream))),
            Err(ForwardError::NoHost) => Status::from(errors::NO_LEADER).into_http(),
            Err(ForwardError::Lost) => Status::unavailable(CONNECTION_LOST).into_http(),
        }
    }

    /// Answers a request of the JSON gateway, or a health check.
    pub(crate) async fn http(
        &self,
        connection: &Connection,
        mut request: Request<RequestBody>,
    ) -> Response<Body> {
        let cors = match http_router::admit(self.default, connection, &mut request) {
            Ok(cors) => cors,
            Err(rejection) => return http_router::rejected(rejection),
        };
        let path = request.uri().path();
        let is_stream = gateway::is_stream(path);
        let mut response = if path == "/metrics" || path.starts_with("/debug/") {
            plain(StatusCode::NOT_FOUND, "this member has no replica of the keyspace to describe")
        } else {
            match self.forwarder.send(self.group, PROTOCOL, outgoing(request)).await {
                Ok(response) => response.map(|body| {
                    let body = self.until_stopped(body, is_stream);
                    Body::Other(Box::pin(body.map_err(|_| Status::unavailable(CONNECTION_LOST))))
                }),
                Err(error @ ForwardError::NoHost) => plain(StatusCode::SERVICE_UNAVAILABLE, error),
                Err(error @ ForwardError::Lost) => plain(StatusCode::GATEWAY_TIMEOUT, error),
            }
        };
        if let Some(cors) = cors {
            cors.apply(response.headers_mut());
        }
        response
    }

    /// Breaks a stream off when this member stops. The host ends it for any other reason, and other responses end by themselves.
    fn until_stopped(&self, body: serving::http::Body, is_stream: bool) -> serving::http::Body {
        if !is_stream {
            return body;
        }
        let state = (body, self.default.shutdown.clone());
        let frames = futures_util::stream::unfold(state, async |(mut body, shutdown)| {
            let frame = tokio::select! {
                frame = body.frame() => frame?,
                () = shutdown.requested() => Err(std::io::Error::other("this member is stopping")),
            };
            Some((frame, (body, shutdown)))
        });
        StreamBody::new(frames.fuse()).boxed_unsync()
    }
}

/// The host's messages. If they break off, they end with a status after which clients resume their watches and leases.
fn messages(body: serving::http::Body) -> Body {
    let frames = futures_util::stream::unfold(Some(body), async |body| {
        let mut body = body?;
        Some(match body.frame().await {
            Some(Ok(frame)) if frame.is_trailers() => (Ok(frame), None),
            Some(Ok(frame)) => (Ok(frame), Some(body)),
            Some(Err(_)) | None => (lost_trailers().map(Frame::trailers), None),
        })
    });
    Body::Other(Box::pin(StreamBody::new(frames.fuse())))
}

fn outgoing(request: Request<RequestBody>) -> Request<serving::http::Body> {
    request.map(|body| body.map_err(std::io::Error::other).boxed_unsync())
}

fn lost_trailers() -> Result<HeaderMap, Status> {
    let mut trailers = HeaderMap::new();
    Status::unavailable(CONNECTION_LOST).add_header(&mut trailers)?;
    Ok(trailers)
}

fn plain(status: StatusCode, text: impl std::fmt::Display) -> Response<Body> {
    http_response(status, "text/plain; charset=utf-8", Body::Plain(format!("{text}\n").into()))
}
