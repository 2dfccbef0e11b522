//! A session without a TTL at a member's client port lasts as long as that member.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::items;
use cluster::wait::eventually;
use operator::Machines;
use rustix::process::Signal;
use serde_json::{Value, json};
use workloads::net;

use crate::scenario::await_replicas;
use crate::site::Site;

/// An election, the member's time to come back, and the lock delay.
const FREED_WITHIN: Duration = Duration::from_secs(25);

pub fn end_with_member(site: &mut Site) -> anyhow::Result<()> {
    let [own, other] = [0, 1].map(|node| site.cluster.addresses("default")[node]);
    let holder = create(own, &json!({ "LockDelay": "1s" }))?;
    let successor = create(other, &json!({}))?;
    let with_ttl = create(own, &json!({ "TTL": "10m" }))?;
    let without_checks = create(own, &json!({ "Checks": [], "NodeChecks": [] }))?;
    ensure!(acquire(own, &holder)?, "a free lock was refused");

    site.end(0, Signal::TERM)?;
    site.revive(0)?;
    await_replicas(&site.admin())?;
    sleep(FREED_WITHIN);
    ensure!(!acquire(other, &successor)?, "a restart of its member has ended a session");

    site.lose_power(0, Duration::ZERO)?;
    sleep(FREED_WITHIN);
    ensure!(acquire(other, &successor)?, "a lock without a TTL outlives its member");
    for id in [with_ttl, without_checks] {
        let found = eventually(|| net::json(other, &format!("GET /v1/session/info/{id}"), &Value::Null))?;
        ensure!(items(&found).count() == 1, "a session that does not depend on its member has ended with it");
    }
    site.revive(0)?;
    await_replicas(&site.admin())
}

fn create(member: SocketAddr, settings: &Value) -> anyhow::Result<String> {
    let created = eventually(|| net::json(member, "PUT /v1/session/create", settings))?;
    Ok(created["ID"].as_str().context("no session was created")?.to_owned())
}

fn acquire(member: SocketAddr, session: &str) -> anyhow::Result<bool> {
    let target = format!("PUT /v1/kv/of-a-member?acquire={session}");
    Ok(eventually(|| net::json(member, &target, &Value::Null))? == true)
}
