//! What a freeze and a rolling restart do to the writes of each protocol.

mod no_quorum;
mod protocols;
mod zookeeper;

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::tools::Althing;
use cluster::wait::{until, until_ok};
use cluster::{Cluster, http};
use rustix::process::Signal;

use self::protocols::{PROTOCOLS, Protocol};

/// Long enough to be noticed, and shorter than any request's time limit, which would also keep a write from running.
const FREEZE: Duration = Duration::from_millis(1500);

const CLIENTS_PER_COUNTER: usize = 6;

/// Runs the suite.
///
/// # Errors
/// If a check fails.
pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = Cluster::plan(althing, 3)?
        .with_ports(&["redis", "memcached", "zookeeper", no_quorum::PORT])?
        .started()?;
    cluster.admin().run("keyspace create system")?;
    let outcome = bulk_load(&cluster)
        .and_then(|()| freezes(&cluster))
        .and_then(|()| closed_without_giving_up(&cluster))
        .and_then(|()| closed_without_a_write(&cluster));
    cluster.explain(outcome)?;
    let outcome = rolling_restart(&mut cluster).and_then(|()| no_quorum::run(&mut cluster));
    cluster.explain(outcome)
}

fn bulk_load(cluster: &Cluster) -> anyhow::Result<()> {
    const COUNT: usize = 3000;
    until_written(cluster, 0, "first")?;
    let mut stream = http::connect(cluster.nodes[0].address("memcached"))?;
    let increments = "incr loaded 1 noreply\r\n".repeat(COUNT);
    write!(stream, "set loaded 0 0 1 noreply\r\n0\r\n{increments}incr loaded 0\r\n")?;
    stream.shutdown(Shutdown::Write)?;
    let reply = std::io::read_to_string(stream)?;
    ensure!(reply == format!("{COUNT}\r\n"), "a bulk load of {COUNT} increments ended with {reply:?}");
    println!("a bulk load that closes its sending side at a healthy member runs");
    Ok(())
}

/// Freezes each member in turn, and so each keyspace's leader.
fn freezes(cluster: &Cluster) -> anyhow::Result<()> {
    for member in cluster.all() {
        let key = |protocol: &Protocol, kind: &str| format!("{}-{kind}-{member}", protocol.name);
        until_written(cluster, member, &format!("before-{member}"))?;
        let mut opened = Vec::new();
        for protocol in &PROTOCOLS {
            opened.push(until_ok("cannot connect", || protocol.open(cluster, member))?);
        }

        cluster.signal(member, Signal::STOP)?;
        // The signal takes effect a moment after it is sent.
        sleep(FREEZE / 5);
        let mut kept_open = Vec::new();
        for (protocol, opened) in PROTOCOLS.iter().zip(opened) {
            let mut queued = http::connect(cluster.nodes[member].address(protocol.port))?;
            queued.write_all(&(protocol.greeting)())?;
            kept_open.extend(protocol.abandon(opened, &key(protocol, "opened"))?);
            kept_open.extend(protocol.abandon(queued, &key(protocol, "queued"))?);
        }
        sleep(FREEZE);
        cluster.signal(member, Signal::CONT)?;

        // An abandoned write would have been proposed before these.
        until_written(cluster, member, &format!("after-{member}"))?;
        let mut ran = Vec::new();
        for protocol in &PROTOCOLS {
            for key in [key(protocol, "opened"), key(protocol, "queued")] {
                if until_ok("cannot read", || protocol.has(cluster, member, &key))? {
                    ran.push(key);
                }
            }
        }
        ensure!(ran.is_empty(), "{} ran abandoned writes after a freeze: {ran:?}", cluster.name(member));
    }
    println!(
        "no port runs an abandoned write after a freeze, on an open connection or from the accept queue"
    );
    Ok(())
}

/// Each client closes its sending side at a frozen member. Only the write that asks for a reply may be dropped.
fn closed_without_giving_up(cluster: &Cluster) -> anyhow::Result<()> {
    let send = |port: &str, request: &str| {
        let mut stream = http::connect(cluster.nodes[0].address(port))?;
        stream.write_all(request.as_bytes())?;
        stream.shutdown(Shutdown::Write)?;
        anyhow::Ok(stream)
    };
    let exchanges = [
        ("memcached", "set unasked 0 0 3 noreply\r\nran\r\nget unasked\r\n", "VALUE unasked 0 3\r\nran"),
        ("memcached", "set asked 0 0 3\r\nran\r\n", "SERVER_ERROR the write was dropped"),
        ("memcached", "version\r\n", "VERSION"),
        (
            "redis",
            "CLIENT REPLY OFF\r\nINCR unasked\r\nCLIENT REPLY ON\r\nGET unasked\r\n",
            "+OK\r\n$1\r\n1\r\n",
        ),
        ("redis", "PING\r\n", "+PONG"),
        ("zookeeper", "ruok\n", "imok"),
        ("default", "GET /version HTTP/1.1\r\nhost: localhost\r\n\r\n", "HTTP/1.1 200"),
    ];

    cluster.signal(0, Signal::STOP)?;
    sleep(FREEZE / 5);
    let streams = exchanges.map(|(port, request, _)| send(port, request));
    let given_up = send("redis", "PING\r\nINCR asked\r\nCLIENT REPLY ON\r\nPING\r\n");
    sleep(FREEZE);
    cluster.signal(0, Signal::CONT)?;

    for (stream, (_, request, expected)) in streams.into_iter().zip(exchanges) {
        let reply = std::io::read_to_string(stream?)?;
        ensure!(reply.starts_with(expected), "after a freeze, {request:?} is answered with {reply:?}");
    }
    let reply = std::io::read_to_string(given_up?)?;
    ensure!(reply == "+PONG\r\n", "a dropped write, or what follows it, is answered: {reply:?}");
    println!("probes are answered after a freeze, and writes that ask for no reply run");
    Ok(())
}

/// A subscription goes through the log, but it is no write that its client could have given up on.
fn closed_without_a_write(cluster: &Cluster) -> anyhow::Result<()> {
    let signal_others = |signal| (1..3).try_for_each(|member| cluster.signal(member, signal));
    let mut stream = http::connect(cluster.nodes[0].address("redis"))?;
    signal_others(Signal::STOP)?;
    sleep(FREEZE / 5);
    stream.write_all(b"SUBSCRIBE news\r\nUNSUBSCRIBE news\r\nQUIT\r\n")?;
    stream.shutdown(Shutdown::Write)?;
    sleep(FREEZE);
    signal_others(Signal::CONT)?;
    let reply = std::io::read_to_string(stream)?;
    ensure!(reply.ends_with("+OK\r\n"), "after an election, a subscriber is answered with {reply:?}");
    println!(
        "a client that has closed its sending side, and has sent no write, is answered after an election"
    );
    Ok(())
}

/// Writes through every protocol as a client that stays. That also shows that the abandoned writes are valid, and would be found.
fn until_written(cluster: &Cluster, member: usize, name: &str) -> anyhow::Result<()> {
    for protocol in &PROTOCOLS {
        let key = format!("{}-{name}", protocol.name);
        let mut attempts = Vec::new();
        until_ok(&format!("cannot write {key}"), || {
            let mut stream = protocol.open(cluster, member)?;
            stream.write_all(&(protocol.write)(&key))?;
            attempts.push(stream);
            ensure!(protocol.has(cluster, member, &key)?, "it is missing");
            Ok(())
        })?;
    }
    Ok(())
}

/// A counter, and the increments that its clients have been told of.
struct Counter {
    protocol: &'static str,
    addresses: Vec<SocketAddr>,
    /// Connects, and returns a function that adds one and returns the new value.
    connect: fn(SocketAddr) -> anyhow::Result<Increment>,
    answered: AtomicU64,
}

type Increment = Box<dyn FnMut() -> anyhow::Result<u64>>;

fn rolling_restart(cluster: &mut Cluster) -> anyhow::Result<()> {
    let mut cache = http::connect(cluster.nodes[0].address("memcached"))?;
    cache.write_all(b"set counter 0 0 1\r\n0\r\nquit\r\n")?;
    ensure!(std::io::read_to_string(cache)? == "STORED\r\n", "cannot create the counter");
    zookeeper::Session::open(cluster.nodes[0].address("zookeeper"))?.create("counter")?;
    let counter = |protocol, connect| Counter {
        protocol,
        addresses: cluster.addresses(protocol),
        connect,
        answered: AtomicU64::new(0),
    };
    let counters = [counter("memcached", memcached_counter), counter("zookeeper", zookeeper_counter)];

    let is_done = AtomicBool::new(false);
    scope(|threads| {
        for counter in &counters {
            for first in 0..CLIENTS_PER_COUNTER {
                let is_done = &is_done;
                threads.spawn(move || counter.count(first, is_done));
            }
        }
        let restarted = cluster.all().into_iter().try_for_each(|member| restart(cluster, member, &counters));
        is_done.store(true, Ordering::Relaxed);
        restarted
    })?;

    for Counter { protocol, addresses, connect, answered } in counters {
        let value = until_ok("cannot connect", || connect(addresses[0]))?()?;
        let answered = answered.into_inner() + 1;
        ensure!(value == answered, "the {protocol} counter is {value} after {answered} answered increments");
        println!("{answered} {protocol} increments add up through a rolling restart");
    }
    Ok(())
}

fn restart(cluster: &mut Cluster, member: usize, counters: &[Counter]) -> anyhow::Result<()> {
    cluster.althing(member).run("members can-stop --wait 60s")?;
    for Counter { answered, .. } in counters {
        let before = answered.load(Ordering::Relaxed);
        until("a counter stands still", || Ok(answered.load(Ordering::Relaxed) > before))?;
    }
    let status = cluster.stop(member, Signal::TERM)?;
    ensure!(status.success(), "{} stopped with {status}", cluster.name(member));
    cluster.restart(&[member])
}

impl Counter {
    /// After an error it goes on at the next member, as a client that retries does.
    fn count(&self, first: usize, is_done: &AtomicBool) {
        for address in self.addresses.iter().cycle().skip(first) {
            match (self.connect)(*address) {
                Ok(mut increment) => {
                    while !is_done.load(Ordering::Relaxed) && increment().is_ok() {
                        self.answered.fetch_add(1, Ordering::Relaxed);
                    }
                }
                Err(_) => sleep(Duration::from_millis(20)),
            }
            if is_done.load(Ordering::Relaxed) {
                return;
            }
        }
    }
}

fn memcached_counter(address: SocketAddr) -> anyhow::Result<Increment> {
    let mut stream = BufReader::new(http::connect(address)?);
    Ok(Box::new(move || {
        stream.get_mut().write_all(b"incr counter 1\r\n")?;
        let mut line = String::new();
        stream.read_line(&mut line)?;
        line.trim_end().parse().with_context(|| format!("the reply is {line:?}"))
    }))
}

fn zookeeper_counter(address: SocketAddr) -> anyhow::Result<Increment> {
    let mut session = zookeeper::Session::open(address)?;
    Ok(Box::new(move || session.raise_version("counter")))
}
