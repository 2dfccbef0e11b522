//! One of a service's three instances hangs, lags or fails for good, and no health check notices. The gateway and the calls to
//! `service://` must turn to the others, and `doctor` must name it. Then an instance is drained, and all checks fail.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::{eventually, eventually_within};
use cluster::{Client, http};
use serde_json::{Value, json};

use crate::{net, server};

const LATENCIES_MS: [u64; 4] = [1, 200, 20, 500];
const FAULTS: [Fault; 3] = [Fault::Hangs, Fault::Lags, Fault::Fails];
const REQUESTS: u32 = 100;
const REQUEST_GAP: Duration = Duration::from_millis(150);
/// An instance whose call has timed out is tried only every 40 s, and is reported after three calls.
const DIAGNOSIS_LIMIT: Duration = Duration::from_secs(180);
const HOST: &str = "Host: shop.test\r\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Hangs,
    Lags,
    Fails,
}

#[derive(Default)]
struct Instance {
    is_faulty: AtomicBool,
    requests: AtomicU32,
}

struct Shop<'a> {
    admin: &'a Client,
    member: SocketAddr,
    gateway: SocketAddr,
    instances: [Arc<Instance>; 3],
    messages: AtomicU32,
}

/// Runs on a healthy cluster. The seed chooses the latency and the fault.
///
/// # Errors
/// A promise of the balancer is broken.
pub fn check(admin: &Client, member: SocketAddr, gateway: SocketAddr, seed: u64) -> anyhow::Result<String> {
    let latency = Duration::from_millis(LATENCIES_MS[seed as usize % LATENCIES_MS.len()]);
    let fault = FAULTS[seed as usize / LATENCIES_MS.len() % FAULTS.len()];
    let shop = Shop { admin, member, gateway, instances: Default::default(), messages: AtomicU32::new(0) };
    let addresses = (0..shop.instances.len()).map(|index| shop.register(index, latency, fault));
    let faulty = addresses.collect::<anyhow::Result<Vec<_>>>()?[0];
    shop.set_route(0)?;
    shop.await_status(200)?;
    shop.visit(20);
    shop.instances[0].is_faulty.store(true, Relaxed);

    // Its even share would be a third. A backend that answers at all is tried about once a second.
    let limit = if fault == Fault::Hangs { REQUESTS / 10 } else { REQUESTS / 4 };
    shop.take_counts();
    let served = shop.visit(REQUESTS);
    let [requests, ..] = shop.take_counts();
    ensure!(requests <= limit, "{fault:?} at {latency:?}: it got {requests} of {REQUESTS} requests");
    ensure!(served + requests >= REQUESTS, "only {served} requests were served, and it got {requests}");
    if fault != Fault::Lags {
        eventually(|| {
            shop.visit(10);
            shop.doctor_says(&format!("{faulty} of route shop"))
        })?;
    }

    shop.take_counts();
    shop.call(REQUESTS)?;
    let [calls, others @ ..] = shop.take_counts();
    ensure!(calls <= limit, "{fault:?} at {latency:?}: it got {calls} of {REQUESTS} calls to service://");
    ensure!(
        others.iter().sum::<u32>() + limit >= REQUESTS,
        "the healthy instances got only {others:?} calls"
    );
    if fault != Fault::Lags {
        eventually_within(DIAGNOSIS_LIMIT, || {
            shop.call(4)?;
            sleep(Duration::from_secs(5));
            shop.doctor_says(&format!("{faulty} of service://shop"))
        })?;
    }

    admin.run("service deregister shop-0")?;
    shop.check_draining()?;
    shop.check_panic()?;
    Ok(format!(
        "{fault:?} at {latency:?}: it got {requests} of {REQUESTS} requests, and {calls} of as many calls"
    ))
}

impl Shop<'_> {
    /// Each instance answers the path `/who` with a status of its own.
    fn register(&self, index: usize, latency: Duration, fault: Fault) -> anyhow::Result<SocketAddr> {
        let instance = self.instances[index].clone();
        let address = server::serve(self.member, move |path| {
            instance.requests.fetch_add(1, Relaxed);
            match instance.is_faulty.load(Relaxed).then_some(fault) {
                Some(Fault::Hangs) => sleep(Duration::from_secs(3_600)),
                Some(Fault::Lags) => sleep(10 * latency.max(Duration::from_millis(50))),
                Some(Fault::Fails) => return 500,
                None => sleep(latency),
            }
            if path == "/who" { 200 + index as u16 } else { 200 }
        })?;
        self.admin.run(&format!(
            "service register shop --id shop-{index} --address {} --port {}",
            address.ip(),
            address.port()
        ))?;
        Ok(address)
    }

    fn check_draining(&self) -> anyhow::Result<()> {
        let cookie = eventually(|| {
            let response = self.get("/who", "")?;
            ensure!(response.status == 201, "no session begins at shop-1");
            let (_, rest) = response.head.split_once("backend=").context("no cookie")?;
            Ok(format!("Cookie: backend={}\r\n", rest.split(';').next().unwrap_or_default()))
        })?;
        self.admin.run("service drain shop-1")?;
        sleep(Duration::from_secs(1));
        for _ in 0..8 {
            ensure!(self.get("/who", &cookie)?.status == 201, "a drained instance has lost its session");
            ensure!(self.get("/who", "")?.status == 202, "a drained instance got a new session");
        }
        self.admin.run("service drain shop-1 --undo")?;
        eventually(|| {
            ensure!(self.get("/who", "")?.status == 201, "shop-1 gets no new session after its drain");
            Ok(())
        })
    }

    /// A new check is critical, and one without a service applies to all instances of its node.
    fn check_panic(&self) -> anyhow::Result<()> {
        net::json(self.member, "PUT /v1/agent/check/register", &json!({ "Name": "broken", "TTL": "1h" }))?;
        self.await_status(503)?;
        self.set_route(50)?;
        self.await_status(200)?;
        net::json(self.member, "PUT /v1/agent/check/deregister/broken", &Value::Null).map(drop)
    }

    fn set_route(&self, panic_threshold: u32) -> anyhow::Result<()> {
        let route = json!({ "host": "shop.test", "service": "shop", "affinity_cookie": "backend", "panic_threshold": panic_threshold });
        net::json(self.member, "PUT /althing/v1/routes/shop", &route).map(drop)
    }

    /// Sends requests at a fixed rate, and returns how many were served.
    fn visit(&self, count: u32) -> u32 {
        let served = AtomicU32::new(0);
        std::thread::scope(|scope| {
            for _ in 0..count {
                scope.spawn(|| {
                    served.fetch_add(self.get("/", "").is_ok_and(|it| it.status == 200).into(), Relaxed)
                });
                sleep(REQUEST_GAP);
            }
        });
        served.into_inner()
    }

    fn call(&self, count: u32) -> anyhow::Result<()> {
        for _ in 0..count {
            let message = json!({
                "gid": format!("shop{}", self.messages.fetch_add(1, Relaxed)), "trans_type": "msg", "retry_interval": 1,
                "steps": [{ "action": "service://shop/" }], "payloads": ["{}"],
            });
            net::json(self.member, "POST /api/dtmsvr/submit", &message)?;
            sleep(REQUEST_GAP);
        }
        Ok(())
    }

    fn get(&self, path: &str, headers: &str) -> anyhow::Result<http::Response> {
        http::request(net::connect(self.gateway)?, &format!("GET {path}"), &format!("{HOST}{headers}"), "")
    }

    fn await_status(&self, expected: u16) -> anyhow::Result<()> {
        eventually(|| {
            let status = self.get("/", "")?.status;
            ensure!(status == expected, "the route answers {status}, not {expected}");
            Ok(())
        })
    }

    fn doctor_says(&self, words: &str) -> anyhow::Result<()> {
        ensure!(self.admin.output("doctor --json")?.contains(words), "doctor does not name {words}");
        Ok(())
    }

    fn take_counts(&self) -> [u32; 3] {
        self.instances.each_ref().map(|instance| instance.requests.swap(0, Relaxed))
    }
}
