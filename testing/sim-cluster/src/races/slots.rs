//! A large slot moves so slowly that its writers give up, and the operator cancels the reshard. A worker waits in that slot throughout.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::redis::Connection;
use cluster::wait::eventually;
use operator::Machines;
use workloads::inserts::Set;
use workloads::redis::RedisKeys;

use super::{ARRIVAL, large_value, with_slow_disks};
use crate::site::Site;

/// It has three shards.
pub const KEYSPACE: &str = "moving";

/// Its slot is among the first of the last shard.
const TAG: &str = "{t2158}";
/// The seed chooses. With much slower syncs, no election would succeed.
const SLOW_SYNCS_MS: [u64; 3] = [120, 170, 230];

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    let port = site.cluster.addresses(KEYSPACE)[0];
    let call = |line: &str| RedisKeys(KEYSPACE).connect(port)?.call(line);
    let value = large_value(10 << 20);
    eventually(|| call(&format!("set {TAG}large {value}")))?;
    let mut worker = Connection::to(port)?;
    worker.send_lines(&[format!("blpop {TAG}jobs 0")])?;

    let admin = site.admin();
    let resharding =
        std::thread::spawn(move || admin.output(&format!("keyspace reshard {KEYSPACE} --shards 2")));
    let mut acknowledged = 0;
    let mut unknown = 0;
    let slow = Duration::from_millis(SLOW_SYNCS_MS[site.setup.seed as usize % SLOW_SYNCS_MS.len()]);
    with_slow_disks(site, &site.cluster.running(), slow, || {
        while !resharding.is_finished() {
            sleep(ARRIVAL);
            match call(&format!("incr {TAG}count")) {
                Ok(_) => acknowledged += 1,
                Err(error) if format!("{error:#}").contains("TRYAGAIN") => break,
                Err(_) => unknown += 1,
            }
        }
        site.admin().output(&format!("keyspace reshard {KEYSPACE} --cancel"))
    })?;
    resharding.join().ok().context("the operator panicked")??;

    ensure!(
        eventually(|| call(&format!("get {TAG}large")))? == value,
        "a large value has changed on its way"
    );
    let count: u64 = eventually(|| call(&format!("incrby {TAG}count 0")))?.parse()?;
    ensure!(
        (acknowledged..=acknowledged + unknown).contains(&count),
        "a counter is {count}, after {acknowledged} acknowledged increments and {unknown} unanswered ones"
    );
    call(&format!("rpush {TAG}jobs job"))?;
    let mut job = worker.read()?.flat();
    if job.starts_with("MOVED") {
        job = call(&format!("blpop {TAG}jobs 1"))?;
    }
    ensure!(job == format!("{TAG}jobs job"), "the worker got {job:?}");
    Ok("a cancelled reshard kept a large value, a counter and a blocked worker".to_owned())
}
