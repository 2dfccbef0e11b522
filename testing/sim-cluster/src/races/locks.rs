//! A member stops between applying a grant and answering its waiter. Another client still waits for an etcd lock there.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use cluster::wait::eventually;
use operator::Machines;
use rustix::process::Signal;
use serde_json::{Value, json};
use workloads::net;

use super::{ARRIVAL, lead, with_slow_disks};
use crate::scenario::await_replicas;
use crate::site::Site;

const ACQUIRE: &str = "POST /althing/v1/locks/acquire";
const RELEASE: &str = "POST /althing/v1/locks/release";
const SLOW_SYNC: Duration = Duration::from_millis(900);

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    lead(site, 0, "default")?;
    let members = site.cluster.addresses("default");
    let stopping = members[1];
    let first = json!({ "name": "raced", "request_id": "first" });
    let holder = eventually(|| net::json(stopping, ACQUIRE, &first))?;
    let repeated = net::json(members[0], ACQUIRE, &first)?;
    ensure!(repeated["fence"] == holder["fence"], "a repeated acquire got {repeated} after {holder}");
    lock_with_etcd(stopping)?;
    let etcd_waiter = std::thread::spawn(move || lock_with_etcd(stopping));
    sleep(ARRIVAL);
    // A least holding time takes one more write after the grant.
    let second = json!({ "name": "raced", "request_id": "second", "ttl_seconds": 60, "min_hold_seconds": 1 });
    let waiter = std::thread::spawn(move || net::json(stopping, ACQUIRE, &second));
    sleep(ARRIVAL);
    with_slow_disks(site, &site.cluster.running(), SLOW_SYNC, || {
        net::json(stopping, RELEASE, &first).map(|_| sleep(ARRIVAL))
    })?;
    site.end(1, Signal::TERM)?;

    let grant = waiter.join().ok().context("the waiter panicked")?.context("a stop has withheld a grant")?;
    ensure!(grant["fence"].as_u64() > holder["fence"].as_u64(), "{grant} follows {holder}");
    let released = net::json(members[0], RELEASE, &json!({ "name": "raced", "request_id": "second" }))?;
    ensure!(released["was"] == "held", "a stopping member's grant did not last: {released}");
    ensure!(matches!(etcd_waiter.join(), Ok(Err(_))), "an etcd lock has two holders");
    let queue =
        json!({ "key": BASE64_STANDARD.encode("queued/"), "range_end": BASE64_STANDARD.encode("queued0") });
    let queue = net::json(members[0], "POST /v3/kv/range", &queue)?;
    ensure!(queue["count"] == "1", "a waiter that was sent away keeps its place: {queue}");
    site.revive(1)?;
    site.cluster.wait_until_serving(1)?;
    await_replicas(&site.admin())?;
    Ok("a stopping member delivered its grant".to_owned())
}

fn lock_with_etcd(member: SocketAddr) -> anyhow::Result<Value> {
    let lease = net::json(member, "POST /v3/lease/grant", &json!({ "TTL": 60 }))?;
    net::json(
        member,
        "POST /v3/lock/lock",
        &json!({ "name": BASE64_STANDARD.encode("queued"), "lease": lease["ID"] }),
    )
}
