//! A replica catches up the hard way: after a power cut that took its unsynced log, over a narrow link, and through power cuts
//! while it installs a checkpoint.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use cluster::wait::eventually;
use operator::Machines;
use rustix::process::Signal;
use workloads::net;

use super::{ARRIVAL, large_value, lead, with_slow_disks};
use crate::scenario::await_replicas;
use crate::site::Site;

pub const SERVICE: &str = "replica-races";
/// Every member has it.
pub const KEYSPACE: &str = "behind";

/// The members' settings under which [`WRITES`] entries leave a member behind the leader's log.
pub const SETTINGS: [(&str, &str); 2] = [("snapshot-count", "10"), ("snapshot-catchup-entries", "1")];
const WRITES: usize = 40;
/// After this long, a leader no longer keeps its log for a member that is silent.
const LOG_KEPT_FOR: Duration = Duration::from_secs(6);

/// All values together take six seconds on the narrow link. Replacing them pins more than a checkpoint may keep in memory.
const VALUE_BYTES: usize = 192 << 10;
const NARROW_BYTES_PER_SECOND: u64 = 1_250_000;

/// Each power cut comes two syncs later in the installation, and the last one just after it.
const SLOW_SYNC: Duration = Duration::from_millis(100);
const POWER_CUTS_MAX: u32 = 20;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    lose_unsynced_log(site)?;
    overwrite_during_transfer(site)?;
    let cuts = interrupt_installation(site)?;
    Ok(format!(
        "a replica caught up after losing its unsynced log, over a narrow link, and through {cuts} power cuts"
    ))
}

/// With `--durability memory`, a power failure of a minority loses nothing, even if it hits the leader.
fn lose_unsynced_log(site: &mut Site) -> anyhow::Result<()> {
    set_durability(site, "memory")?;
    let [victim, _] = leader_and_follower(site, KEYSPACE)?;
    write_all(site, victim, "unsynced")?;
    site.lose_power(victim, Duration::ZERO)?;
    site.revive(victim)?;
    check_own_copy(site, victim, "unsynced")?;
    set_durability(site, "disk")
}

fn overwrite_during_transfer(site: &mut Site) -> anyhow::Result<()> {
    let [leader, follower] = leader_and_follower(site, KEYSPACE)?;
    let value = large_value(VALUE_BYTES);
    leave_behind(site, leader, follower)?;
    write_all(site, leader, &format!("old{value}"))?;
    sleep(5 * ARRIVAL);
    let link = [leader, follower].map(|node| site.cluster.nodes[node].ip);
    sim_env::set_rate(&link[..1], &link[1..], Some(NARROW_BYTES_PER_SECOND));
    site.revive(follower)?;
    sleep(20 * ARRIVAL);
    write_all(site, leader, &format!("new{value}"))?;
    // By then the follower has the checkpoint, but too few of the later writes to take one of its own.
    sleep(55 * ARRIVAL);
    site.lose_power(follower, Duration::ZERO)?;
    sim_env::set_rate(&link[..1], &link[1..], None);
    site.revive(follower)?;
    check_own_copy(site, follower, &format!("new{value}"))
}

/// Returns the number of power cuts. An etcd keyspace replaces its state on the disk, in several steps.
fn interrupt_installation(site: &mut Site) -> anyhow::Result<u32> {
    let [leader, follower] = leader_and_follower(site, "default")?;
    let put = serde_json::json!({ "key": "YmVoaW5k", "value": "YQ==" });
    leave_behind(site, leader, follower)?;
    for _ in 0..WRITES {
        eventually(|| net::json(site.cluster.addresses("default")[leader], "POST /v3/kv/put", &put))?;
    }
    let staged = site.cluster.nodes[follower].data_dir.join("member/staged");
    let is_staged = || fs::read_dir(&staged).is_ok_and(|mut files| files.next().is_some());
    let mut cuts = 0;
    site.revive(follower)?;
    while cuts < POWER_CUTS_MAX {
        let is_installing = with_slow_disks(site, &[follower], SLOW_SYNC, || {
            let deadline = sim_env::now() + 100 * SLOW_SYNC;
            while !is_staged() && sim_env::now() < deadline {
                sleep(POLL_INTERVAL);
            }
            sleep(2 * cuts * SLOW_SYNC);
            is_staged()
        });
        site.lose_power(follower, Duration::ZERO)?;
        site.revive(follower)?;
        cuts += 1;
        if !is_installing {
            break;
        }
        // The start removes the chunks of the last attempt.
        while is_staged() {
            sleep(POLL_INTERVAL / 10);
        }
    }
    await_replicas(&site.admin())?;
    let [expected, found] = [leader, follower].map(|node| {
        let range = serde_json::json!({ "key": put["key"] });
        eventually(|| net::json(site.cluster.addresses("default")[node], "POST /v3/kv/range", &range))
    });
    ensure!(
        found?["kvs"] == expected?["kvs"],
        "after {cuts} power cuts, a replica has other data than its leader"
    );
    Ok(cuts)
}

/// The writes keep the group awake. One that wakes from quiescence counts its peers' silence anew.
fn leave_behind(site: &mut Site, leader: usize, follower: usize) -> anyhow::Result<()> {
    site.end(follower, Signal::KILL)?;
    let port = site.cluster.addresses(KEYSPACE)[leader];
    let until = sim_env::now() + LOG_KEPT_FOR;
    while sim_env::now() < until {
        eventually(|| net::redis(port)?.call("incr ticks"))?;
        sleep(2 * ARRIVAL);
    }
    Ok(())
}

fn set_durability(site: &Site, durability: &str) -> anyhow::Result<()> {
    eventually(|| site.admin().run(&format!("keyspace update {KEYSPACE} --set durability={durability}")))?;
    await_replicas(&site.admin())
}

/// Two voters, of which the first leads.
fn leader_and_follower(site: &Site, keyspace: &str) -> anyhow::Result<[usize; 2]> {
    await_replicas(&site.admin())?;
    let voters = eventually(|| site.cluster.voters(keyspace, 0))?.concat();
    let [leader, follower, _, ..] = voters[..] else {
        anyhow::bail!("{keyspace} has fewer than three voters")
    };
    lead(site, leader, keyspace)?;
    Ok([leader, follower])
}

fn write_all(site: &Site, node: usize, value: &str) -> anyhow::Result<()> {
    let port = site.cluster.addresses(KEYSPACE)[node];
    (0..WRITES)
        .try_for_each(|key| eventually(|| net::redis(port)?.expect(&format!("set k{key} {value}"), "OK")))
}

/// The member leads for this, so that it answers from its own replica.
fn check_own_copy(site: &Site, node: usize, value: &str) -> anyhow::Result<()> {
    await_replicas(&site.admin())?;
    lead(site, node, KEYSPACE)?;
    let port = site.cluster.addresses(KEYSPACE)[node];
    for key in 0..WRITES {
        let found = eventually(|| net::redis(port)?.call(&format!("get k{key}")))?;
        ensure!(found == value, "{port} has lost the last write of k{key}");
    }
    Ok(())
}
