//! A gateway that wakes from a freeze forwards the requests of the clients that have waited, and no others.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::Duration;

use anyhow::ensure;
use cluster::wait::PATIENCE;
use rustix::process::Signal;
use serde_json::json;

use super::deployment::Deployment;

/// Long enough for all threads to stop, and for the gateway to notice afterwards.
const FREEZE: Duration = Duration::from_secs(1);

pub(super) fn run(deployment: &Deployment) -> anyhow::Result<()> {
    let backend = TcpListener::bind("127.0.0.1:0")?;
    let backend_port = backend.local_addr()?.port();
    let (sender, forwarded) = mpsc::channel();
    thread::spawn(move || {
        for stream in backend.incoming().flatten() {
            let sender = sender.clone();
            thread::spawn(move || report_requests(&stream, &sender));
        }
    });
    deployment.register("witness", backend_port)?;
    deployment.enforce_route(&json!({ "service": "witness" }))?;
    let connect = || TcpStream::connect(("127.0.0.1", deployment.members[0].proxy));
    let mut leaving = connect()?;
    send(&mut leaving, "/before")?;
    read_head(&leaving)?;

    deployment.cluster.signal(0, Signal::STOP)?;
    thread::sleep(FREEZE);
    // The second request hides the end of the stream from an HTTP server that reads one request at a time.
    send(&mut leaving, "/left")?;
    send(&mut leaving, "/left")?;
    drop(leaving);
    let mut waiting = connect()?;
    send(&mut waiting, "/waited")?;
    thread::sleep(FREEZE);
    deployment.cluster.signal(0, Signal::CONT)?;
    read_head(&waiting)?;

    let seen: Vec<String> = forwarded.try_iter().collect();
    ensure!(seen == ["PUT /before HTTP/1.1", "PUT /waited HTTP/1.1"], "the backend got {seen:?}");
    println!("after a freeze, only the request of the client that waited was forwarded");
    deployment.deregister(backend_port)
}

fn send(stream: &mut TcpStream, path: &str) -> io::Result<()> {
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(format!("PUT {path} HTTP/1.1\r\nHost: web\r\nContent-Length: 0\r\n\r\n").as_bytes())
}

/// Reads a message without a body, and returns its first line.
fn read_head(stream: &TcpStream) -> io::Result<String> {
    let lines = BufReader::new(stream).lines().take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
    let lines = lines.collect::<io::Result<Vec<_>>>()?;
    lines.into_iter().next().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

fn report_requests(mut stream: &TcpStream, sender: &Sender<String>) -> anyhow::Result<()> {
    loop {
        sender.send(read_head(stream)?)?;
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n")?;
    }
}
