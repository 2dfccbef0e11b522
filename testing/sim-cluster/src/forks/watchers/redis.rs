//! As a client-side cache: reads a key with tracking on, and again after an invalidation or on a new connection.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use workloads::net;

use super::connection::{Client, Connection};
use super::{NAME, Protocol};

/// Covers an election in the keyspace that takes the name. It is below the time-outs of the port and of the client.
const READ_TIME_MAX: Duration = Duration::from_secs(6);
/// Short, so that a read arrives while the old shard is gone and the port does not know yet.
const READ_PAUSE: Duration = Duration::from_millis(5);

pub const PROTOCOL: Protocol = Protocol {
    name: "Redis",
    port: "redis",
    write: |member, text| net::redis(member)?.expect(&format!("set {NAME} {text}"), "OK"),
    read,
    watch: |client| client.run(&mut |connection| track(client, connection)),
};

fn read(member: SocketAddr) -> anyhow::Result<String> {
    let mut stream = net::connect(member)?;
    stream.write_all(format!("GET {NAME}\r\n").as_bytes())?;
    read_value(&mut BufReader::new(stream))
}

fn track(client: &Client, mut connection: Connection<'_>) -> anyhow::Result<()> {
    connection.stream.write_all(b"HELLO 3\r\nCLIENT TRACKING ON\r\n")?;
    let mut reader = BufReader::new(connection);
    while read_line(&mut reader)? != "+OK" {}
    loop {
        reader.get_mut().stream.write_all(format!("GET {NAME}\r\n").as_bytes())?;
        client.set_copy(read_value(&mut reader)?);
        // An invalidation ends with the key, or with null for all keys.
        while ![NAME, "_"].contains(&&*read_line(&mut reader)?) {}
    }
}

/// Does `work` while a client reads at each member. Each read must be answered soon, if only with an error.
pub fn read_during(members: &[SocketAddr], work: &dyn Fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let is_over = AtomicBool::new(false);
    let longest_wait = |member: SocketAddr| {
        let (mut longest, mut connection) = (Duration::ZERO, None);
        while !is_over.load(Ordering::Relaxed) {
            let started = Instant::now();
            let mut open = connection.take().or_else(|| net::redis(member).ok());
            if open.as_mut().is_some_and(|open| open.call(&format!("get {NAME}")).is_ok()) {
                connection = open;
            }
            longest = longest.max(started.elapsed());
            sleep(READ_PAUSE);
        }
        longest
    };
    std::thread::scope(|scope| {
        let readers = Vec::from_iter(members.iter().map(|member| scope.spawn(|| longest_wait(*member))));
        let outcome = work();
        is_over.store(true, Ordering::Relaxed);
        for reader in readers {
            let longest = reader.join().ok().context("a reader panicked")?;
            ensure!(longest < READ_TIME_MAX, "a read has waited {longest:?} while its keyspace was replaced");
        }
        outcome
    })
}

fn read_value(reader: &mut dyn BufRead) -> anyhow::Result<String> {
    match &*read_line(reader)? {
        "_" | "$-1" => Ok(String::new()),
        length if length.starts_with('$') => read_line(reader),
        other => bail!("GET was answered with {other}"),
    }
}

fn read_line(reader: &mut dyn BufRead) -> anyhow::Result<String> {
    let mut line = String::new();
    ensure!(reader.read_line(&mut line)? > 0, "the connection has closed");
    ensure!(!line.starts_with('-'), "{line}");
    Ok(line.trim_end().to_owned())
}
