//! Connections from a member to other machines: health checks, backends, callbacks and databases.

mod allow_list;
mod connector;
mod dialer;
mod proxy;
mod retry_after;
#[cfg(test)]
mod tests;
mod transfer;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt, TryStreamExt};
use http::{Request, Response, Uri};
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tls::TlsError;
use tls::rustls::ClientConfig;
use tokio::net::TcpStream;

pub use allow_list::{AllowList, AllowListError};
use connector::Connector;
pub use dialer::OutboundError;
use dialer::{Dialer, target, unbracketed};
pub use proxy::{NoProxyError, Proxies};
pub use retry_after::retry_after;
pub use transfer::Transfer;

/// The largest response body that [`Outbound::http`] accepts.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// How long an unused HTTP connection is kept. Many servers close theirs after five seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

type StreamedBody = BoxStream<'static, Result<Bytes, OutboundError>>;

/// Connects to what `--allow-outbound` allows, and to nothing else (OutboundChecked). Cheap to clone.
#[derive(Clone)]
pub struct Outbound {
    dialer: Arc<Dialer>,
    client: Client<Connector, Full<Bytes>>,
}

impl Outbound {
    /// Connects to what `allowed` lists.
    pub fn new(allowed: AllowList) -> Outbound {
        Outbound::of(Dialer::new(allowed, tls::Options::default()))
    }

    /// The same, with the CA and the client certificate that `tls` names. They are reloaded when their files change.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn with_tls(allowed: AllowList, tls: &tls::Options) -> Result<Outbound, TlsError> {
        let dialer = Dialer::new(allowed, tls.clone());
        if tls.trusted_ca_file.is_some() || tls.cert_file.is_some() {
            dialer.tls_config(None, false)?;
        }
        Ok(Outbound::of(dialer))
    }

    /// The same, with its HTTP requests sent through these proxies. [`connect`](Outbound::connect) stays direct.
    #[must_use]
    pub fn through(&self, proxies: Option<Proxies>) -> Outbound {
        let mut dialer = self.dialer.unused_copy();
        dialer.proxies = proxies;
        Outbound::of(dialer)
    }

    /// The same for a public service such as S3: its CA file and `extra_ca_pem` add to the system's CAs, and do not replace them.
    #[must_use]
    pub fn also_trusting_system(&self, extra_ca_pem: Option<String>) -> Outbound {
        let mut dialer = self.dialer.unused_copy();
        dialer.tls.also_trusts_system = true;
        dialer.tls.extra_ca_pem = extra_ca_pem;
        Outbound::of(dialer)
    }

    /// The same, with a pool of its own, for requests that may log in their connection.
    #[must_use]
    pub fn with_own_connections(&self) -> Outbound {
        Outbound::of(self.dialer.clone())
    }

    /// Its proxies.
    pub fn proxies(&self) -> Option<Proxies> {
        self.dialer.proxies.clone()
    }

    /// What it may connect to.
    pub fn allowed(&self) -> &AllowList {
        &self.dialer.allowed
    }

    /// For a caller that does its own handshake, and asks for `protocol` by ALPN.
    ///
    /// # Errors
    /// There are no CA certificates.
    pub fn tls_config(
        &self,
        protocol: &'static str,
        skips_verification: bool,
    ) -> Result<Arc<ClientConfig>, TlsError> {
        self.dialer.tls_config(Some(protocol), skips_verification)
    }

    fn of(dialer: impl Into<Arc<Dialer>>) -> Outbound {
        let dialer = dialer.into();
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .build(Connector(dialer.clone()));
        Outbound { dialer, client }
    }

    /// The allowed addresses of a host; never none. Connect to these, not to the name, which may resolve differently next time.
    ///
    /// # Errors
    /// The name does not resolve, or no address is allowed.
    pub fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Vec<SocketAddr>, OutboundError>> {
        Box::pin(async move { self.dialer.resolve(host, port).await })
    }

    /// Checks a URL without connecting, to refuse it when it is registered. It resolves the name only if a request would.
    ///
    /// # Errors
    /// It is not `http://` or `https://`, or as [`resolve`](Outbound::resolve).
    pub fn check_url<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Uri, OutboundError>> {
        Box::pin(async move {
            let uri: Uri = url.parse().map_err(|_| OutboundError::Url(url.into()))?;
            let (host, port, _) = target(&uri)?;
            let is_direct = matches!(self.dialer.path(&uri)?, proxy::Path::Direct);
            if is_direct || !self.dialer.allowed.allows_unresolved(unbracketed(host)) {
                self.resolve(host, port).await?;
            }
            Ok(uri)
        })
    }

    /// Opens a TCP connection. The caller sets the time-out.
    ///
    /// # Errors
    /// As [`resolve`](Outbound::resolve), or no address accepts.
    pub fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<TcpStream, OutboundError>> {
        Box::pin(async move { self.dialer.connect(host, port).await })
    }

    /// Sends an HTTP/1.1 request over a pooled connection. It follows no redirect, and refuses a response over 1 MiB.
    /// The request carries the trace context of the current span, if there is one.
    ///
    /// # Errors
    /// [`OutboundError`]; only `Exchange` and `TimedOut` leave open whether the server got the request.
    pub fn http(
        &self,
        request: Request<Bytes>,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Response<Bytes>, OutboundError>> {
        self.exchange(request, timeout, false)
    }

    /// The same for a caller that judges by the status: a longer body is cut to 1 MiB.
    ///
    /// # Errors
    /// As [`http`](Outbound::http).
    pub fn http_truncated(
        &self,
        request: Request<Bytes>,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Response<Bytes>, OutboundError>> {
        self.exchange(request, timeout, true)
    }

    /// Sends a request as [`http`](Outbound::http) does, and returns a response of any length as it arrives. The caller sets the time-outs.
    ///
    /// # Errors
    /// As [`http`](Outbound::http).
    pub fn http_streamed(
        &self,
        request: Request<Bytes>,
    ) -> BoxFuture<'_, Result<Response<StreamedBody>, OutboundError>> {
        Box::pin(async move {
            let response = self.send(request).await?;
            Ok(response.map(|body| {
                body.into_data_stream().map_err(|error| OutboundError::Exchange(error.to_string())).boxed()
            }))
        })
    }

    async fn send(
        &self,
        mut request: Request<Bytes>,
    ) -> Result<Response<hyper::body::Incoming>, OutboundError> {
        if let proxy::Path::Forwarded(proxy) = self.dialer.path(request.uri())?
            && let Some(login) = proxy.basic_auth()
        {
            request.headers_mut().insert(http::header::PROXY_AUTHORIZATION, login.clone());
        }
        self.client.request(request.map(Full::new)).await.map_err(of_client)
    }

    fn exchange(
        &self,
        mut request: Request<Bytes>,
        timeout: Duration,
        may_truncate: bool,
    ) -> BoxFuture<'_, Result<Response<Bytes>, OutboundError>> {
        Box::pin(async move {
            if let Some(context) = trace_spans::current() {
                context.write(request.headers_mut());
            }
            let exchange = async {
                let (head, mut body) = self.send(request).await?.into_parts();
                let mut bytes = Vec::new();
                while bytes.len() <= RESPONSE_BYTES_MAX
                    && let Some(frame) = body.frame().await
                {
                    let frame = frame.map_err(|error| OutboundError::Exchange(error.to_string()))?;
                    bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
                }
                if bytes.len() > RESPONSE_BYTES_MAX && !may_truncate {
                    return Err(OutboundError::Exchange("the response is larger than 1 MiB".to_owned()));
                }
                bytes.truncate(RESPONSE_BYTES_MAX);
                Ok(Response::from_parts(head, bytes.into()))
            };
            tokio::time::timeout(timeout, exchange).await.unwrap_or(Err(OutboundError::TimedOut(timeout)))
        })
    }
}

fn of_client(error: hyper_util::client::legacy::Error) -> OutboundError {
    let source = std::error::Error::source(&error);
    match source.and_then(|source| source.downcast_ref::<OutboundError>()) {
        Some(own) => own.clone(),
        None => OutboundError::Exchange(source.map_or(error.to_string(), ToString::to_string)),
    }
}
