//! Redis' master is told to stop under a queue whose clients repeat nothing. None may see an error, and every job must arrive once.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::eventually;
use operator::Machines;
use rustix::process::Signal;
use workloads::net;

use super::{ARRIVAL, at_once};
use crate::scenario::await_replicas;
use crate::site::Site;

const WORKERS: u32 = 4;

/// Covers a pause of writes and the closing of idle connections.
const STOP_TIME: Duration = Duration::from_secs(6);

/// A client like redis-py. Before each command it looks whether its connection has ended, and then asks Sentinel for the master.
struct PooledClient<'a> {
    keyspace: &'a str,
    sentinels: &'a [SocketAddr],
    stream: Option<BufReader<TcpStream>>,
}

pub(super) fn stop_master(site: &mut Site, keyspace: &str) -> anyhow::Result<()> {
    await_replicas(&site.admin())?;
    let (ports, running) = (site.cluster.addresses(keyspace), site.cluster.running());
    let sentinels = Vec::from_iter(running.iter().map(|node| ports[*node]));
    let master = eventually(|| {
        let named = named_by(sentinels[0], keyspace)?;
        for sentinel in &sentinels {
            ensure!(named_by(*sentinel, keyspace)? == named, "the Sentinels disagree");
        }
        running.iter().copied().find(|node| ports[*node] == named).context("there is no master")
    })?;
    let other = *sentinels.iter().find(|port| **port != ports[master]).context("the master is alone")?;
    // With a listener, the old master pauses its writes.
    let mut listener = net::redis(other)?;
    listener.call("subscribe +switch-master")?;

    let is_done = AtomicBool::new(false);
    let (sent, received) = std::thread::scope(|scope| {
        let client = || PooledClient { keyspace, sentinels: &sentinels, stream: None };
        let is_done = &is_done;
        let producer = scope.spawn(move || client().produce(is_done));
        let workers = scope.spawn(move || at_once(WORKERS, |_| client().work(is_done)));
        sleep(10 * ARRIVAL);
        let stopped =
            site.signal(master, Signal::TERM).and_then(|()| watch_port(ports[master], other, keyspace));
        is_done.store(true, Ordering::SeqCst);
        let (sent, received) = (producer.join(), workers.join());
        stopped?;
        anyhow::Ok((sent.expect("a panic ends the run")?, received.expect("a panic ends the run")?))
    })?;

    let mut jobs = received.concat();
    for job in net::redis(other)?.call("lrange stopped 0 -1")?.split_whitespace() {
        jobs.push(job.parse()?);
    }
    jobs.sort_unstable();
    ensure!(jobs.iter().copied().eq(0..sent), "of {sent} jobs, these have outlived a planned stop: {jobs:?}");
    site.end(master, Signal::KILL)?;
    site.revive(master)?;
    await_replicas(&site.admin())
}

/// Follows a stopping master's port until its clients have had time to leave.
fn watch_port(master: SocketAddr, sentinel: SocketAddr, keyspace: &str) -> anyhow::Result<()> {
    let end = sim_env::now() + STOP_TIME;
    while sim_env::now() < end {
        let is_closed = TcpStream::connect(master).is_err();
        ensure!(
            !is_closed || named_by(sentinel, keyspace)? != master,
            "Sentinel names a port that has closed"
        );
        sleep(ARRIVAL / 10);
    }
    Ok(())
}

fn named_by(sentinel: SocketAddr, keyspace: &str) -> anyhow::Result<SocketAddr> {
    let answer = net::redis(sentinel)?.call(&format!("sentinel get-master-addr-by-name {keyspace}"))?;
    answer.replace(' ', ":").parse().with_context(|| format!("Sentinel answers {answer}"))
}

impl PooledClient<'_> {
    /// Returns how many jobs it has sent.
    fn produce(mut self, is_done: &AtomicBool) -> anyhow::Result<u64> {
        let mut sent = 0;
        while !is_done.load(Ordering::SeqCst) {
            let reply = self.call(&format!("lpush stopped {sent}")).context("a planned stop fails a push")?;
            ensure!(reply.starts_with(':'), "a push is answered with {reply:?}");
            sent += 1;
        }
        Ok(sent)
    }

    fn work(mut self, is_done: &AtomicBool) -> anyhow::Result<Vec<u64>> {
        let mut jobs = Vec::new();
        while !is_done.load(Ordering::SeqCst) {
            let reply = self.call("brpop stopped 5").context("a planned stop fails a pop")?;
            if reply != "*-1" {
                jobs.push(reply.parse().with_context(|| format!("a pop is answered with {reply:?}"))?);
            }
        }
        Ok(jobs)
    }

    /// Returns the last line of the reply.
    fn call(&mut self, command: &str) -> anyhow::Result<String> {
        // The simulated network sends the end of a stream apart from the last reply.
        sleep(ARRIVAL);
        let mut stream = match self.stream.take().filter(|stream| is_open(stream.get_ref())) {
            Some(stream) => stream,
            None => self.connect()?,
        };
        stream.get_mut().write_all(format!("{command}\r\n").as_bytes())?;
        let mut lines = (&mut stream).lines();
        let mut line = lines.next().context("the connection has ended")??;
        if line == "*2" {
            line = lines.nth(3).context("the reply is cut short")??;
        }
        self.stream = Some(stream);
        Ok(line)
    }

    fn connect(&self) -> anyhow::Result<BufReader<TcpStream>> {
        let master = self.sentinels.iter().find_map(|sentinel| named_by(*sentinel, self.keyspace).ok());
        let stream = net::connect(master.context("no Sentinel names a master")?)?;
        stream.set_read_timeout(Some(2 * STOP_TIME))?;
        Ok(BufReader::new(stream))
    }
}

fn is_open(mut stream: &TcpStream) -> bool {
    let read = stream.set_nonblocking(true).and_then(|()| stream.read(&mut [0]));
    read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) && stream.set_nonblocking(false).is_ok()
}
