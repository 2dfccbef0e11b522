//! HTTP requests through the operator's proxy.
//!
//! A proxy may resolve a name differently. So it is given a name only if the allow list has that name, and otherwise an address that
//! was checked here. The proxy itself needs no entry in the list.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::proxy::{SocksV4, SocksV5, Tunnel};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use tower_service::Service;
use types::with_sources;

use super::dialer::{Dialer, OutboundError, failed, target, unbracketed};
use super::transfer::{Transport, paced};

const VARIABLES: [&str; 3] = ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY"];
const SOCKS_PORT: u16 = 1080;
/// A URL that no exception names. It is never called.
const ANY_URL: &str = "http://any.invalid";

/// Which proxy serves which URL. It prints no password.
#[derive(Clone, Debug)]
pub struct Proxies {
    matcher: Arc<Matcher>,
    exceptions: Arc<[Exception]>,
}

/// An entry of `NO_PROXY`. The library's matcher alone knows neither `*.example` nor `HOST:PORT`.
#[derive(Debug)]
struct Exception {
    /// Intercepts all hosts but those of the entry.
    other_hosts: Matcher,
    port: Option<u16>,
}

/// A proxy was asked for, and none is named. The text is left out, since it may hold a password.
#[derive(Debug, thiserror::Error)]
#[error("no proxy is named by a valid URL, such as http://proxy.example.com:3128")]
pub struct NoProxyError;

/// How a request reaches its server.
pub(super) enum Path {
    Direct,
    /// The proxy reads the request, and passes it on. Many proxies open tunnels only to port 443.
    Forwarded(Intercept),
    /// By `CONNECT`, or by SOCKS.
    Tunnel(Intercept),
}

impl Proxies {
    /// Those of `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, in upper or lower case.
    ///
    /// # Errors
    /// They name no proxy.
    pub fn from_env() -> Result<Proxies, NoProxyError> {
        Proxies::from_variables(&|name| std::env::var(name).ok())
    }

    pub(super) fn from_variables(lookup: Lookup<'_>) -> Result<Proxies, NoProxyError> {
        let value = |name| variable(lookup, name).unwrap_or_default();
        // A CGI program's `HTTP_PROXY` is a header of its client's request.
        if lookup("REQUEST_METHOD").is_some() {
            return Err(NoProxyError);
        }
        let matcher =
            Matcher::builder().https(value("HTTPS_PROXY")).http(value("HTTP_PROXY")).all(value("ALL_PROXY"));
        Proxies::of(matcher.build_lossy(), &value("NO_PROXY"))
    }

    /// One for each of those variables that is ignored, because it is malformed.
    pub fn warnings() -> Vec<String> {
        let is_malformed = |url: String| Proxies::new(&url, "").is_err();
        let lookup = |name: &str| std::env::var(name).ok();
        let malformed =
            VARIABLES.into_iter().filter(|name| variable(&lookup, name).is_some_and(is_malformed));
        malformed
            .map(|name| format!("{name} is ignored, so requests may bypass the proxy: {NoProxyError}"))
            .collect()
    }

    /// One proxy for all hosts but the `exceptions`, which are written as in `NO_PROXY`.
    ///
    /// # Errors
    /// The URL is malformed.
    pub fn new(url: &str, exceptions: &str) -> Result<Proxies, NoProxyError> {
        Proxies::of(Matcher::builder().all(url).build_lossy(), exceptions)
    }

    /// The matcher silently drops a malformed URL, so it is asked about a host that no exception names.
    fn of(matcher: Matcher, exceptions: &str) -> Result<Proxies, NoProxyError> {
        let urls = [ANY_URL, "https://any.invalid"].map(Uri::from_static);
        let has_proxy = urls.iter().any(|url| matcher.intercept(url).is_some());
        let exceptions = exceptions.split(',').map(str::trim).map(Exception::parse).collect();
        has_proxy.then(|| Proxies { matcher: matcher.into(), exceptions }).ok_or(NoProxyError)
    }

    fn intercept(&self, uri: &Uri, port: u16) -> Option<Intercept> {
        let covers =
            |it: &Exception| it.port.is_none_or(|own| own == port) && it.other_hosts.intercept(uri).is_none();
        self.matcher.intercept(uri).filter(|_| !self.exceptions.iter().any(covers))
    }
}

impl Exception {
    fn parse(entry: &str) -> Exception {
        let with_port = entry
            .rsplit_once(':')
            .filter(|(host, _)| host.ends_with(']') || !host.contains(':'))
            .and_then(|(host, port)| Some((host, Some(port.parse::<u16>().ok()?))));
        let (host, port) = with_port.unwrap_or((entry, None));
        let host = unbracketed(host.strip_prefix("*.").unwrap_or(host));
        Exception { other_hosts: Matcher::builder().all(ANY_URL).no(host).build_lossy(), port }
    }
}

/// Finds an environment variable.
type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The name in upper case wins, unless it is empty.
fn variable(lookup: Lookup<'_>, name: &str) -> Option<String> {
    [name, &name.to_ascii_lowercase()].into_iter().filter_map(lookup).find(|value| !value.is_empty())
}

fn is_socks(proxy: &Uri) -> bool {
    proxy.scheme_str().is_some_and(|scheme| scheme.starts_with("socks"))
}

impl Dialer {
    pub(super) fn path(&self, uri: &Uri) -> Result<Path, OutboundError> {
        let (host, port, is_secure) = target(uri)?;
        let Some(proxy) = self.proxies.as_ref().and_then(|proxies| proxies.intercept(uri, port)) else {
            return Ok(Path::Direct);
        };
        let may_forward =
            !is_secure && !is_socks(proxy.uri()) && self.allowed.allows_unresolved(unbracketed(host));
        Ok(if may_forward { Path::Forwarded(proxy) } else { Path::Tunnel(proxy) })
    }
}

/// Connects to the proxy itself.
pub(super) async fn connect(dialer: &Dialer, proxy: &Uri) -> Result<Box<dyn Transport>, OutboundError> {
    let (host, port, is_secure) = match proxy.host() {
        Some(host) if is_socks(proxy) => (host, proxy.port_u16().unwrap_or(SOCKS_PORT), false),
        _ => target(proxy)?,
    };
    let authority = format!("{host}:{port}");
    let unreachable = |error| failed(host, format!("the proxy does not answer: {error}"));
    let stream: Box<dyn Transport> = Box::new(paced(dial::connect(&authority).await.map_err(unreachable)?));
    if is_secure { dialer.secure(host, stream).await } else { Ok(stream) }
}

/// Has the proxy connect to an allowed host.
pub(super) async fn tunnel(
    dialer: &Arc<Dialer>,
    proxy: &Intercept,
    host: &str,
    port: u16,
) -> Result<Box<dyn Transport>, OutboundError> {
    if dialer.allowed.allows_unresolved(unbracketed(host)) {
        return tunnel_to(dialer, proxy, format!("{host}:{port}")).await;
    }
    let mut attempts = Vec::new();
    for (turn, address) in (0_u32..).zip(dialer.resolve(host, port).await?) {
        attempts.push(Box::pin(async move {
            tokio::time::sleep(dial::QUICK_TIMEOUT * turn).await;
            tunnel_to(dialer, proxy, address.to_string()).await
        }));
    }
    Ok(futures_util::future::select_ok(attempts).await?.0)
}

fn tunnel_to(
    dialer: &Arc<Dialer>,
    proxy: &Intercept,
    authority: String,
) -> BoxFuture<'static, Result<Box<dyn Transport>, OutboundError>> {
    let url = proxy.uri().clone();
    let connector = ToProxy(dialer.clone());
    match proxy.uri().scheme_str() {
        Some("socks5" | "socks5h") => {
            let mut tunnel = SocksV5::new(url, connector);
            if let Some((user, password)) = proxy.raw_auth() {
                tunnel = tunnel.with_auth(user.to_owned(), password.to_owned());
            }
            open(tunnel, authority)
        }
        Some("socks4" | "socks4a") => open(SocksV4::new(url, connector), authority),
        _ => {
            let mut tunnel = Tunnel::new(url, connector);
            if let Some(login) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(login.clone());
            }
            open(tunnel, authority)
        }
    }
}

fn open<T>(mut tunnel: T, authority: String) -> BoxFuture<'static, Result<Box<dyn Transport>, OutboundError>>
where
    T: Service<Uri, Response = TokioIo<Box<dyn Transport>>> + Send + 'static,
    T::Error: std::error::Error + 'static,
    T::Future: Send,
{
    Box::pin(async move {
        let uri: Uri = authority.parse().map_err(|error| failed(&authority, error))?;
        let refused = |cause: String| failed(&authority, format!("through the proxy: {cause}"));
        let opened = tunnel.call(uri).await;
        opened.map(TokioIo::into_inner).map_err(|error| refused(with_sources(&error)))
    })
}

/// [`connect`], as the library's tunnel takes it.
struct ToProxy(Arc<Dialer>);

impl Service<Uri> for ToProxy {
    type Response = TokioIo<Box<dyn Transport>>;
    type Error = OutboundError;
    type Future = BoxFuture<'static, Result<Self::Response, OutboundError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), OutboundError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, proxy: Uri) -> Self::Future {
        let dialer = self.0.clone();
        Box::pin(async move { connect(&dialer, &proxy).await.map(TokioIo::new) })
    }
}
