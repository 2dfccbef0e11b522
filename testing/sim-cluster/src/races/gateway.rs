//! A crowd asks the gateway for one page that is not cached yet, and then for pages that fail.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::thread::sleep;

use anyhow::ensure;
use cluster::http;
use cluster::wait::{eventually, until};
use operator::Machines;
use serde_json::{Value, json};
use sim_env::CONTROLLER_IP;
use workloads::{net, server};

use super::{ARRIVAL, at_once};
use crate::dialogues::backend::Backend;
use crate::site::Site;

const CROWD: u32 = 100;
/// A fifth of the requests, and the allowance of eleven seconds. Without a budget, each request would get two.
const RETRIES_MAX: u32 = CROWD / 5 + 110;

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    let gateway = site.cluster.addresses("gateway")[0];
    let backend = format!("{CONTROLLER_IP}:{}", Backend::start()?.port);
    add_route(site, "cached", json!({ "backends": backend, "cache": true }))?;
    for page in at_once(CROWD / 10, |_| get(gateway, "cached", "/slow/cached"))? {
        ensure!(page.body.starts_with("call 1 "), "a crowd has caused another fetch: {}", page.body);
    }

    let calls = Arc::new(AtomicU32::new(0));
    let start_failing = |_| {
        let calls = calls.clone();
        let answer = move |path: &str, _: &str| {
            if path == "/" {
                return 200;
            }
            calls.fetch_add(1, Relaxed);
            sleep(ARRIVAL);
            503
        };
        Ok(server::serve_with_bodies(site.cluster.addresses("default")[0], answer)?.to_string())
    };
    let backends = (0..3).map(start_failing).collect::<anyhow::Result<Vec<_>>>()?;
    add_route(site, "failing", json!({ "backends": backends }))?;
    at_once(CROWD, |_| get(gateway, "failing", "/page"))?;
    let calls = calls.load(Relaxed);
    ensure!(calls <= CROWD + RETRIES_MAX, "{CROWD} requests have caused {calls} calls");
    for name in ["cached", "failing"] {
        site.admin().run(&format!("route remove {name}"))?;
    }
    Ok(format!("a crowd shared one fetch, and {CROWD} failing requests caused {calls} calls"))
}

fn add_route(site: &Site, name: &str, mut route: Value) -> anyhow::Result<()> {
    route["host"] = json!(format!("{name}.test"));
    let member = site.cluster.addresses("default")[0];
    eventually(|| net::json(member, &format!("PUT /althing/v1/routes/{name}"), &route))?;
    let gateway = site.cluster.addresses("gateway")[0];
    until("the gateway has the route", || Ok(get(gateway, name, "/")?.status == 200))
}

fn get(gateway: SocketAddr, route: &str, path: &str) -> anyhow::Result<http::Response> {
    let stream = net::connect(gateway)?;
    http::request(stream, &format!("GET {path}"), &format!("Host: {route}.test\r\n"), "")
}
