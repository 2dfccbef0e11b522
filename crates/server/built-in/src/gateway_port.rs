//! `--listen gateway=ADDRESS`: a gateway inside a member.

use std::sync::Arc;
use std::time::Duration;

use config::ports::BoundPort;
use gateway_proxy::{Gateway, Link, Listener, Monitor};
use member::{Context, Setup};
use report::failure::Failure;
use types::with_sources;

use crate::options::gateway::GatewaySettings;

/// A little less than a stopping member waits for its services, so that the snapshot is saved too.
const DRAIN_TIMEOUT: Duration = serving::lifecycle::DRAIN_TIMEOUT.saturating_sub(Duration::from_millis(500));

/// Starts the gateway on threads of its own. Returns its counters.
///
/// It serves until the member's replicas have stopped, which takes seconds if they write checkpoints.
///
/// # Errors
/// An address cannot be bound, or a file cannot be used.
pub fn start(
    settings: &GatewaySettings,
    context: &Context,
    setup: &mut Setup,
    port: BoundPort,
) -> Result<Monitor, Failure> {
    let host = &context.host;
    let tls = port.sockets.iter().find_map(|(_, tls)| tls.clone());
    let mut listeners: Vec<_> = port
        .sockets
        .into_iter()
        .zip(port.are_secure)
        .map(|((socket, tls), is_secure)| Listener { socket, is_secure, tls, tcp_route: None, name: None })
        .collect();
    for port in &settings.tcp {
        listeners.extend(port.bind(
            tls.as_ref(),
            &settings.sites,
            "add --listen gateway=tls://HOST:PORT, whose certificate it shares",
            Vec::new(),
        )?);
    }
    let config = gateway_proxy::Config {
        listeners,
        threads: settings.threads,
        low_priority: true,
        zone: settings.zone.clone(),
        snapshot_file: settings.snapshot_file.clone(),
        outbound: host.outbound().clone(),
        backend_tls: settings.backend_tls.clone(),
        trusted_proxies: settings.trusted_proxies.clone(),
        access_log: settings.access_log.clone(),
        proxy_protocol: settings.proxy_protocol.clone(),
        sites: settings.sites.clone(),
        web: settings.web.clone(),
    };
    let gateway = Gateway::start(config, Link::local(host.clone()))
        .map_err(|error| Failure::new(with_sources(&error)))?;
    let monitor = gateway.monitor();
    setup.add(monitor.routes(), Arc::new(monitor.clone()));
    let keyed_requests = gateway.finish_keyed_requests(DRAIN_TIMEOUT);
    let shutdown = setup.tasks.shutdown();
    setup.tasks.spawn(async move {
        shutdown.requested().await;
        keyed_requests.await;
    });
    let last_shutdown = setup.last_tasks.shutdown();
    setup.last_tasks.spawn(async move {
        last_shutdown.requested().await;
        gateway.stop(DRAIN_TIMEOUT).await;
    });
    Ok(monitor)
}
