//! Accepts clients, and tells from their first byte which protocol they speak.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use keyspaces::Keyspaces;
use service_kit::Host;
use serving::health::Report;
use serving::prometheus::{Collector, Text as Page};
use serving::requests::Client;
use serving::routes::Pending;
use serving::{ConnectionDriver, Handler, Peer, Shutdown, Stream, Traffic};
use tokio::io::AsyncReadExt;
use tokio::time::timeout_at;

use crate::backend::Backend;
use crate::binary::{self, Binary};
use crate::connection::Connection;
use crate::stats::{Call, Class, Ending};
use crate::text::Text;

/// Clients wait for a starting member only in its first moments, which are enough for a small cache. Later they are refused at once.
/// They stay away from a server that refuses them, some for a minute.
const START_GRACE: Duration = Duration::from_secs(1);

/// The memcached service of one member. Cheap to clone.
#[derive(Clone)]
pub struct Memcached(Arc<Backend>, Shutdown);

impl Memcached {
    /// Starts its background work. The keyspace need not exist yet.
    pub fn start(host: &Host, keyspaces: &Keyspaces) -> Memcached {
        let backend = Arc::new(Backend::new(host.clone(), keyspaces.clone()));
        let report = |backend: Arc<Backend>| async move { backend.report_reads().await };
        host.spawn(serving::supervise("memcached read reports", backend.clone(), report));
        let follow = |backend: Arc<Backend>| async move { backend.follow_catalog().await };
        host.spawn(serving::supervise("memcached's link", backend.clone(), follow));
        Memcached(backend, host.shutdown().clone())
    }

    /// The same service for a port that may close before the member stops.
    #[must_use]
    pub fn until(&self, shutdown: Shutdown) -> Memcached {
        Memcached(self.0.clone(), shutdown)
    }

    /// What its acceptor must count bytes in, for `stats`.
    pub fn traffic(&self) -> Arc<Traffic> {
        self.0.stats.traffic.clone()
    }

    async fn serve_client(self, stream: Box<dyn Stream>, peer: Peer) {
        let stats = &self.0.stats;
        stats.connections_total.add(1);
        stats.connections.add(1);
        if let Err(error) = self.converse(stream, &peer).await {
            tracing::debug!(%error, "a memcached connection broke");
        }
        stats.connections.subtract(1);
    }

    async fn converse(&self, mut stream: Box<dyn Stream>, peer: &Peer) -> io::Result<()> {
        let backend = &*self.0;
        let lifecycle = self.1.lifecycle();
        let first_byte = async {
            // It waits before it reads, so that the stream marks the input of a client that leaves meanwhile.
            let is_open = timeout_at(backend.started + START_GRACE, backend.opened()).await.is_ok();
            stream.read_u8().await.map(|byte| (is_open, byte))
        };
        let Some((is_open, first_byte)) = lifecycle.first_request(first_byte).await.transpose()? else {
            return Ok(());
        };
        let is_refused = !is_open || backend.is_cut_off() || budget::withdrawal::sends_clients_away();
        if is_refused {
            sim_hooks::reached!("a member that is cut off resets a memcached connection", if is_open);
            let call = Call::new(Class::Other, Ending::Unavailable);
            backend.stats.record(Client::at(peer.address.ip()), &call, Duration::ZERO, None);
        }
        let driver = ConnectionDriver::new(stream, &[first_byte], peer, lifecycle);
        let driver = driver.with_share(&backend.share);
        match first_byte {
            binary::MAGIC => Connection::<Binary>::new(backend, driver, peer).run(is_refused).await,
            _ => Connection::<Text>::new(backend, driver, peer).run(is_refused).await,
        }
    }
}

impl Collector for Memcached {
    fn report_health(&self, report: &mut Report) {
        self.0.stats.report_health(report);
    }

    fn write_metrics(&self, text: &mut Page) {
        self.0.stats.write_metrics(text);
    }
}

impl Handler for Memcached {
    fn refusal(&self, _cause: &str) -> String {
        self.0.stats.rejected_connections.add(1);
        "ERROR Too many open connections\r\n".to_owned()
    }

    fn serve(self, stream: Box<dyn Stream>, peer: Peer) -> Pending<'static, ()> {
        Box::pin(self.serve_client(stream, peer))
    }
}
