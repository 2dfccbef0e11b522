//! The client port: gRPC and plain HTTP on the same sockets, until told to stop.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response, StatusCode, header};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use node::Handle;
use tls::rustls::ServerConfig as ServerTls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use crate::admission;
use crate::auth::Peer;
use crate::authority_io::AuthorityIo;
use crate::catch_up::hold_handshake;
use crate::coalescing_io::CoalescingIo;
use crate::compactor::auto_compact;
use crate::config::ServerConfig;
use crate::context::ServerContext;
use crate::counted_io::CountedIo;
use crate::grpc::{Body, RequestBody, http_response};
use crate::guarded_io::GuardedIo;
use crate::listener::{Accepted, Listener, Offer};
use crate::router::route;
use crate::shutdown::Shutdown;
use crate::watch::dispatch;
use crate::{endpoints, gateway, http_router, quota};

/// HTTP/2 flow control: what a client may send before it must wait, for a stream and for its connection.
/// One request of the largest size and its neighbours fit.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

/// Before accepting again when the system refuses, most often because the process has no file descriptors left.
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// A running front-end. Dropping it closes every connection; [`stop`](Server::stop) ends them in good order.
#[derive(Debug)]
pub struct Server {
    stopping: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

impl Server {
    /// Serves etcd's API on `listeners`. Must be called inside a tokio runtime.
    pub fn serve(
        handle: Handle,
        listeners: impl IntoIterator<Item = impl Into<Listener>>,
        config: ServerConfig,
    ) -> Server {
        Server::start(handle, listeners.into_iter().map(Into::into).collect(), config)
    }

    /// Not generic: all that it spawns, which is the whole front-end, would be compiled again for each caller.
    fn start(handle: Handle, listeners: Vec<Listener>, mut config: ServerConfig) -> Server {
        let shown = listeners.iter().find_map(|listener| listener.tls.clone());
        config.certificates.extend(shown.map(|tls| ("client", tls)));
        let events_to_count = handle.subscribe();
        let stopping = watch::Sender::new(false);
        let context = Arc::new(ServerContext::new(handle, config, Shutdown(stopping.subscribe())));
        let mut tasks = JoinSet::new();
        tasks.spawn(dispatch(context.clone()));
        tasks.spawn({
            let context = context.clone();
            async move { quota::monitor(&context.quota, &context.handle, &context.shutdown).await }
        });
        tasks.spawn({
            let context = context.clone();
            async move {
                let (quotas, reader) = (&context.admission.quotas, context.own_reader());
                admission::count(quotas, reader, events_to_count, &context.shutdown).await;
            }
        });
        tasks.spawn(auto_compact(context.clone()));
        for listener in listeners {
            tasks.spawn(accept(context.clone(), listener));
        }
        Server { stopping, tasks }
    }

    /// Takes no more connections and no more requests, ends the streams, and waits for the answers to be sent;
    /// after `patience` closes what is left.
    pub async fn stop(mut self, patience: Duration) {
        self.stopping.send_replace(true);
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        if timeout(patience, ended).await.is_err() {
            tracing::warn!("closed client connections whose requests were not answered within {patience:?}");
        }
    }
}

async fn accept(context: Arc<ServerContext>, Listener { socket, tls, allows_plaintext, offer }: Listener) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = socket.accept() => match accepted {
                Ok((stream, address)) => {
                    let tls = tls.as_ref().map(|tls| tls.latest());
                    let connection = Connection { stream, address, tls, allows_plaintext, offer };
                    connections.spawn(serve_connection(context.clone(), connection));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a client connection");
                    tokio::time::sleep(ACCEPT_AGAIN_AFTER).await;
                }
            },
            Some(_) = connections.join_next() => {}
            () = context.stopped() => break,
        }
    }
    drop(socket);
    while connections.join_next().await.is_some() {}
}

/// A new connection, and how its listener serves it.
struct Connection {
    stream: Accepted,
    address: SocketAddr,
    tls: Option<Arc<ServerTls>>,
    allows_plaintext: bool,
    offer: Offer,
}

async fn serve_connection(context: Arc<ServerContext>, connection: Connection) {
    let Connection { stream, address, mut tls, allows_plaintext, offer } = connection;
    if allows_plaintext {
        match timeout(context.config.handshake_timeout, stream.is_plaintext()).await {
            Ok(Ok(true)) => tls = None,
            Ok(Ok(false)) => {}
            _ => return tracing::debug!(%address, "a client sent nothing"),
        }
    }
    let stream = match stream.into_stream() {
        Ok(stream) => CountedIo::new(stream, context.metrics.clone()),
        Err(error) => return tracing::debug!(%address, %error, "a client connection was closed at once"),
    };
    let Some(tls) = tls else {
        return serve_http(context, stream, Peer { address, is_secure: false, common_name: None }, offer)
            .await;
    };
    let shaken = timeout(context.config.handshake_timeout, TlsAcceptor::from(tls).accept(stream)).await;
    match shaken {
        Ok(Ok(stream)) => {
            let shown = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
            let shown = shown.filter(|_| context.config.certificates_name_users);
            let common_name = shown.and_then(|certificate| tls::common_name(certificate)).map(Arc::from);
            serve_http(context, stream, Peer { address, is_secure: true, common_name }, offer).await;
        }
        Ok(Err(error)) => {
            let error = tls::explain(&error).unwrap_or_else(|| error.to_string());
            tracing::warn!(%address, error, "refused a client connection: the TLS handshake failed")
        }
        Err(_) => tracing::debug!(%address, "a client did not finish its greeting in time"),
    }
}

/// Answers what comes on a connection, until it ends.
async fn serve_http(
    context: Arc<ServerContext>,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    peer: Peer,
    offer: Offer,
) {
    let Some(stream) = hold_handshake(&context, stream).await else { return };
    let stream = GuardedIo::new(stream, context.config.handshake_timeout, context.config.ping_interval_min);
    let io = TokioIo::new(CoalescingIo::new(AuthorityIo::new(stream)));
    let builder = builder(&context.config);
    let service = service_fn(|mut request: Request<_>| {
        let context = context.clone();
        request.extensions_mut().insert(peer.clone());
        let mut request = request.map(RequestBody::Network);
        // Boxed, because hyper moves it several times before it runs.
        Box::pin(async move {
            Ok::<_, Infallible>(match offer {
                Offer::Everything | Offer::Grpc if is_grpc(&request) => route(&context, &mut request).await,
                _ => Box::pin(answer_http(context, request, offer)).await,
            })
        })
    });
    let connection = builder.serve_connection_with_upgrades(io, service);
    tokio::pin!(connection);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = context.stopped() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        report(peer.address, &*error);
    }
}

/// As in etcd, the gateway's paths take JSON whatever the content type says.
fn is_grpc(request: &Request<RequestBody>) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
        && !gateway::owns_path(request.uri().path())
}

/// Answers what is not gRPC, or what arrives where gRPC is not served.
async fn answer_http(
    context: Arc<ServerContext>,
    request: Request<RequestBody>,
    offer: Offer,
) -> Response<Body> {
    let refusal = |status, text: &'static str| {
        http_response(status, "text/plain; charset=utf-8", Body::Plain(text.into()))
    };
    match offer {
        Offer::Metrics => endpoints::answer(&context, &request).await,
        Offer::Grpc => refusal(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "only gRPC is served here; HTTP is served on --listen-client-http-urls\n",
        ),
        _ if is_grpc(&request) => refusal(StatusCode::NOT_FOUND, "gRPC is served on --listen-client-urls\n"),
        _ if !context.config.enable_gateway && gateway::owns_path(request.uri().path()) => {
            refusal(StatusCode::NOT_FOUND, "the JSON gateway is turned off by --enable-grpc-gateway=false\n")
        }
        Offer::Everything | Offer::Http => http_router::answer(context, request).await,
    }
}

fn builder(config: &ServerConfig) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_concurrent_streams(config.max_concurrent_streams);
    if let Some(keepalive) = config.keepalive {
        builder.http2().keep_alive_interval(keepalive.interval).keep_alive_timeout(keepalive.timeout);
    }
    builder.http1().timer(TokioTimer::new()).header_read_timeout(config.header_timeout);
    builder
}

/// One line for a connection that ended badly. Clients that just go away are no news.
fn report(peer: SocketAddr, error: &(dyn std::error::Error + 'static)) {
    let mut causes = vec![error.to_string()];
    let mut source = error.source();
    while let Some(cause) = source {
        causes.push(cause.to_string());
        source = cause.source();
    }
    let reason = causes.join(": ");
    let went_away = error.downcast_ref::<hyper::Error>().is_some_and(is_ordinary)
        || error.source().is_some_and(|cause| cause.is::<std::io::Error>())
        || error.downcast_ref::<std::io::Error>().is_some();
    if went_away {
        tracing::debug!(%peer, reason, "a client went away");
    } else {
        tracing::warn!(%peer, reason, "closed a client connection that spoke neither gRPC nor HTTP");
    }
}

fn is_ordinary(error: &hyper::Error) -> bool {
    error.is_incomplete_message() || error.is_canceled() || error.is_closed() || error.is_timeout()
}
