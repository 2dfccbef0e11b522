//! What a member without a quorum tells its clients, and what it does with the requests that they leave behind.

use std::io::{ErrorKind, Read, Write};
use std::thread::sleep;

use anyhow::{Context, ensure};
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
    writes_without_replies(cluster)?;

    cluster.kill(&[0])?;
    let status = cluster.althing(0).command(PAYMENT).output()?.status;
    ensure!(status.code() == Some(3), "an id that nobody can look up ended with {status}");
    println!("the outcome of a transaction's own id is unknown while no member answers");

    cluster.spawn(0)?;
    let mut client = until_ok("the port is bound", || http::connect(cluster.nodes[0].address(PORT)))?;
    client.set_read_timeout(Some(PATIENCE))?;
    let refusal = std::io::read_to_string(&mut client).context("the connection stays open")?;
    ensure!(refusal.starts_with("-LOADING"), "a starting member answers {refusal:?}");
    println!("a member that starts without a quorum tells the clients of a keyspace that it is loading");
    Ok(())
}

/// Each client stays connected, and follows its write with a command that needs no quorum.
fn writes_without_replies(cluster: &mut Cluster) -> anyhow::Result<()> {
    let mut clients = Vec::new();
    for (port, requests) in [
        ("memcached", "set lost 0 0 1 noreply\r\n1\r\nversion\r\n"),
        ("memcached", "ms lost 1 q\r\n1\r\nmn\r\n"),
        ("redis", "CLIENT REPLY OFF\r\nSET lost 1\r\nCLIENT REPLY ON\r\n"),
        ("redis", "CLIENT REPLY SKIP\r\nSET lost 1\r\nPING\r\n"),
        ("redis", "CLIENT REPLY OFF\r\nACL SETUSER lost off\r\nCLIENT REPLY ON\r\n"),
    ] {
        clients.push((http::connect(cluster.nodes[0].address(port))?, requests));
    }
    cluster.kill(&OTHERS)?;
    for (client, requests) in &mut clients {
        client.set_read_timeout(Some(PATIENCE))?;
        client.write_all(requests.as_bytes())?;
    }
    for (mut client, requests) in clients {
        let mut replies = String::new();
        let end = client.read_to_string(&mut replies).map_err(|error| error.kind());
        let is_error = |line: &str| line.starts_with('-') || line.starts_with("SERVER_ERROR");
        ensure!(replies.lines().all(is_error), "without a quorum, {requests:?} is answered with {replies:?}");
        ensure!(
            matches!(end, Ok(_) | Err(ErrorKind::ConnectionReset)),
            "{requests:?} is not closed: {end:?}"
        );
    }
    println!("a write that asks for no reply and finds no quorum ends its connection");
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
