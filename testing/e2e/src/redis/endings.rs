//! Ends connections in every planned way, and after a freeze, while an application keeps its books.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::redis::Connection;
use cluster::tools::Althing;
use cluster::wait::{eventually, until};
use rustix::process::Signal;
use types::sync::lock;

use super::members::{self, SECOND};

const WORKERS: usize = 12;
const PRODUCERS: usize = 3;

/// How many more jobs are delivered before each ending.
const PROGRESS: usize = 30;

const KILLS: usize = 10;

/// Before a client connects again.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

/// Long enough for a keep-alive to be due when the member wakes. That would accept a job for a client that has left.
const FREEZE: Duration = Duration::from_secs(5);

/// The books of a job queue.
#[derive(Default)]
struct Queue {
    acknowledged: Mutex<Vec<String>>,
    delivered: Mutex<Vec<String>>,
    is_done: AtomicBool,
}

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = members::start(althing, 3)?;
    let ports = cluster.ports("redis");
    let jobs = with_queue(&ports, |queue| {
        for member in cluster.all() {
            queue.await_progress()?;
            restart_gracefully(&mut cluster, member)?;
        }
        // This restarts every replica.
        cluster.admin().run("keyspace update redis --set reads=quorum")?;
        for port in ports.iter().cycle().take(KILLS) {
            queue.await_progress()?;
            Connection::open(*port)?.call("client kill name worker")?;
        }
        Ok(())
    })?;
    println!(
        "redis: none of {jobs} jobs is lost or doubled by a rolling restart, a new setting or CLIENT KILL"
    );
    pop_before_endless_script(&cluster)?;
    println!("redis: a popped job does not wait for the commands behind its pop");
    freeze(&cluster)?;
    println!("redis: a member that wakes runs no command whose client has left");
    Ok(())
}

/// A stop would close this connection in the end, and lose a reply that had not been sent.
fn pop_before_endless_script(cluster: &Cluster) -> anyhow::Result<()> {
    let (mut worker, mut other) = (cluster.redis("redis", 0)?, cluster.redis("redis", 0)?);
    for must_wait in [true, false] {
        if !must_wait {
            other.expect("lpush urgent job", "1")?;
        }
        worker.send_lines(&["brpop urgent 0", "eval while(true)do--[[]]end 0"])?;
        if must_wait {
            until("the worker waits", || Ok(other.info("blocked_clients")? == "1"))?;
            other.expect("lpush urgent job", "1")?;
        }
        let reply = worker.read_text().context("the job waits for the script")?;
        ensure!(reply == "urgent job", "the pop is answered with {reply}");
        eventually(|| other.expect("script kill", "OK"))?;
        ensure!(worker.read_text().is_err(), "the script was not killed");
    }
    Ok(())
}

/// The workers use a member that forwards, while each host of the shard restarts.
pub(super) fn run_forwarded(cluster: &mut Cluster, port: u16, hosts: &[usize]) -> anyhow::Result<()> {
    let jobs = with_queue(&[port], |queue| {
        hosts.iter().try_for_each(|host| {
            queue.await_progress()?;
            restart_gracefully(cluster, *host)?;
            members::wait_until_serving(&cluster.ports(SECOND))
        })
    })?;
    println!(
        "redis: none of {jobs} jobs is lost or doubled at a member without a replica when the hosts restart"
    );
    Ok(())
}

/// The workers use all members, while the shard changes to so many `replicas`, and each member in turn gives its replica away.
pub(super) fn run_moves(cluster: &Cluster, replicas: usize) -> anyhow::Result<()> {
    let jobs = with_queue(&cluster.ports(SECOND), |queue| {
        queue.await_progress()?;
        cluster.admin().run(&format!("keyspace update {SECOND} --replicas {replicas}"))?;
        cluster.nodes.iter().try_for_each(|node| {
            queue.await_progress()?;
            cluster.admin().run(&format!("members drain {}", node.name))?;
            cluster.admin().run(&format!("members undrain {}", node.name)).map(drop)
        })
    })?;
    println!("redis: none of {jobs} jobs is lost or doubled when a shard with --replicas {replicas} moves");
    Ok(())
}

fn restart_gracefully(cluster: &mut Cluster, member: usize) -> anyhow::Result<()> {
    let status = cluster.stop(member, Signal::TERM)?;
    ensure!(status.success(), "the member ended with {status}");
    members::restart(cluster, &[member])
}

/// Runs `endings` under load. Returns how many jobs were acknowledged, once each has been delivered exactly once.
fn with_queue(ports: &[u16], endings: impl FnOnce(&Queue) -> anyhow::Result<()>) -> anyhow::Result<usize> {
    let queue = &Queue::default();
    thread::scope(|scope| {
        for (number, &port) in ports.iter().cycle().take(PRODUCERS).enumerate() {
            let mut jobs = (0..).map(move |count| format!("{number}-{count}"));
            scope.spawn(move || queue.keep_connected(port, |it| queue.produce(it, &mut jobs)));
        }
        for &port in ports.iter().cycle().take(WORKERS) {
            scope.spawn(move || queue.keep_connected(port, |it| queue.work(it)));
        }
        let outcome = endings(queue);
        queue.is_done.store(true, Ordering::SeqCst);
        outcome
    })?;
    let left = Connection::open(ports[0])?.call("lrange jobs 0 -1")?;
    Connection::open(ports[0])?.call("del jobs")?;
    let acknowledged = lock(&queue.acknowledged);
    let delivered = lock(&queue.delivered);
    let mut found = BTreeSet::new();
    for job in delivered.iter().map(String::as_str).chain(left.split_whitespace()) {
        ensure!(found.insert(job), "the job {job} is doubled");
    }
    let lost = Vec::from_iter(acknowledged.iter().filter(|job| !found.contains(job.as_str())));
    ensure!(lost.is_empty(), "of {} acknowledged jobs, these are lost: {lost:?}", acknowledged.len());
    Ok(acknowledged.len())
}

impl Queue {
    fn keep_connected(&self, port: u16, mut client: impl FnMut(&mut Connection) -> anyhow::Result<()>) {
        while !self.is_done.load(Ordering::SeqCst) {
            if Connection::open(port).and_then(|mut it| client(&mut it)).is_err() {
                thread::sleep(RECONNECT_PAUSE);
            }
        }
    }

    fn produce(
        &self,
        connection: &mut Connection,
        jobs: &mut impl Iterator<Item = String>,
    ) -> anyhow::Result<()> {
        for job in jobs.take_while(|_| !self.is_done.load(Ordering::SeqCst)) {
            connection.call(&format!("lpush jobs {job}"))?;
            lock(&self.acknowledged).push(job);
        }
        Ok(())
    }

    fn work(&self, connection: &mut Connection) -> anyhow::Result<()> {
        connection.call("client setname worker")?;
        while !self.is_done.load(Ordering::SeqCst) {
            if let Some(job) = connection.call("brpop jobs 1")?.strip_prefix("jobs ") {
                lock(&self.delivered).push(job.to_owned());
            }
        }
        Ok(())
    }

    fn await_progress(&self) -> anyhow::Result<()> {
        let wanted = lock(&self.delivered).len() + PROGRESS;
        until("workers get jobs", || Ok(lock(&self.delivered).len() >= wanted))
    }
}

/// Clients leave a frozen leader: one with a command behind its wait, some that have just sent one, and one that it has not accepted yet.
fn freeze(cluster: &Cluster) -> anyhow::Result<()> {
    let leader = members::leader(cluster)?;
    let other = cluster.port("redis", (leader + 1) % 3);
    let mut clients = Vec::new();
    for _ in 0..4 {
        let mut client = cluster.redis("redis", leader)?;
        client.call("ping")?;
        clients.push(client);
    }
    clients[0].send_lines(&["brpop tasks 0", "set order pending"])?;
    let mut observer = cluster.redis("redis", leader)?;
    until("a client waits", || Ok(observer.info("blocked_clients")? == "1"))?;

    cluster.signal(leader, Signal::STOP)?;
    thread::sleep(FREEZE);
    clients[1].send_lines(&["set order pending"])?;
    clients[2].send_lines(&["brpop tasks 1"])?;
    clients[3].send_lines(&["multi", "set lock mine", "exec", "client id"])?;
    cluster.redis("redis", leader)?.send_lines(&["set lock mine nx"])?;
    drop(clients);
    eventually(|| Connection::open(other)?.call("set order paid"))?;
    Connection::open(other)?.call("lpush tasks one")?;
    cluster.signal(leader, Signal::CONT)?;

    // Its own writes follow whatever it had left to propose.
    eventually(|| cluster.redis("redis", leader)?.call("set awake 1"))?;
    until("the clients have gone", || {
        Ok(observer.info("blocked_clients")? == "0" && observer.info("connected_clients")? == "1")
    })?;
    observer.call("set awake 2")?;
    observer
        .expect("mget order lock", "paid nil")
        .and_then(|()| observer.expect("llen tasks", "1"))
        .context("after the freeze")
}
