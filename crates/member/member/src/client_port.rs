//! Opens the client port, once the models and services have added their routes.

use std::sync::Arc;

use forwarding::{API_PROTOCOL, Incoming};
use report::failure::Failure;
use service_kit::Route;
use serving::client_port::{ClientPort, KeyspaceApi, ListenerKind};
use serving::routes::with_openapi;
use serving::{Listener, Tasks};

use crate::{Context, keyspace_guard};

/// Serves `listeners`, and the clients that other members forward, until `tasks` stop.
///
/// # Errors
/// Two routes clash.
pub fn start(
    context: &Context,
    routes: Vec<Route>,
    api: Arc<dyn KeyspaceApi>,
    listeners: Vec<(Listener, ListenerKind)>,
    tasks: &mut Tasks,
) -> Result<(), Failure> {
    let routes = routes.into_iter().map(|route| keyspace_guard::protect(route, context)).collect();
    let routes = context.host.route_table(with_openapi(routes)).map_err(Failure::new)?;
    let keyspace_protocol = api.tunnel_protocol();
    let port =
        context.client_port.get_or_init(|| ClientPort::new(context.config.api.port.clone(), routes, api));
    if context.waits_for_decision() {
        port.admit_only_operators();
    }
    for protocol in [keyspace_protocol, API_PROTOCOL] {
        let port = port.clone();
        context.forwarder.serve(protocol, move |Incoming { stream, keyspace, mut origin, shutdown }| {
            let keyspace = (protocol != API_PROTOCOL).then_some(keyspace.as_str());
            let stream = shutdown.lifecycle().guard_marking(Box::new(stream), &mut origin.peer.abandonment);
            port.serve_forwarded(stream, origin.peer, keyspace, shutdown)
        });
    }
    let (forwarder, shutdown) = (context.forwarder.clone(), tasks.shutdown());
    tasks.spawn(async move {
        shutdown.requested().await;
        forwarder.drained().await;
    });
    for (listener, kind) in listeners {
        port.listen(listener, kind, tasks);
    }
    Ok(())
}
