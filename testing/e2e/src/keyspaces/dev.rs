//! `althing dev --listen events=PORT`: two keyspaces with keys, revisions and leases of their own.

use std::fs::{self, File};
use std::net::TcpListener;
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::Client;
use cluster::process::Process;
use cluster::tools::Althing;
use cluster::wait::eventually;

/// From the first node's client port to the port of `events`, and to the other ports that the cluster cannot do without.
const EVENTS_OFFSET: u16 = 100;
const OFFSETS: [u16; 9] =
    [0, 1, 20_000, 20_001, 30_000, 30_001, EVENTS_OFFSET, EVENTS_OFFSET + 1, EVENTS_OFFSET + 2];

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let is_free =
        |base: &u16| OFFSETS.iter().all(|offset| TcpListener::bind(("127.0.0.1", base + offset)).is_ok());
    let base = (22_500..23_000).step_by(7).find(is_free).context("no free ports")?;
    let directory = tempfile::Builder::new().prefix("althing-e2e-").tempdir()?;
    let output = directory.path().join("output");
    let mut dev = Command::new(&althing.binary);
    dev.args(["dev", &format!("--base-port={base}"), &format!("--listen=events={}", base + EVENTS_OFFSET)]);
    let _dev = Process::start(dev.current_dir(directory.path()).stdout(File::create(&output)?))?;
    eventually(|| {
        let shown = fs::read_to_string(&output)?;
        ensure!(shown.contains("keyspace create events"), "dev does not get ready:\n{shown}");
        Ok(())
    })?;

    let at = |offset: u16| format!("127.0.0.1:{}", base + offset);
    let admin = Client::new(althing.binary.clone(), at(0));
    ensure!(admin.json("keyspace show system --json")?["state"] == "ready", "dev has not created `system`");
    admin.run("keyspace create events --model etcd --consensus zab")?;
    println!("{}", admin.run("keyspace list")?);
    are_separate(
        &Client::new(cluster::tools::etcd()?.join("etcdctl"), at(0)),
        &Client::new(cluster::tools::etcd()?.join("etcdctl"), at(EVENTS_OFFSET)),
    )?;
    Client::new(cluster::tools::etcd()?.join("etcdctl"), at(EVENTS_OFFSET + 2))
        .prints("get key --print-value-only", "3")?;
    admin.prints("get key --keyspace events", "3")?;
    println!("the third node's port, and --keyspace, reach the same keyspace");
    Ok(())
}

fn are_separate(default: &Client, events: &Client) -> anyhow::Result<()> {
    let revision =
        |client: &Client, line| Ok::<_, anyhow::Error>(client.json(line)?["header"]["revision"].as_i64());
    ensure!(
        revision(default, "get key -w json")? == Some(1),
        "creating keyspaces used revisions of `default`"
    );
    default.prints("get  --from-key", "")?;
    default.run("put key default")?;
    events.prints("get key", "")?;
    for value in 1..=3 {
        events.run(&format!("put key {value}"))?;
    }
    default.prints("get key --print-value-only", "default")?;
    let revisions = (revision(default, "get key -w json")?, revision(events, "get key -w json")?);
    ensure!(revisions == (Some(2), Some(4)), "the revisions are {revisions:?}");

    let granted = events.run("lease grant 600")?;
    let lease = granted.split(' ').nth(1).context("no lease id")?;
    default.is_refused(&format!("put leased 1 --lease {lease}"), "lease not found")?;
    default.prints("lease list", "found 0 leases")?;
    events.run(&format!("put leased 1 --lease {lease}"))?;
    events.run(&format!("lease revoke {lease}"))?;
    events.prints("get leased", "")?;
    println!("etcdctl works on both ports; keys, revisions and leases are separate");
    Ok(())
}
