//! A proxy between etcd clients and a Byzantine cluster: it returns the reply on which `f + 1` replicas agree.
//!
//! ```text
//!                        ┌── "order this" ──────────────▶ one replica   ─┐
//!   client ──▶ proxy ────┤                                               ├──▶ f + 1 equal answers ──▶ client
//!                        └── "what came of it?" ────────▶ the others    ─┘
//! ```
//!
//! Among `f + 1` replicas there is an honest one, so what they say alike is what the log says. Reads are ordered like writes: a
//! replica that answers them alone could answer with the past.
//!
//! - A reply or an event reaches a client only after `f + 1` replicas have sent the same one.
//! - A command is submitted to one replica, once. If that replica does not answer, or the others do not confirm its answer, the outcome is
//!   unknown, as after any lost connection. Later commands go to another replica.
//! - Events come in revision order, and none is left out.
//!
//! Not here: who may be a client. A Byzantine replica can write as any client can.

mod agreement;
mod answer;
mod ballot;
mod cluster;
mod kv;
mod lease;
mod merge;
mod replicas;
mod watch;

use std::net::SocketAddr;

use etcd_proto::etcdserverpb as pb;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;

pub use replicas::{ProxyError, Replicas};

/// The largest message that either side may send, in bytes. Who can be answered is for the replicas to say.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Serves etcd's API on `listener`, on behalf of `replicas`, until `stopped`.
///
/// # Errors
/// [`ProxyError::Serve`] if that ends before.
pub async fn serve(
    replicas: Replicas,
    listener: TcpListener,
    stopped: impl Future<Output = ()>,
) -> Result<(), ProxyError> {
    let address: SocketAddr = listener.local_addr().map_err(|error| ProxyError::Serve(error.to_string()))?;
    let proxy = Proxy { replicas, url: format!("http://{address}").into() };
    macro_rules! service {
        ($server:ident in $module:ident) => {
            pb::$module::$server::new(proxy.clone())
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX)
        };
    }
    Server::builder()
        .tcp_nodelay(true)
        .add_service(service!(KvServer in kv_server))
        .add_service(service!(LeaseServer in lease_server))
        .add_service(service!(WatchServer in watch_server))
        .add_service(service!(ClusterServer in cluster_server))
        .add_service(service!(MaintenanceServer in maintenance_server))
        .serve_with_incoming_shutdown(TcpListenerStream::new(listener), stopped)
        .await
        .map_err(|error| ProxyError::Serve(error.to_string()))
}

/// What every service works with.
#[derive(Clone)]
struct Proxy {
    replicas: Replicas,
    /// Where clients reach the proxy.
    url: std::sync::Arc<str>,
}
