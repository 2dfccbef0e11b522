//! A cache that outgrows its smallest member takes every write, and shrinks to a lower limit while it is idle.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{bail, ensure};
use cluster::redis::{Connection, Reply};
use cluster::wait::eventually;

use crate::{Target, Workload, net, settings};

/// What a member of 128 MiB lets one keyspace have. Some member must be that small.
const SHARE_BYTES: u64 = 42 << 20;

/// `maxmemory` only bounds the cache while the small member is away.
const SETTINGS: &str = "config set maxmemory 56mb maxmemory-policy allkeys-lru";

/// `SETRANGE` makes the values, so that the log stays short.
const VALUE_BYTES: u64 = 300_000;
const PAUSE: Duration = Duration::from_millis(50);

/// The quota at the end.
const QUOTA_BYTES: u64 = 8 << 20;
const SHRINK_TIME: Duration = Duration::from_secs(30);

/// A client that keeps adding keys to the keyspace with this name.
pub struct Cache(pub &'static str);

/// What the client saw.
#[derive(Default)]
pub struct History {
    writes: u64,
    /// For want of memory.
    refusals: Vec<String>,
    /// The size at each member when the cache was full.
    full_bytes: Vec<u64>,
    /// The same, some time after its quota was lowered.
    idle_bytes: Vec<u64>,
}

impl History {
    fn write(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        self.writes += 1;
        connection.send_lines(&[format!("setrange k{} {VALUE_BYTES} x", self.writes)])?;
        match connection.read()? {
            Reply::Error(error) if error.starts_with("OOM") && !error.contains("disk") => {
                self.refusals.push(error)
            }
            Reply::Error(error) => bail!(error),
            _ => {}
        }
        Ok(())
    }
}

/// `DBSIZE` waits until the member has applied what was acknowledged.
fn used_memory(member: SocketAddr) -> anyhow::Result<u64> {
    let mut connection = net::redis(member)?;
    connection.call("dbsize")?;
    Ok(connection.info("used_memory")?.parse()?)
}

impl Workload for Cache {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let mut history = History::default();
        cluster.read_everywhere(self.0, |member| net::redis(member)?.call(SETTINGS))?;
        cluster.client(self.0, PAUSE, net::redis, |connection| history.write(connection));

        // The faults may have left it half empty.
        let first = cluster.addresses(self.0)[0];
        for _ in 0..SHARE_BYTES * 5 / 4 / VALUE_BYTES {
            std::thread::sleep(PAUSE);
            eventually(|| history.write(&mut net::redis(first)?))?;
        }
        history.full_bytes = cluster.read_everywhere(self.0, used_memory)?;

        let api = cluster.addresses("default")[0];
        eventually(|| settings::update(api, self.0, "quota-bytes", &QUOTA_BYTES.to_string()))?;
        for _ in 0..SHRINK_TIME.as_secs() {
            std::thread::sleep(Duration::from_secs(1));
            history.idle_bytes = cluster.read_everywhere(self.0, used_memory)?;
            if history.idle_bytes.iter().all(|bytes| *bytes <= QUOTA_BYTES) {
                break;
            }
        }
        // Otherwise doctor would rightly warn that it is above the quota.
        cluster.read_everywhere(self.0, |member| net::redis(member)?.call("config set maxmemory 0"))?;
        Ok(history)
    }

    fn check(History { writes, refusals, full_bytes, idle_bytes }: &History) -> anyhow::Result<String> {
        ensure!(refusals.is_empty(), "{} of {writes} writes were refused: {}", refusals.len(), refusals[0]);
        let is_near =
            |sizes: &[u64], limit: u64| sizes.iter().all(|bytes| (limit / 2..=limit).contains(bytes));
        ensure!(
            is_near(full_bytes, SHARE_BYTES),
            "the cache has {full_bytes:?} bytes, and its share is {SHARE_BYTES}"
        );
        ensure!(
            is_near(idle_bytes, QUOTA_BYTES),
            "the idle cache has {idle_bytes:?} bytes, and its quota is {QUOTA_BYTES}"
        );
        Ok(format!("none of {writes} writes was refused, and the cache kept to each limit"))
    }
}
