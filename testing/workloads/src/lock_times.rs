//! A least holding time and a lock delay end when they are due, although the leader changes halfway.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::wait::eventually;
use serde_json::{Value, json};

use crate::net;

const TTL: Duration = Duration::from_secs(2);
/// From a grant until the next one may come.
const KEPT: Duration = Duration::from_secs(14);
/// A delay that began again then would end later than [`LATE_MAX`] allows.
const LEADER_CHANGE: Duration = Duration::from_secs(9);
const LATE_MAX: Duration = Duration::from_secs(4);

/// Runs on a healthy cluster, and returns a summary.
///
/// # Errors
/// A lock passes on too early or too late.
pub fn check(cluster: &Cluster) -> anyhow::Result<String> {
    let member = cluster.addresses("default")[0];
    std::thread::scope(|scope| {
        let waits = [("min_hold_seconds", KEPT), ("lock_delay_seconds", KEPT - TTL)]
            .map(|(field, time)| scope.spawn(move || succeed_dead_holder(member, field, time)));
        sleep(LEADER_CHANGE);
        // A standby cannot lead, so each member is tried in turn.
        let leader = cluster.member_with("etcd_server_is_leader")?;
        let mut others = cluster.running().into_iter().filter(|node| *node != leader).cycle();
        eventually(|| {
            let next = others.next().context("there is only one member")?;
            cluster.althing(leader).run(&format!("move-leader {}", cluster.name(next)))
        })?;
        let times = waits.into_iter().map(|wait| wait.join().ok().context("a waiter panicked")?);
        let times = times.collect::<anyhow::Result<Vec<_>>>()?;
        Ok(format!(
            "across a change of leader, locks that were kept for {KEPT:?} passed on after {times:.1?}"
        ))
    })
}

/// Returns the time from the holder's request to its successor's grant.
fn succeed_dead_holder(member: SocketAddr, field: &str, time: Duration) -> anyhow::Result<Duration> {
    let post =
        |action: &str, body: &Value| net::json(member, &format!("POST /althing/v1/locks/{action}"), body);
    let began = Instant::now();
    post("acquire", &json!({ "name": field, "ttl_seconds": TTL.as_secs(), field: time.as_secs() }))?;
    eventually(|| {
        post(
            "acquire",
            &json!({ "name": field, "request_id": "next", "ttl_seconds": 60, "timeout_ms": 5_000 }),
        )
    })?;
    let kept = began.elapsed();
    ensure!(
        (KEPT..KEPT + LATE_MAX).contains(&kept),
        "{field} kept a lock for {kept:.1?} instead of {KEPT:?}"
    );
    post("release", &json!({ "name": field, "request_id": "next" }))?;
    Ok(kept)
}
