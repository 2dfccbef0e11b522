//! A leader's machine is suspended just after a lease read. Its successor overwrites the value, and the next read is waiting when it wakes.
//!
//! After a suspension no timer is due, so the port runs before the consensus core can withdraw the lease. Only the clocks protect that read.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use cluster::wait::eventually;
use operator::Machines;
use workloads::net;

use super::{ARRIVAL, lead};
use crate::faults::{Suspension, while_suspended};
use crate::scenario::await_replicas;
use crate::site::Site;

/// Enough for an election and a write.
const SUSPENSION: Duration = Duration::from_secs(10);

const KEY: &str = "leased";

/// `get KEY` is a command of both Redis and memcached, and the second line of its reply is the value. `set` takes a key and a value.
pub fn read_after_pause(
    site: &mut Site,
    keyspace: &str,
    set: &dyn Fn(SocketAddr, &str, &str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    read_after(site, Suspension::ByKernel, keyspace, set)?;
    read_after(site, Suspension::ByHypervisor, keyspace, set)
}

fn read_after(
    site: &mut Site,
    suspension: Suspension,
    keyspace: &str,
    set: &dyn Fn(SocketAddr, &str, &str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let ports = site.cluster.addresses(keyspace);
    await_replicas(&site.admin())?;
    let hosts = eventually(|| site.cluster.voters(keyspace, 0))?.concat();
    let [leader, other, _, ..] = hosts[..] else { anyhow::bail!("a failover needs three replicas") };
    lead(site, leader, keyspace)?;
    eventually(|| set(ports[leader], KEY, "old"))?;
    let mut reader = BufReader::new(net::connect(ports[leader])?);
    let get = format!("get {KEY}\r\n");
    // A connection's first read may take the long way.
    for _ in 0..2 {
        sleep(5 * ARRIVAL);
        reader.get_mut().write_all(get.as_bytes())?;
        ensure!(value(&mut reader)? == "old", "{} has lost a write", ports[leader]);
    }

    while_suspended(site, leader, suspension, SUSPENSION, 2 * ARRIVAL, || {
        eventually(|| set(ports[other], KEY, "new"))?;
        Ok(reader.get_mut().write_all(get.as_bytes())?)
    })?;
    let found = value(&mut reader).or_else(|refusal| {
        // A member that counts as dead loses its placed replicas, and with them the requests that wait there.
        let is_replaced = !eventually(|| site.cluster.voters(keyspace, 0))?.concat().contains(&leader);
        ensure!(is_replaced && site.setup.replace_dead_after < SUSPENSION, refusal);
        eventually(|| {
            let mut reader = BufReader::new(net::connect(ports[leader])?);
            reader.get_mut().write_all(get.as_bytes())?;
            value(&mut reader)
        })
    })?;
    ensure!(
        found == "new",
        "after its pause {suspension:?}, {} has read {found:?}, which was overwritten",
        ports[leader]
    );
    await_replicas(&site.admin())
}

fn value(reader: &mut BufReader<TcpStream>) -> anyhow::Result<String> {
    let mut lines = reader.lines();
    let head = lines.next().transpose()?.unwrap_or_default();
    ensure!(head == "$3" || head.starts_with("VALUE"), "a read was answered with {head:?}");
    let value = lines.next().transpose()?.unwrap_or_default();
    if head.starts_with("VALUE") {
        lines.next().transpose()?;
    }
    Ok(value)
}
