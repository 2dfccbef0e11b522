//! What a member without a quorum tells its clients, and what it does with the requests that they leave behind.

use std::io::{Read, Write};
use std::thread::sleep;

use anyhow::ensure;
use cluster::wait::{PATIENCE, until_ok};
use cluster::{Cluster, http};
use rustix::process::Signal;

use super::{FREEZE, until_written};

/// A port whose protocol a member learns from the catalog.
pub(super) const PORT: &str = "redis.sentinel";

const OTHERS: [usize; 2] = [1, 2];
const PAYMENT: &str = "tx run --id payment --put paid=1";

/// Leaves the cluster without a quorum.
pub(super) fn run(cluster: &mut Cluster) -> anyhow::Result<()> {
    abandoned_acquire(cluster)?;

    cluster.kill(&cluster.all())?;
    let status = cluster.althing(0).command(PAYMENT).output()?.status;
    ensure!(status.code() == Some(3), "an id that nobody can look up ended with {status}");
    println!("the outcome of a transaction's own id is unknown while no member answers");

    cluster.spawn(0)?;
    let mut client = until_ok("the port is bound", || http::connect(cluster.nodes[0].address(PORT)))?;
    client.set_read_timeout(Some(PATIENCE))?;
    ensure!(client.read(&mut [0])? == 0, "the connection stays open");
    println!("a member that starts without a quorum turns the clients of a keyspace away");
    Ok(())
}

fn abandoned_acquire(cluster: &Cluster) -> anyhow::Result<()> {
    until_written(cluster, 0, "before-outage")?;
    OTHERS.iter().try_for_each(|other| cluster.signal(*other, Signal::STOP))?;
    sleep(FREEZE / 5);
    let body = r#"{"name": "left", "request_id": "gone", "ttl_seconds": 600}"#;
    let mut client = http::connect(cluster.nodes[0].address("default"))?;
    let headers =
        format!("Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    write!(client, "POST /althing/v1/locks/acquire HTTP/1.1\r\n{headers}\r\n\r\n{body}")?;
    sleep(FREEZE / 2);
    drop(client);
    sleep(FREEZE);
    OTHERS.iter().try_for_each(|other| cluster.signal(*other, Signal::CONT))?;

    until_written(cluster, 0, "after-outage")?;
    let entries = until_ok("the lock is read", || cluster.althing(0).run("get left/ --prefix"))?;
    ensure!(!entries.contains("gone"), "an abandoned acquire holds the lock: {entries}");
    println!("an acquire whose client left during an outage takes no lock");
    Ok(())
}
