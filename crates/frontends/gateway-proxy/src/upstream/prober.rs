//! Opens the connections with which a pool probes its unreachable backends. `balancing` decides when, and what follows.

use std::sync::Arc;
use std::time::Duration;

use gateway_routes::{Protocol, ProxyVersion, Reuse, Route};
use sim_hooks::{planted, reached};
use tokio::sync::Semaphore;

use super::backend::Backend;
use super::connection::Demand;
use super::dialer::Dialer;
use crate::proxy_protocol;

/// The probes of all routes that are open at a time. Many routes can lead to one dead machine, and clients need the descriptors.
const OPEN_MAX: usize = 256;
/// The worker whose list of a backend's addresses is used. A probe's connection joins no worker's pool.
const LANE: usize = 0;

/// One for the whole gateway.
pub(crate) struct Prober {
    dialer: Arc<Dialer>,
    open: Semaphore,
}

/// How a route connects to its backends.
#[derive(Clone, Copy)]
pub(crate) struct ProbeSettings {
    protocol: Protocol,
    proxy_protocol: Option<ProxyVersion>,
    reuse: Reuse,
    timeout: Duration,
}

impl ProbeSettings {
    pub(crate) fn of(route: &Route) -> ProbeSettings {
        let Route { protocol, proxy_protocol, reuse, .. } = *route;
        ProbeSettings { protocol, proxy_protocol, reuse, timeout: route.timeouts.connect }
    }
}

impl Prober {
    pub(crate) fn new(dialer: Arc<Dialer>) -> Prober {
        Prober { dialer, open: Semaphore::new(OPEN_MAX) }
    }

    /// Whether the backend completes the handshakes that precede a request. The connection is then closed.
    pub(super) async fn connects(&self, backend: &Backend, settings: ProbeSettings) -> bool {
        planted!(VisitorsAreProbes => return true);
        let ProbeSettings { protocol, proxy_protocol, reuse, timeout } = settings;
        let _permit = self.open.acquire().await;
        let result = if protocol == Protocol::Http2 {
            // The kernel of a frozen backend still accepts connections, but HTTP/2's settings do not come.
            let demand = Demand { lane: LANE, is_http2: true, is_repeatable: false, reuse };
            backend.connect_privately(&self.dialer, demand, timeout).await.map(drop)
        } else {
            let preamble = proxy_protocol.map(proxy_protocol::without_client).unwrap_or_default();
            backend.connect_raw(&self.dialer, LANE, &preamble, timeout).await.map(drop)
        };
        match &result {
            Ok(()) => {
                reached!("a probe reaches a backend that was unreachable");
                tracing::debug!(backend = backend.authority, "a probe connected");
            }
            Err(error) => tracing::debug!(backend = backend.authority, %error, "a probe failed"),
        }
        result.is_ok()
    }
}
