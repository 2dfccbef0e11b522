//! A member that is told to stop ends the streams that it forwards, and does not wait for them.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::process::Process;
use cluster::tools::Althing;
use cluster::wait::{PATIENCE, eventually};
use rustix::process::Signal;

use super::EVENTS;

const JSON_WATCH: &str = "POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: 33\r\n\r\n{\"create_request\":{\"key\":\"aw==\"}}";
const WEBSOCKET: &str = "GET /v3/watch HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = super::start(althing, &["a", "b", "c"], &[], None)?;
    let outcome = check(&mut cluster);
    cluster.explain(outcome)
}

fn check(cluster: &mut Cluster) -> anyhow::Result<()> {
    eventually(|| {
        cluster.althing(0).output("keyspace create events --replicas 1")?;
        cluster.etcdctl(EVENTS, 0)?.run("put k watched")
    })?;
    let outsider = cluster.outsider(EVENTS)?;
    let output = cluster.dir().join("watched");
    let mut watch = cluster.althing(outsider).command("watch k --rev 1 --keyspace events");
    let _grpc = Process::start(watch.stdout(File::create(&output)?))?;
    eventually(|| fs::read_to_string(&output)?.contains("watched").then_some(()).context("no event"))?;
    let port = cluster.port(EVENTS, outsider);
    let _streams = [open(port, JSON_WATCH, "200")?, open(port, WEBSOCKET, "101")?];

    cluster.stop(outsider, Signal::TERM)?;
    let log = cluster.log_tail(outsider);
    ensure!(log.contains("stopped") && !log.contains("closed client connections"), "it waited for a stream");
    println!("placement: a member that stops ends the gRPC, JSON and websocket watches that it forwards");
    Ok(())
}

/// Sends an HTTP request, and keeps its connection open.
fn open(port: u16, request: &str, status: &str) -> anyhow::Result<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(request.as_bytes())?;
    let mut status_line = String::new();
    BufReader::new(&stream).read_line(&mut status_line)?;
    ensure!(status_line.contains(status), "{request:?} was answered with {status_line:?}");
    Ok(stream)
}
