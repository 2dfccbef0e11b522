//! The client port: gRPC and plain HTTP on the same sockets, until told to stop.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use node::Handle;
use tls::rustls::ServerConfig as ServerTls;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::admission;
use crate::auth::Peer;
use crate::compactor::compact_by_itself;
use crate::config::ServerConfig;
use crate::counted_io::CountedIo;
use crate::front::Front;
use crate::gathered_io::GatheredIo;
use crate::grpc::Inbound;
use crate::listener::{Listener, Offer};
use crate::router::route;
use crate::watch::pump;
use crate::{plain, quota};

/// HTTP/2 flow control: what a client may send before it must wait, for a stream and for its connection.
/// One request of the largest size and its neighbours fit.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

/// A connection on which nothing comes is asked whether it is alive after this time, and closed if it does not
/// answer (etcd's `--grpc-keepalive-interval` and `-timeout`).
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2 * 3600);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a client of plain HTTP may take to send its request's head.
const HTTP1_HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a client may take to agree on keys.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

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
        let front = Arc::new(Front::new(handle, config, stopping.subscribe()));
        let mut tasks = JoinSet::new();
        tasks.spawn(pump(front.clone()));
        tasks.spawn(quota::look_after(front.clone()));
        tasks.spawn(admission::count(front.clone(), events_to_count));
        tasks.spawn(compact_by_itself(front.clone()));
        for listener in listeners {
            tasks.spawn(accept(front.clone(), listener));
        }
        Server { stopping, tasks }
    }

    /// Takes no more connections and no more requests, ends the streams, and waits for the answers to be sent;
    /// after `patience` closes what is left.
    pub async fn stop(mut self, patience: Duration) {
        self.stopping.send_replace(true);
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(patience, ended).await.is_err() {
            tracing::warn!("closed client connections whose requests were not answered within {patience:?}");
        }
    }
}

async fn accept(front: Arc<Front>, Listener { socket, tls, offer }: Listener) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = socket.accept() => match accepted {
                Ok((stream, peer)) => {
                    let connection = (stream, tls.as_ref().map(|tls| tls.latest()));
                    connections.spawn(serve_connection(front.clone(), connection, peer, offer));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a client connection");
                    tokio::time::sleep(ACCEPT_AGAIN_AFTER).await;
                }
            },
            Some(_) = connections.join_next() => {}
            () = front.stopped() => break,
        }
    }
    drop(socket);
    while connections.join_next().await.is_some() {}
}

type Accepted = (TcpStream, Option<Arc<ServerTls>>);

async fn serve_connection(front: Arc<Front>, (stream, tls): Accepted, address: SocketAddr, offer: Offer) {
    if let Err(error) = stream.set_nodelay(true) {
        return tracing::debug!(%address, %error, "a client connection was closed at once");
    }
    let stream = CountedIo::new(stream, front.metrics.clone());
    let Some(tls) = tls else {
        return speak(front, stream, Peer { address, is_secure: false, common_name: None }, offer).await;
    };
    let shaken = tokio::time::timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(tls).accept(stream)).await;
    match shaken {
        Ok(Ok(stream)) => {
            let shown = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
            let shown = shown.filter(|_| front.config.certificates_name_users);
            let common_name = shown.and_then(|certificate| tls::common_name(certificate)).map(Arc::from);
            speak(front, stream, Peer { address, is_secure: true, common_name }, offer).await;
        }
        Ok(Err(error)) => {
            tracing::warn!(%address, %error, "refused a client connection: no secure connection came about")
        }
        Err(_) => tracing::debug!(%address, "a client did not finish its greeting in time"),
    }
}

/// Answers what comes on a connection, until it ends.
async fn speak(
    front: Arc<Front>,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    peer: Peer,
    offer: Offer,
) {
    let io = TokioIo::new(GatheredIo::new(stream));
    let builder = builder(&front.config);
    let service = service_fn(|mut request: http::Request<_>| {
        let front = front.clone();
        request.extensions_mut().insert(peer.clone());
        let mut request = request.map(Inbound::Wire);
        // Boxed, because hyper moves it several times before it runs.
        Box::pin(async move {
            Ok::<_, Infallible>(match offer {
                Offer::Everything => route(&front, &mut request).await,
                Offer::Metrics => Box::pin(plain::answer(&front, &request)).await,
            })
        })
    });
    let connection = builder.serve_connection_with_upgrades(io, service);
    tokio::pin!(connection);
    let result = tokio::select! {
        result = connection.as_mut() => result,
        () = front.stopped() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        report(peer.address, &*error);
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
        .max_concurrent_streams(config.max_concurrent_streams)
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT);
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HTTP1_HEAD_TIMEOUT);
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
