//! Connects to one address: TCP or a Unix socket, with or without TLS.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use tls::Tls;
use tls::rustls::ClientConfig;
use tls::rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::UnixStream;
use tokio_rustls::TlsConnector;
use tonic::codegen::Service;
use tonic::transport::{Channel, Endpoint, Error};

/// How long a server may take to reject a client certificate after the handshake.
const ALERT_WAIT: Duration = Duration::from_millis(500);

/// Pings end the streams of a silent server. etcd allows one in 5 s, and none on a connection without calls, where none is sent.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(6);

/// Connects to `HOST:PORT` or `unix://PATH`. The connection is made anew when it breaks, with the latest certificates.
///
/// # Errors
/// It cannot be made within `timeout`, or the server's certificate is not accepted.
pub fn connect<'a>(
    address: &'a str,
    tls: Option<&'a Arc<Tls<ClientConfig>>>,
    timeout: Duration,
) -> BoxFuture<'a, Result<Channel, Error>> {
    Box::pin(async move {
        let dialer = Dialer { address: address.into(), tls: tls.cloned() };
        let authority = if dialer.socket_path().is_some() { "localhost" } else { address };
        let endpoint = Endpoint::from_shared(format!("http://{authority}"))?;
        let endpoint = endpoint.http2_keep_alive_interval(PING_INTERVAL).keep_alive_timeout(PING_TIMEOUT);
        endpoint.connect_timeout(timeout).connect_with_connector(dialer).await
    })
}

/// Makes a TLS handshake and sends nothing else. Under TLS 1.3 a server rejects the client's certificate only after the
/// handshake, and a gRPC call reports no more of that than a broken connection.
///
/// # Errors
/// The handshake fails, or an alert follows it.
pub(crate) async fn probe_tls(address: &str, tls: &Arc<Tls<ClientConfig>>) -> io::Result<()> {
    let mut stream = Dialer { address: address.into(), tls: Some(tls.clone()) }.dial().await?;
    match tokio::time::timeout(ALERT_WAIT, stream.read_u8()).await {
        Ok(Err(alert)) if alert.kind() == io::ErrorKind::InvalidData => Err(alert),
        _ => Ok(()),
    }
}

#[derive(Clone)]
struct Dialer {
    address: Arc<str>,
    tls: Option<Arc<Tls<ClientConfig>>>,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Dialer {
    async fn dial(&self) -> io::Result<Box<dyn Stream>> {
        let stream: Box<dyn Stream> = match self.socket_path() {
            Some(path) => Box::new(UnixStream::connect(path).await?),
            None => Box::new(::dial::connect(&self.address).await?),
        };
        let Some(tls) = &self.tls else { return Ok(stream) };
        let name = ServerName::try_from(self.host().to_owned()).map_err(io::Error::other)?;
        Ok(Box::new(TlsConnector::from(tls.latest()).connect(name, stream).await?))
    }

    fn socket_path(&self) -> Option<&str> {
        self.address.strip_prefix("unix://")
    }

    /// The name that the server's certificate must hold. A socket file named `HOST:PORT` stands for that host.
    fn host(&self) -> &str {
        let name = self.address.rsplit('/').next().unwrap_or_default();
        name.rsplit_once(':')
            .map_or("localhost", |(host, _)| host.trim_start_matches('[').trim_end_matches(']'))
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async move { dialer.dial().await.map(TokioIo::new) })
    }
}
