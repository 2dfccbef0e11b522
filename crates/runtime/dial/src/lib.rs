//! Opens a TCP connection to whichever of a host's addresses answers.
//!
//! hyper-util's connector races IPv6 against IPv4, and tries the addresses of each family in turn. So that a silent address does not
//! use up the caller's time, a first round gives each only a moment. If none has answered, a second round is patient.
//!
//! The names of a cluster's own processes are looked up with [`resolve`], which outlasts a silent name server.
//!
//! Not here: the limit on the whole attempt, which the caller sets, and `--allow-outbound` and proxies (`service_kit::Outbound`).

mod names;
mod planted;

use std::convert::Infallible;
use std::error::Error;
use std::future::{Ready, ready};
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use sim_hooks::planted;
use tokio::net::{TcpStream, lookup_host};
use tower_service::Service;

pub use names::{SlowLookup, resolve, resolve_blocking, slow_lookups};

/// What an address gets in the first round: more than a round trip between continents.
pub const QUICK_TIMEOUT: Duration = Duration::from_millis(500);
/// What it gets in the second round: enough for three lost packets in a row.
const PATIENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects to `HOST:PORT`, with Nagle's algorithm off.
///
/// # Errors
/// The name does not resolve, or no address accepts.
pub fn connect(authority: &str) -> BoxFuture<'_, io::Result<TcpStream>> {
    Box::pin(async move {
        let addresses: Vec<_> = lookup_host(authority).await?.collect();
        connect_any(&addresses).await
    })
}

/// Connects to one of `addresses` and to no other, with Nagle's algorithm off. Earlier addresses are preferred.
///
/// # Errors
/// No address accepts.
pub fn connect_any(addresses: &[SocketAddr]) -> BoxFuture<'_, io::Result<TcpStream>> {
    Box::pin(async move {
        let ipv4_count = addresses.iter().filter(|address| address.is_ipv4()).count();
        let turns = ipv4_count.max(addresses.len() - ipv4_count) as u32;
        planted!(SilentAddressHidesTheRest => return round(addresses, None).await);
        if turns <= 1 {
            return round(addresses, None).await;
        }
        match round(addresses, Some(QUICK_TIMEOUT * turns)).await {
            Ok(stream) => Ok(stream),
            Err(_) => round(addresses, Some(PATIENT_TIMEOUT * turns)).await,
        }
    })
}

/// The connector divides `timeout` among the addresses of a family.
async fn round(addresses: &[SocketAddr], timeout: Option<Duration>) -> io::Result<TcpStream> {
    let mut connector = HttpConnector::new_with_resolver(Resolved(addresses.to_vec()));
    connector.set_nodelay(true);
    connector.set_connect_timeout(timeout);
    // The connector takes the port 0 of an address for "the scheme's default".
    if addresses.iter().any(|address| address.port() == 0) {
        return Err(io::Error::new(io::ErrorKind::ConnectionRefused, "nothing can listen on port 0"));
    }
    let connected = connector.call(Uri::from_static("http://resolved")).await;
    connected.map(|stream| stream.into_inner()).map_err(|error| {
        // Callers tell a refusal from silence by the error's kind.
        match error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
            Some(cause) => {
                cause.raw_os_error().map_or_else(|| cause.kind().into(), io::Error::from_raw_os_error)
            }
            None => io::Error::other(error),
        }
    })
}

/// A resolver that gives these addresses for every name.
#[derive(Clone)]
struct Resolved(Vec<SocketAddr>);

impl Service<Name> for Resolved {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Name) -> Self::Future {
        ready(Ok(self.0.clone().into_iter()))
    }
}
