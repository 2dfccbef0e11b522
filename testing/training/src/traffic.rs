//! When clients send: alone, at random times, or many at once.
//!
//! A turn is a number of operations, not a time, so a slow or busy machine trains as much as a fast one.

use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;
use cluster::wait::eventually;

use crate::clients::Connect;

const LONE: Pace = Pace { clients: 1, operations: 500, pause_mean: Duration::ZERO };
const RANDOM: Pace = Pace { clients: 6, operations: 80, pause_mean: Duration::from_millis(4) };
const BUSY: Pace = Pace { clients: 36, operations: 120, pause_mean: Duration::ZERO };

/// A request can fail when a leader changes, which must not fail the build.
const ATTEMPTS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// Arguments of `althing bench`, and the number of requests at scale 1.
const ETCD_LOADS: [(&str, u32); 7] = [
    ("put --clients 90 --value-size 150", 12_000),
    ("put --clients 1 --value-size 60", 1_000),
    ("mixed --clients 6 --conns 6 --reads 30 --rate 700 --value-size 900", 1_000),
    ("mixed --clients 40 --reads 60", 5_000),
    ("range --clients 40", 10_000),
    ("txn --clients 20", 2_000),
    ("watch-fanout --clients 30", 500),
];

/// Runs clients in turns. Its methods fail if a turn has a failed request in each of its attempts.
#[derive(Clone, Copy)]
pub struct Traffic {
    /// Multiplies every number of operations.
    pub scale: f64,
}

impl Traffic {
    pub fn scaled(self, factor: f64) -> Traffic {
        Traffic { scale: self.scale * factor }
    }

    /// Runs one kind of client at each pace. It uses all `servers`, so it reaches the leader and the followers.
    pub fn run(self, name: &str, servers: &[SocketAddr], connect: Connect) -> anyhow::Result<()> {
        let (started, share) = (Instant::now(), self.scaled(1.0 / servers.len() as f64));
        for &server in servers {
            eventually(|| connect(server)?()).with_context(|| format!("{name}: {server} does not serve"))?;
            retried(name, || share.run_turn(LONE, &[server], connect))?;
        }
        for pace in [RANDOM, BUSY] {
            retried(name, || self.run_turn(pace, servers, connect))?;
        }
        println!("  {name}: {:.1?}", started.elapsed());
        Ok(())
    }

    /// Runs etcd's gRPC clients, which `althing` has itself.
    pub fn run_etcd(self, althing: &Path, servers: &[SocketAddr]) -> anyhow::Result<()> {
        let endpoints: Vec<String> = servers.iter().map(ToString::to_string).collect();
        let (started, client) =
            (Instant::now(), cluster::Client::new(althing.to_owned(), endpoints.join(",")));
        for (load, requests) in ETCD_LOADS {
            let line = format!("bench {load} --key-space 500 --total {}", self.count(requests));
            retried("etcd", || client.run(&line))?;
        }
        println!("  etcd: {:.1?}", started.elapsed());
        Ok(())
    }

    fn run_turn(self, pace: Pace, servers: &[SocketAddr], connect: Connect) -> anyhow::Result<()> {
        thread::scope(|scope| {
            let start = |server| scope.spawn(move || self.run_client(pace, server, connect));
            let clients: Vec<_> = servers.iter().copied().cycle().take(pace.clients).map(start).collect();
            clients.into_iter().try_for_each(|client| client.join().ok().context("a client panicked")?)
        })
    }

    fn run_client(self, pace: Pace, server: SocketAddr, connect: Connect) -> anyhow::Result<()> {
        let mut operate = connect(server)?;
        (0..self.count(pace.operations)).try_for_each(|_| {
            thread::sleep(pace.pause_mean.mul_f64(rand::random_range(f64::EPSILON..1.0).ln().abs()));
            operate()
        })
    }

    fn count(self, unscaled: u32) -> u32 {
        (f64::from(unscaled) * self.scale).ceil() as u32
    }
}

#[derive(Clone, Copy)]
struct Pace {
    clients: usize,
    /// Of each client, at scale 1.
    operations: u32,
    /// Pauses are distributed exponentially, like those between independent arrivals.
    pause_mean: Duration,
}

fn retried<T>(name: &str, attempt: impl Fn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    for _ in 1..ATTEMPTS {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(error) => eprintln!("  {name}: repeating a turn that failed: {error:#}"),
        }
        thread::sleep(RETRY_DELAY);
    }
    attempt().with_context(|| format!("{name}: a turn failed {ATTEMPTS} times"))
}
