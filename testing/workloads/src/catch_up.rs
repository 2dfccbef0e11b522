//! Checks that an archive or a mirror catches up over a narrow link after an outage, and sends each byte about once.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster::http;
use cluster::wait::{eventually, eventually_within};
use serde_json::json;
use types::Rng;

use crate::kv;

/// The share of the link that the writes need.
const LOAD_PERCENT: u32 = 40;
const WRITES_PER_SECOND: u32 = 4;
const SENT_RATIO_MAX: f64 = 1.25;
/// For the next attempt to connect.
const RECONNECT_DELAY: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// One outage under a steady load.
pub struct CatchUp<'a> {
    /// The member that takes the writes.
    pub member: SocketAddr,
    /// The link's rate.
    pub bytes_per_second: u64,
    /// How long it is down.
    pub outage: Duration,
    /// The lag that counts as caught up.
    pub lag_max: Duration,
    /// Takes the link down, or brings it up.
    pub set_down: &'a dyn Fn(bool),
    /// What the link has carried so far.
    pub sent_bytes: &'a dyn Fn() -> u64,
    /// How far the other end is behind.
    pub lag: &'a dyn Fn() -> anyhow::Result<Duration>,
}

impl CatchUp<'_> {
    /// Returns a summary.
    ///
    /// # Errors
    /// The backlog takes half as long again as the link's spare rate needs, or too many bytes are sent.
    pub fn check(&self) -> anyhow::Result<String> {
        eventually(|| self.is_within(self.lag_max))?;
        let sent_before = (self.sent_bytes)();
        let (member, rate) = (self.member, self.bytes_per_second * u64::from(LOAD_PERCENT) / 100);
        let is_stopped = AtomicBool::new(false);
        let (took, written) = std::thread::scope(|scope| {
            let writer = scope.spawn(|| write(member, rate, &is_stopped));
            let took = self.interrupt();
            is_stopped.store(true, Ordering::Relaxed);
            (took, writer.join())
        });
        let written = written.ok().context("the client panicked")??;
        let took = took?;
        let stopped = Instant::now();
        eventually(|| self.is_within(stopped.elapsed()))?;
        let ratio = ((self.sent_bytes)() - sent_before) as f64 / written as f64;
        let summary = format!(
            "caught up {took:.1?} after an outage of {:?}, and sent {ratio:.2} times the {written} bytes written",
            self.outage
        );
        ensure!((1.0..=SENT_RATIO_MAX).contains(&ratio), "it {summary}");
        Ok(summary)
    }

    /// Returns how long the backlog has taken.
    fn interrupt(&self) -> anyhow::Result<Duration> {
        sleep(self.lag_max);
        (self.set_down)(true);
        sleep(self.outage);
        ensure!(self.is_within(self.lag_max).is_err(), "the outage has left no backlog");
        (self.set_down)(false);
        let ended = Instant::now();
        let at_spare_rate = self.outage * LOAD_PERCENT / (100 - LOAD_PERCENT);
        let limit = at_spare_rate * 3 / 2 + RECONNECT_DELAY;
        eventually_within(limit, || self.is_within(self.lag_max))
            .with_context(|| format!("{limit:?} after the outage"))?;
        Ok(ended.elapsed())
    }

    fn is_within(&self, lag_max: Duration) -> anyhow::Result<()> {
        sleep(POLL_INTERVAL);
        let lag = (self.lag)()?;
        ensure!(lag <= lag_max, "it is {lag:.1?} behind");
        Ok(())
    }
}

/// The age of the newest moment in a member's archive.
///
/// # Errors
/// The member does not say; likewise below.
pub fn archive_lag(member: SocketAddr) -> anyhow::Result<Duration> {
    let newest = SystemTime::UNIX_EPOCH + seconds(member, "althing_archive_newest_timestamp_seconds")?;
    Ok(newest.elapsed().unwrap_or_default())
}

/// The age of the data that a member of a mirror serves.
pub fn mirror_lag(member: SocketAddr) -> anyhow::Result<Duration> {
    seconds(member, "althing_mirror_lag_seconds")
}

fn seconds(member: SocketAddr, metric: &str) -> anyhow::Result<Duration> {
    let value = http::samples(member, metric)?.pop().with_context(|| format!("there is no {metric}"))?;
    Ok(Duration::try_from_secs_f64(value)?)
}

/// Writes values that cannot be compressed, and returns their size.
fn write(member: SocketAddr, bytes_per_second: u64, is_stopped: &AtomicBool) -> anyhow::Result<u64> {
    let mut rng = Rng::new(1);
    let mut due = Instant::now();
    let mut written = 0;
    while !is_stopped.load(Ordering::Relaxed) {
        let words = 0..bytes_per_second / u64::from(WRITES_PER_SECOND) / 8;
        let value: Vec<u8> = words.flat_map(|_| rng.next_u64().to_le_bytes()).collect();
        let request = json!({ "key": kv::encode("catch-up"), "value": BASE64_STANDARD.encode(&value) });
        eventually(|| http::json(member, "POST /v3/kv/put", &request))?;
        written += value.len() as u64;
        due += Duration::from_secs(1) / WRITES_PER_SECOND;
        sleep(due.saturating_duration_since(Instant::now()));
    }
    Ok(written)
}
