//! A proxy between etcd clients and a Byzantine cluster: it returns the reply on which `f + 1` replicas agree.
//!
//! ```text
//!                        ┌── "order this" ──────────────▶ one replica   ─┐
//!   client ──▶ proxy ────┤                                               ├──▶ f + 1 equal replies ──▶ client
//!                        └── "what was its result?" ────▶ the others    ─┘
//! ```
//!
//! At least one of `f + 1` replicas is correct, so a reply that they share is the log's. Reads are ordered like writes, because a
//! replica that answered them alone could return stale data.
//!
//! Invariants:
//! - `MatchingReplies`: a client gets no reply and no event unless `f + 1` replicas have sent it. Only `Status` is one replica's.
//! - `SubmittedOnce`: a command is sent to one replica, once. If that replica does not answer, or the others do not confirm its reply,
//!   the outcome is unknown, as after a lost connection. Later commands then go to another replica.
//! - `EventsInOrder`: events arrive in the order of their revisions, and none is skipped.
//!
//! Not here: authentication. A Byzantine replica can write as any client can.

mod agreement;
mod answer;
mod ballot;
mod cluster;
mod lease;
mod merge;
mod replicas;
mod routes;
mod watch;

use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

pub use replicas::{ProxyError, Replicas};

/// The largest message that either side may send, in bytes. The replicas enforce their own, lower limits.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Serves etcd's API on `listener`, on behalf of `replicas`, until `stopped`.
///
/// # Errors
/// [`ProxyError::Serve`] if that ends before.
pub fn serve(
    replicas: Replicas,
    listener: TcpListener,
    stopped: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), ProxyError>> {
    Box::pin(async move {
        let address = listener.local_addr().map_err(|error| ProxyError::Serve(error.to_string()))?;
        let proxy = Proxy { replicas, url: format!("http://{address}").into() };
        Server::builder()
            .serve_with_incoming_shutdown(
                proxy,
                TcpIncoming::from(listener).with_nodelay(Some(true)),
                stopped,
            )
            .await
            .map_err(|error| ProxyError::Serve(error.to_string()))
    })
}

/// What every service works with.
#[derive(Clone)]
struct Proxy {
    replicas: Replicas,
    /// Where clients reach the proxy.
    url: std::sync::Arc<str>,
}
