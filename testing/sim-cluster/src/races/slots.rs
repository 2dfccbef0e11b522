//! A large slot moves so slowly that its writers give up, and the operator cancels the reshard. A worker waits in that slot throughout.

use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::redis::{Connection, Reply};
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

#[derive(Default)]
struct Increments {
    acknowledged: u64,
    unknown: u64,
}

impl Increments {
    fn count(&mut self, is_acknowledged: bool) {
        self.acknowledged += u64::from(is_acknowledged);
        self.unknown += u64::from(!is_acknowledged);
    }
}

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
    let mut plain = Increments::default();
    let mut muted = Increments::default();
    let slow = Duration::from_millis(SLOW_SYNCS_MS[site.setup.seed as usize % SLOW_SYNCS_MS.len()]);
    with_slow_disks(site, &site.cluster.running(), slow, || {
        while !resharding.is_finished() {
            sleep(ARRIVAL);
            let silent = send_muted_increment(port)?;
            let reply = call(&format!("incr {TAG}count"));
            muted.count(has_run(silent));
            if reply.as_ref().is_err_and(|error| format!("{error:#}").contains("TRYAGAIN")) {
                break;
            }
            plain.count(reply.is_ok());
        }
        site.admin().output(&format!("keyspace reshard {KEYSPACE} --cancel"))
    })?;
    resharding.join().ok().context("the operator panicked")??;

    ensure!(
        eventually(|| call(&format!("get {TAG}large")))? == value,
        "a large value has changed on its way"
    );
    for (key, &Increments { acknowledged, unknown }) in [("count", &plain), ("muted", &muted)] {
        let count: u64 = eventually(|| call(&format!("incrby {TAG}{key} 0")))?.parse()?;
        ensure!(
            (acknowledged..=acknowledged + unknown).contains(&count),
            "{key} is {count}, after {acknowledged} acknowledged increments and {unknown} unanswered ones"
        );
    }
    call(&format!("rpush {TAG}jobs job"))?;
    let mut job = worker.read()?.flat();
    if job.starts_with("MOVED") {
        job = call(&format!("blpop {TAG}jobs 1"))?;
    }
    ensure!(job == format!("{TAG}jobs job"), "the worker got {job:?}");
    Ok(format!(
        "a cancelled reshard kept a large value, two counters and a blocked worker; {} writes without a reply were not confirmed",
        muted.unknown
    ))
}

fn send_muted_increment(port: SocketAddr) -> anyhow::Result<Connection> {
    let mut connection = Connection::to(port)?;
    let increment = format!("incr {TAG}muted");
    connection.send_lines(&[
        "client reply off",
        &increment,
        "client reply on",
        &format!("exists {TAG}muted"),
    ])?;
    Ok(connection)
}

/// A connection that goes on implies it. As in Redis Cluster, that is not so at a member that redirects the key.
fn has_run(mut connection: Connection) -> bool {
    let is_redirect = |reply: &Reply| matches!(reply, Reply::Error(error) if error.starts_with("MOVED"));
    connection.read().is_ok() && connection.read().is_ok_and(|reply| !is_redirect(&reply))
}
