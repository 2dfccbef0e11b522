//! One of a quiet site's four backends is switched off, comes back, and goes again. No health check notices.
//! Each time, only one visitor may wait for it, and the other backends keep their turns.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::http;
use cluster::wait::{eventually, until};
use operator::Machines;
use serde_json::json;
use sim_env::Machine;
use workloads::{net, server};

use crate::mix::rng_of;
use crate::site::Site;

const POLICIES: [&str; 8] =
    ["random", "round-robin", "weighted", "least-connections", "p2c", "ring", "maglev", "bounded-load"];
/// The policies under which backends of one weight get equal shares even of a few requests.
const IN_TURN: [&str; 2] = ["round-robin", "weighted"];
const BACKENDS: usize = 4;
const VICTIM: usize = BACKENDS - 1;
/// A policy that draws lots misses a backend in so many visits once in ten million times.
const VISITS: usize = 56;
const VISIT_GAP: Duration = Duration::from_millis(400);
/// The default of a route.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// What the visitors of one phase have seen.
#[derive(Debug, Default)]
struct Visits {
    served_by: [usize; BACKENDS],
    slow: usize,
}

pub fn check(site: &Site) -> anyhow::Result<String> {
    let policy = *rng_of(site.setup.seed, "policy of a quiet site").pick(&POLICIES).context("no policy")?;
    let (member, gateway) = (site.cluster.addresses("default")[0], site.cluster.addresses("gateway")[0]);
    // A backend's status is its name. It closes each connection, so a blocked port is as good as a machine without power.
    let start = |index| server::serve_with_bodies(member, move |_, _| 200 + index as u16);
    let backends = (0..BACKENDS).map(start).collect::<anyhow::Result<Vec<_>>>()?;
    let addresses = Vec::from_iter(backends.iter().map(SocketAddr::to_string));
    let mut route = json!({ "host": "quiet.test", "backends": addresses, "policy": policy });
    if ["ring", "maglev", "bounded-load"].contains(&policy) {
        route["hash_by"] = json!("path");
    }
    eventually(|| net::json(member, "PUT /althing/v1/routes/quiet", &route))?;
    until("the gateway has the route", || Ok(get(gateway, 0)? != 404))?;

    let machine = Machine::current().context("the backends have no machine")?;
    for _ in 0..2 {
        machine.set_port_blocked(backends[VICTIM].port(), true);
        let off = visit(gateway)?;
        ensure!(off.slow == 1, "under {policy}, {} visitors waited for a switched-off backend", off.slow);
        let others = &off.served_by[..VICTIM];
        let is_even = others.iter().all(|count| count.abs_diff(VISITS / VICTIM) <= 2);
        ensure!(
            is_even || !IN_TURN.contains(&policy),
            "under {policy}, the other backends served {others:?}"
        );
        let words = format!("{} of route quiet takes no connection", backends[VICTIM]);
        eventually(|| {
            get(gateway, 0)?;
            ensure!(site.admin().output("doctor --json")?.contains(&words), "doctor does not say {words:?}");
            Ok(())
        })?;

        machine.set_port_blocked(backends[VICTIM].port(), false);
        sleep(2 * CONNECT_TIMEOUT);
        let on = visit(gateway)?;
        ensure!(
            on.slow == 0 && on.served_by[VICTIM] > 0,
            "under {policy}, after the backend's return: {on:?}"
        );
    }
    site.admin().run("route remove quiet")?;
    Ok(format!("under {policy}, one visitor waited each time that a backend was switched off"))
}

fn visit(gateway: SocketAddr) -> anyhow::Result<Visits> {
    let mut visits = Visits::default();
    for page in 0..VISITS {
        let began = sim_env::now();
        let status = get(gateway, page)?;
        let backend = usize::from(status).checked_sub(200).and_then(|index| visits.served_by.get_mut(index));
        *backend.with_context(|| format!("a visitor got {status}"))? += 1;
        // Half, because the gateway's clock may run fast.
        visits.slow += usize::from(sim_env::now() - began >= CONNECT_TIMEOUT / 2);
        sleep(VISIT_GAP);
    }
    Ok(visits)
}

fn get(gateway: SocketAddr, page: usize) -> anyhow::Result<u16> {
    Ok(http::request(net::connect(gateway)?, &format!("GET /{page}"), "Host: quiet.test\r\n", "")?.status)
}
