//! Serves a connection of a TCP route. A connection counts as one request, and its status is that of its setup.

use std::sync::Arc;

use balancing::{Outcome, Query};
use gateway_routes::Protocol;
use types::Time;

use super::context::{Shared, Trail};
use super::tunnel;
use crate::access_log::Entry;
use crate::message::Refusal;
use crate::proxy_protocol::{self, Ends};
use crate::routing::ActiveRoute;
use crate::stats::Served;
use crate::upstream::{Lease, Upstream};
use crate::util::{Stream, now};

/// Joins `stream` to a backend of the route called `name`, or closes it.
pub(crate) async fn serve_tcp(shared: &Shared, name: &str, stream: Stream, ends: Ends, lane: usize) {
    let (began, mut trail) = (now(), Trail::default());
    let route = shared.table.load().as_ref().and_then(|table| table.by_name.get(name).cloned());
    let result = match route.filter(|route| route.settings.protocol == Protocol::Tcp) {
        Some(route) => relay(shared, &route, stream, ends, lane, &mut trail).await.inspect_err(|refusal| {
            route.stats.requests.record(&served(ends, began, Some(*refusal)));
        }),
        None => {
            shared.stats.unrouted.record(&served(ends, began, Some(Refusal::RouteMissing)));
            Err(Refusal::RouteMissing)
        }
    };
    if let Some(log) = &shared.access_log {
        log.write(&Entry {
            http: None,
            client: ends.client.ip(),
            route: Some(name),
            backend: trail.backend.as_ref().map(|backend| backend.authority.as_str()),
            attempts: trail.attempts,
            bytes: result.unwrap_or(0),
            duration_us: now().since(began).as_micros(),
            error: result.err().map(Refusal::code),
            cause: trail.cause.as_deref(),
        });
    }
}

async fn relay(
    shared: &Shared,
    route: &ActiveRoute,
    stream: Stream,
    ends: Ends,
    lane: usize,
    trail: &mut Trail,
) -> Result<u64, Refusal> {
    let began = now();
    let client = ends.client.ip();
    route.check_address(client)?;
    route.check_rate(&shared.link, None, client).await?;
    let _slot = route.enter(client)?;
    let mut connected = Err(Refusal::NoBackend);
    for pool in route.pools_from(route.choose_pool(None, client)) {
        match Box::pin(connect(shared, route, pool, ends, lane, trail)).await {
            // An empty service must not hide why the one before it failed.
            Err(Refusal::NoBackend) => {}
            outcome => connected = outcome,
        }
        if connected.is_ok() {
            break;
        }
    }
    let (backend, lease) = connected?;
    route.stats.requests.record(&served(ends, began, None));
    Ok(tunnel::join(
        stream,
        backend,
        route.settings.timeouts.idle,
        tunnel::closing(shared, &route.settings, &lease),
    )
    .await)
}

fn served(ends: Ends, began: Time, refusal: Option<Refusal>) -> Served {
    Served {
        is_tcp: true,
        client: ends.client.ip(),
        status: refusal.map_or(200, |refusal| refusal.status().as_u16()),
        refusal,
        duration: now().since(began),
        bytes_in: 0,
        bytes_out: 0,
        is_event_stream: false,
        trace: None,
    }
}

async fn connect(
    shared: &Shared,
    route: &ActiveRoute,
    pool: &Arc<Upstream>,
    ends: Ends,
    lane: usize,
    trail: &mut Trail,
) -> Result<(Stream, Lease), Refusal> {
    let (hash, mut tried) = (route.hash(None, ends.client.ip()), Vec::new());
    let preamble = route
        .settings
        .proxy_protocol
        .map(|version| proxy_protocol::encode(version, ends))
        .unwrap_or_default();
    let mut lease = pool.begin(now(), hash, None)?;
    loop {
        tried.push(lease.ticket.backend);
        trail.attempts += 1;
        trail.backend = Some(lease.backend.clone());
        let error = match lease
            .backend
            .connect_raw(&shared.dialer, lane, &preamble, route.settings.timeouts.connect)
            .await
        {
            Ok(stream) => {
                lease.report(Outcome::Success, &"connected");
                return Ok((stream, lease));
            }
            Err(error) => error,
        };
        lease.report(error.outcome(), &error);
        trail.cause = Some(error.to_string());
        let again = || pool.again(Query { hash, excluded: &tried }, lease.permit(), false);
        let Some(next) = (trail.attempts <= route.settings.retries).then(again).flatten() else {
            lease.conclude(error.outcome());
            return Err(error.refusal());
        };
        route.stats.retries.add(1);
        lease = next;
    }
}
