//! The time from a leader's SIGKILL to the next acknowledged write, on a new cluster of three each time.
//!
//! Writes go straight to the survivors, on new connections, so that no client library's back-off is measured.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::process::Process;
use cluster::redis::Connection;
use cluster::tools::Althing;
use cluster::wait::{PATIENCE, eventually};
use cluster::{Cluster, free_port, http};
use e2e::zookeeper::ensemble::Ensemble;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::{Kind, Run, valkey};

/// Attempts overlap, because a server may hold a write until it has a leader, or lose it to the dead one.
const ATTEMPT_EVERY: Duration = Duration::from_millis(20);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// Between the first writes and the kill.
const SETTLE: Duration = Duration::from_secs(1);
/// The election timeout of etcd and Althing. Sentinel's default is 30 s.
const DOWN_AFTER_MS: u32 = 1000;

type WriteOnce = fn(TcpStream) -> anyhow::Result<()>;

pub fn measure(run: &mut Run) {
    compare(run, ("etcd", "put"), of_etcd, "default", put);
    compare(run, ("ZooKeeper", "new session"), of_zookeeper, "zookeeper", open_session);
    compare(run, ("Valkey", "`SET`, with Sentinel"), of_sentinel, "redis", set);
}

fn compare(
    run: &mut Run,
    (peer, workload): (&'static str, &'static str),
    theirs: fn() -> anyhow::Result<f64>,
    keyspace: &str,
    write: WriteOnce,
) {
    let builds = run.builds.clone();
    run.compare((Kind::Failover, peer, workload), None, builds.iter().map(Some), |build| {
        build.map_or_else(theirs, |build| of_althing(build, keyspace, write))
    });
}

fn of_althing(build: &Althing, keyspace: &str, write: WriteOnce) -> anyhow::Result<f64> {
    let cluster = Cluster::plan(build, 3)?
        .with_ports(&Vec::from_iter((keyspace != "default").then_some(keyspace)))?
        .started()?;
    outage_ms(&cluster.ports(keyspace), write, || {
        cluster.pid(cluster.leader_of(keyspace)?).context("the leader has ended")
    })
}

fn of_etcd() -> anyhow::Result<f64> {
    let cluster = super::etcd::start()?;
    outage_ms(&cluster.ports("default"), put, || {
        cluster.pid(crate::etcd::leader(&cluster)?).context("the leader has ended")
    })
}

fn of_zookeeper() -> anyhow::Result<f64> {
    let ensemble = Ensemble::start(3, &[], "")?;
    outage_ms(&ensemble.ports, open_session, || Ok(ensemble.pids()[ensemble.leader()?]))
}

fn of_sentinel() -> anyhow::Result<f64> {
    let primary = valkey::start(&[&valkey::DURABLE[..], &["--repl-diskless-sync-delay", "0"]].concat())?;
    let port = primary.port.to_string();
    let replica = || valkey::start(&[&valkey::DURABLE[..], &["--replicaof", "127.0.0.1", &port]].concat());
    let (replicas, dir) = ([replica()?, replica()?], tempfile::tempdir()?);
    eventually(|| Connection::open(primary.port)?.expect("wait 2 100", "2"))?;
    let sentinel = || {
        let own = free_port()?;
        let path = dir.path().join(own.to_string());
        let monitor = format!(
            "sentinel monitor main 127.0.0.1 {port} 2\nsentinel down-after-milliseconds main {DOWN_AFTER_MS}"
        );
        std::fs::write(
            &path,
            format!("bind 127.0.0.1\nport {own}\n{monitor}\nsentinel failover-timeout main 5000\n"),
        )?;
        let mut command = Command::new(valkey::program("valkey-server")?);
        anyhow::Ok((own, Process::start(command.arg(path).arg("--sentinel").stdout(Stdio::null()))?))
    };
    let sentinels = [sentinel()?, sentinel()?, sentinel()?];
    for (port, _) in &sentinels {
        eventually(|| {
            let state = Connection::open(*port)?.info("master0")?;
            ensure!(state.ends_with("slaves=2,sentinels=3"), "a sentinel knows only {state}");
            Ok(())
        })?;
    }
    outage_ms(&[primary.port, replicas[0].port, replicas[1].port], set, || Ok(primary.process.id()))
}

fn outage_ms(
    ports: &[u16],
    write: WriteOnce,
    leader: impl Fn() -> anyhow::Result<u32>,
) -> anyhow::Result<f64> {
    until_written(ports, write)?;
    sleep(SETTLE);
    kill_process(Pid::from_raw(leader()?.try_into()?).context("no process id")?, Signal::KILL)?;
    Ok(until_written(ports, write)?.as_secs_f64() * 1e3)
}

fn until_written(ports: &[u16], write: WriteOnce) -> anyhow::Result<Duration> {
    let (started, (written, first)) = (Instant::now(), std::sync::mpsc::channel());
    loop {
        if let Ok(elapsed) = first.recv_timeout(ATTEMPT_EVERY) {
            return Ok(elapsed);
        }
        ensure!(started.elapsed() < PATIENCE, "no server takes a write");
        for &port in ports {
            let written = written.clone();
            std::thread::spawn(move || {
                let stream = http::connect(("127.0.0.1", port))?;
                stream.set_read_timeout(Some(ATTEMPT_TIMEOUT))?;
                write(stream)?;
                anyhow::Ok(written.send(started.elapsed())?)
            });
        }
    }
}

fn put(stream: TcpStream) -> anyhow::Result<()> {
    http::json_over(stream, "POST /v3/kv/put", "", &json!({ "key": "YQ==" })).map(drop)
}

fn set(stream: TcpStream) -> anyhow::Result<()> {
    Connection::over(stream).expect("set a 1", "OK")
}

/// ZooKeeper commits a new session as it does any other write.
fn open_session(mut stream: TcpStream) -> anyhow::Result<()> {
    // The length, the protocol's version, the last zxid, the timeout, no session, and a password of 16 zeros.
    let request: [u32; 12] = [44, 0, 0, 0, 30_000, 0, 0, 16, 0, 0, 0, 0];
    stream.write_all(request.map(u32::to_be_bytes).as_flattened())?;
    let mut response = [0; 20];
    stream.read_exact(&mut response)?;
    ensure!(response[12..] != [0; 8], "the session was refused");
    Ok(())
}
