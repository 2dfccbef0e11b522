//! The clients that run throughout: one overwrites keys, and one renews a lease.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::ensure;
use cluster::http;
use cluster::redis::{Connection, Reply};
use serde_json::json;
use types::Rng;

/// The writes of one pipeline.
pub(super) const BATCH: u64 = 100;

const LEASE_SECONDS: u64 = 10;
const PAUSE: Duration = Duration::from_millis(20);

/// What the clients share with the steps of the benchmark.
#[derive(Default)]
pub(super) struct Clients {
    /// Overwrites so far.
    pub(super) written: AtomicU64,
    /// The writer pauses when it has reached so many.
    pub(super) written_max: AtomicU64,
    pub(super) refused: AtomicU64,
    pub(super) is_over: AtomicBool,
}

impl Clients {
    /// Sets `keys` in one pipeline, and counts the errors.
    pub(super) fn set(
        &self,
        server: &mut Connection,
        keys: impl Iterator<Item = u64>,
        value: &str,
    ) -> anyhow::Result<()> {
        let names = Vec::from_iter(keys.map(|key| format!("key:{key:010}")));
        server.send(names.iter().map(|name| vec!["set", name, value]))?;
        for _ in &names {
            if let Reply::Error(error) = server.read()?
                && self.refused.fetch_add(1, Relaxed) == 0
            {
                eprintln!("the first refusal: {error}");
            }
        }
        Ok(())
    }

    /// Overwrites random keys, at most `rate` each second. It goes to the next member when its connection ends.
    pub(super) fn overwrite(&self, members: &[SocketAddr], keys: u64, value: &str, rate: f64) {
        let mut rng = Rng::new(1);
        for member in members.iter().cycle().take_while(|_| !self.is_over.load(Relaxed)) {
            let mut write = || {
                let mut server = Connection::to(*member)?;
                let mut due = Instant::now();
                while !self.is_over.load(Relaxed) {
                    if self.written.load(Relaxed) < self.written_max.load(Relaxed) {
                        self.set(&mut server, (0..BATCH).map(|_| rng.below(keys)), value)?;
                        self.written.fetch_add(BATCH, Relaxed);
                    }
                    due = (due + Duration::from_secs_f64(BATCH as f64 / rate)).max(Instant::now());
                    sleep(due.saturating_duration_since(Instant::now()));
                }
                anyhow::Ok(())
            };
            if let Err(error) = write() {
                eprintln!("the writer leaves {member}: {error}");
                sleep(PAUSE);
            }
        }
    }

    /// Renews an etcd lease at each member in turn. Fails if it is lost.
    pub(super) fn keep_lease(&self, members: &[SocketAddr]) -> anyhow::Result<()> {
        let lease = json!({ "ID": 1 });
        http::json(members[0], "POST /v3/lease/grant", &json!({ "ID": 1, "TTL": LEASE_SECONDS }))?;
        for member in members.iter().cycle().take_while(|_| !self.is_over.load(Relaxed)) {
            let is_answered = http::json(*member, "POST /v3/lease/keepalive", &lease).is_ok();
            sleep(if is_answered { Duration::from_secs(1) } else { PAUSE });
        }
        let left = http::json(members[0], "POST /v3/lease/timetolive", &lease)?;
        ensure!(left["TTL"].as_str().is_some_and(|seconds| seconds != "-1"), "the lease was lost: {left}");
        Ok(())
    }
}
