//! Large writes to a Redis keyspace of one shard on all running members, whose links have a rate.
//!
//! Each value must reach each member about once, and a member's backlog must drain at the rate that the load leaves free.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::redis::Connection;
use cluster::wait::{eventually, eventually_within};

const VALUE_BYTES: u64 = 50_000;
/// The load's share of a link.
const LOAD: f64 = 0.4;
/// How long a burst occupies one link. It crosses two within a request's timeout.
const BURST: Duration = Duration::from_millis(1500);
/// How far bytes and times may exceed what is needed.
const MARGIN: f64 = 1.5;
/// For a member to connect again, and to notice that it has caught up.
const GRACE: Duration = Duration::from_secs(5);

/// The links of a cluster: one to each member, which its peers share.
pub trait Links {
    /// The rate of each.
    fn bytes_per_second(&self) -> u64;
    /// The bytes that have gone to a member.
    fn received(&self, member: usize) -> u64;
    /// What goes to a member in this time without any write, and so is not counted.
    fn received_idle(&self, _member: usize, _time: Duration) -> u64 {
        0
    }
    /// What an archive's writer has read over the links so far, as it is stored.
    fn archived(&self) -> u64 {
        0
    }
    /// Breaks or mends the link to a member.
    fn set_down(&self, member: usize, is_down: bool);
}

/// Sends a burst through a follower, and returns a summary.
///
/// # Errors
/// Too many bytes were sent, or a write failed.
pub fn burst(cluster: &Cluster, keyspace: &str, links: &dyn Links) -> anyhow::Result<String> {
    let members = cluster.running().len();
    let follower = (eventually(|| cluster.leader_of(keyspace))? + 1) % members;
    let total = || (0..members).map(|member| links.received(member)).sum::<u64>();
    let count = (BURST.as_secs_f64() * links.bytes_per_second() as f64) as u64 / VALUE_BYTES;
    let mut clients =
        (0..count).map(|_| cluster.redis(keyspace, follower)).collect::<anyhow::Result<Vec<_>>>()?;
    let before = total();
    let archived = links.archived();
    let began = Instant::now();
    // One key, so that a later checkpoint holds little besides the backlog.
    clients.iter_mut().try_for_each(|client| client.send_lines(&[set("burst")]))?;
    let answered = clients.iter_mut().try_for_each(|client| client.read_text().map(drop));
    // Copies would still be on their way.
    thread::sleep(2 * BURST);
    let idle = (0..members).map(|member| links.received_idle(member, began.elapsed())).sum();
    // Once to the leader, and once to each follower.
    let needed = members as u64 * count * VALUE_BYTES;
    let summary = judge(
        "a burst",
        (total() - before).saturating_sub(idle),
        needed,
        links.archived().saturating_sub(archived),
    )?;
    answered.map(|()| summary)
}

/// Cuts a follower off under load, lets it catch up under the same load, and returns a summary.
///
/// # Errors
/// Too many bytes were sent, it took too long, or a write failed.
pub fn outage(
    cluster: &Cluster,
    keyspace: &str,
    links: &dyn Links,
    lasts: Duration,
) -> anyhow::Result<String> {
    let leader = eventually(|| cluster.leader_of(keyspace))?;
    let follower = (leader + 1) % cluster.running().len();
    let rate = links.bytes_per_second() as f64;
    let client = cluster.redis(keyspace, leader)?;
    let load = Load::default();
    thread::scope(|scope| {
        links.set_down(follower, true);
        let writer = scope.spawn(|| load.run(client, LOAD * rate));
        thread::sleep(lasts);
        let before = links.received(follower);
        let archived = links.archived();
        let needs = Duration::from_secs_f64(load.bytes() as f64 / ((1.0 - LOAD) * rate));
        links.set_down(follower, false);
        let healed = Instant::now();
        let allowed = needs.mul_f64(MARGIN) + GRACE;
        // A read is linearizable, so it succeeds only when the follower has nearly caught up.
        let drained =
            eventually_within(allowed, || cluster.redis(keyspace, follower)?.expect("exists load0", "1"));
        let took = healed.elapsed();
        load.is_over.store(true, Ordering::Relaxed);
        writer.join().ok().context("the load panicked")?.context("the load")?;
        thread::sleep(2 * BURST);
        // TCP also delivers what was sent during the outage.
        let idle = links.received_idle(follower, lasts + healed.elapsed());
        let received = (links.received(follower) - before).saturating_sub(idle);
        let sent = judge("an outage", received, load.bytes(), links.archived().saturating_sub(archived))?;
        let summary = format!("{sent}; the backlog took {took:.1?}, and needs {needs:.1?} at the spare rate");
        drained.with_context(|| summary.clone())?;
        ensure!(took <= allowed, summary);
        Ok(summary)
    })
}

#[derive(Default)]
struct Load {
    writes: AtomicU64,
    is_over: AtomicBool,
}

impl Load {
    fn run(&self, mut client: Connection, bytes_per_second: f64) -> anyhow::Result<()> {
        let began = Instant::now();
        while !self.is_over.load(Ordering::Relaxed) {
            client.expect(&set(&format!("load{}", self.writes.fetch_add(1, Ordering::Relaxed))), "OK")?;
            let due = Duration::from_secs_f64(self.bytes() as f64 / bytes_per_second);
            thread::sleep(due.saturating_sub(began.elapsed()));
        }
        Ok(())
    }

    fn bytes(&self) -> u64 {
        self.writes.load(Ordering::Relaxed) * VALUE_BYTES
    }
}

fn set(key: &str) -> String {
    format!("set {key} {}", "v".repeat(VALUE_BYTES as usize))
}

/// Far too few bytes would mean that the values have bypassed the links.
fn judge(stage: &str, sent: u64, needed: u64, archived: u64) -> anyhow::Result<String> {
    let surplus = sent.saturating_sub(needed);
    let ratio = (sent - archived.min(surplus)) as f64 / needed as f64;
    let summary = format!("after {stage}, {ratio:.2} times the {needed} bytes needed were sent");
    ensure!((1.0 / MARGIN..=MARGIN).contains(&ratio), summary);
    Ok(summary)
}
