//! Sends a client's HTTP request through a tunnel, unchanged and in the HTTP version that it came in.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode, Version};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use keyspaces::GroupId;
use rpc::Stream;
use service_kit::Host;
use serving::http::Body;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Mutex;
use tokio::time::timeout;
use types::NodeId;

use crate::forwarder::{CONNECT_TIMEOUT, ForwardError, Forwarder, splice};
use crate::origin::Origin;
use crate::request_body::{AbortGuard, abortable};

/// The protocol of tunnels that lead to the APIs of a host's client port.
pub const API_PROTOCOL: &str = "api";

/// HTTP/2 flow control: what a host may send ahead of a slow client, on one stream. The connection's window is so large that stalled
/// streams do not stop the others.
const STREAM_WINDOW_BYTES: u32 = 512 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// The HTTP/2 tunnels of one client connection. No two clients share one, so the host's limits apply to each as usual.
#[derive(Debug, Default)]
pub struct Upstreams(Mutex<BTreeMap<GroupId, Arc<Upstream>>>);

/// The host of one group and the connection to it. It is locked while that is made.
type Upstream = Mutex<Option<(NodeId, http2::SendRequest<Body>)>>;

impl Forwarder {
    /// Has a host of `group` answer a request, through a tunnel of its own. A websocket is relayed.
    ///
    /// # Errors
    /// [`ForwardError`].
    pub fn send<'a>(
        &'a self,
        group: GroupId,
        protocol: &'a str,
        request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, ForwardError>> {
        Box::pin(async move {
            let (_, tunnel) = self.connect(group, protocol, &Origin::of(&request)).await?;
            match request.version() {
                Version::HTTP_2 => send_http2(handshake(tunnel).await?, request).await,
                _ => send_http1(&self.host, tunnel, request).await,
            }
        })
    }

    /// As [`send`](Forwarder::send), but the HTTP/2 requests of one connection share a tunnel.
    ///
    /// # Errors
    /// [`ForwardError`].
    pub fn send_shared<'a>(
        &'a self,
        upstreams: &'a Upstreams,
        group: GroupId,
        protocol: &'a str,
        request: Request<Body>,
    ) -> BoxFuture<'a, Result<Response<Body>, ForwardError>> {
        Box::pin(async move {
            if request.version() != Version::HTTP_2 {
                return self.send(group, protocol, request).await;
            }
            let origin = Origin::of(&request);
            let upstream = upstreams.0.lock().await.entry(group).or_default().clone();
            let mut open =
                timeout(CONNECT_TIMEOUT, upstream.lock()).await.map_err(|_| ForwardError::NoHost)?;
            let is_usable = |host: NodeId| self.is_host(host, group) && self.host.rpc().is_connected(host);
            let sender = match &*open {
                Some((host, sender)) if !sender.is_closed() && is_usable(*host) => sender.clone(),
                _ => {
                    let (host, tunnel) = self.connect(group, protocol, &origin).await?;
                    let sender = handshake(tunnel).await?;
                    *open = Some((host, sender.clone()));
                    sender
                }
            };
            drop(open);
            send_http2(sender, request).await
        })
    }
}

async fn handshake(
    tunnel: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<http2::SendRequest<Body>, ForwardError> {
    let handshake = http2::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .handshake(TokioIo::new(tunnel));
    let (sender, connection) = handshake.await.map_err(|_| ForwardError::NoHost)?;
    tokio::spawn(connection);
    Ok(sender)
}

async fn send_http2(
    mut sender: http2::SendRequest<Body>,
    request: Request<Body>,
) -> Result<Response<Body>, ForwardError> {
    let (request, guard) = abortable(request);
    answer(sender.send_request(request).await, guard)
}

/// A websocket is relayed until this `member` stops.
async fn send_http1(
    member: &Host,
    tunnel: Stream,
    request: Request<Body>,
) -> Result<Response<Body>, ForwardError> {
    let (mut request, guard) = abortable(request);
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(tunnel)).await.map_err(|_| ForwardError::NoHost)?;
    tokio::spawn(connection.with_upgrades());
    let client = hyper::upgrade::on(&mut request);
    let mut response = answer(sender.send_request(request).await, guard)?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let server = hyper::upgrade::on(&mut response);
        member.spawn(async move {
            if let Ok((client, server)) = tokio::try_join!(client, server) {
                splice(TokioIo::new(client), TokioIo::new(server), std::future::pending()).await;
            }
        });
    }
    Ok(response)
}

/// The response's body holds the `guard` of the request's.
fn answer(
    response: hyper::Result<Response<Incoming>>,
    guard: AbortGuard,
) -> Result<Response<Body>, ForwardError> {
    let response = response.map_err(|error| {
        tracing::debug!("a forwarded request failed: {error}");
        ForwardError::Lost
    })?;
    let convert = move |error| {
        let _held = &guard;
        io::Error::other(error)
    };
    Ok(response.map(|body| body.map_err(convert).boxed_unsync()))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::stream::pending;
    use http_body_util::StreamBody;
    use hyper::service::service_fn;

    use super::*;

    #[sim_test::test]
    async fn a_tunnel_closes_after_its_last_response_even_if_the_client_still_sends() {
        let ((near_input, far_output), (far_input, near_output)) =
            (tokio::io::duplex(1 << 16), tokio::io::duplex(1 << 16));
        let echo = service_fn(async |request: Request<Incoming>| {
            Ok::<_, Infallible>(Response::new(request.into_body()))
        });
        let host = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(tokio::io::join(far_input, far_output)), echo);
        let client = async {
            let sender = handshake(tokio::io::join(near_input, near_output)).await.unwrap();
            let watch = Request::post("http://host/watch").body(StreamBody::new(pending()).boxed_unsync());
            drop(send_http2(sender, watch.unwrap()).await.unwrap());
        };
        let closed = timeout(std::time::Duration::from_secs(60), async { tokio::join!(host, client) });
        assert!(closed.await.is_ok(), "the host's connection stays open");
    }
}
