//! The followers' disks stall for so long that the coordinator repeats a write of records, and both copies reach the log.

use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use cluster::wait::eventually;
use operator::Machines;
use serde_json::json;
use workloads::net;

use super::{ARRIVAL, lead, with_slow_disks};
use crate::scenario::await_replicas;
use crate::site::Site;

const RUN: &str = "POST /althing/v1/transactions";
/// Longer than a service waits for a write.
const STALL: Duration = Duration::from_secs(12);

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    lead(site, 0, "system")?;
    let leader = site.cluster.addresses("default")[0];
    let reads = [("default", "raced"), ("placed", "raced"), ("default", "other")]
        .map(|(keyspace, key)| json!({ "keyspace": keyspace, "get": key }));
    let read = || net::json(leader, RUN, &json!({ "concurrency": "optimistic", "operations": reads }));
    eventually(read)?;

    let puts = ["default", "placed"].map(|it| json!({ "keyspace": it, "put": "raced", "value": "written" }));
    let body = json!({ "id": "raced", "operations": puts }).to_string();
    let has_committed = std::thread::scope(|scope| {
        let client = with_slow_disks(site, &site.cluster.running()[1..], STALL, || {
            let client = scope.spawn(|| {
                eventually(|| {
                    let response = net::request(leader, RUN, &body)?;
                    ensure!(matches!(response.status, 200 | 409), "no outcome: {}", response.body);
                    Ok(response.status == 200)
                })
            });
            sleep(ARRIVAL);
            client
        });
        client.join().expect("a panic ends the run")
    })?;

    let found = eventually(read)?.to_string();
    let expected = if has_committed { puts.len() } else { 0 };
    ensure!(
        found.matches("written").count() == expected,
        "{expected} keys were written, and it reads {found}"
    );
    await_replicas(&site.admin())?;
    Ok("a transaction whose record stalled had the outcome that its client was told".to_owned())
}
