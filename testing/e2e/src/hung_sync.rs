//! While the sync of a busy keyspace hangs, its member still answers `PING`, reads another keyspace, and keeps leases alive.
//!
//! strace holds every sync of one member. It lets go only after the last of these requests has been answered, so the suite checks
//! order, not time. `cargo xtask bench peers hung-sync` shows how long the requests took.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::redis::Connection;
use cluster::tools::Althing;
use cluster::tracer::Tracer;
use cluster::wait::{PATIENCE, eventually, until};
use cluster::{Cluster, http};
use serde_json::{Value, json};

use crate::redis::members::{self, SECOND};

const HANG: Duration = Duration::from_secs(5);
/// Shorter than the hang, so that only renewals keep the lease alive.
const LEASE_TTL_SECONDS: u32 = 3;
const RENEW_EVERY: Duration = Duration::from_millis(250);
const PROBE_EVERY: Duration = Duration::from_millis(5);
/// A request that is not answered in this time is taken to wait for the sync.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
const WRITERS: usize = 48;
/// Rounds of all writers before the hang, so that the member treats the keyspace as busy.
const WARM_UP_ROUNDS: u64 = 100;
/// `leased`, in base64.
const LEASED_KEY: &str = "bGVhc2Vk";

const HOLD_SYNCS: [&str; 3] =
    ["--trace=fdatasync,fsync", "--inject=fdatasync,fsync:delay_enter=600s", "--decode-fds=path"];

/// Whose sync hangs. All clients talk to that member.
#[derive(Clone, Copy, Debug)]
pub enum Victim {
    /// The only member.
    Sole,
    /// The one of three members that leads the busy keyspace.
    Leader,
    /// One of the other two.
    Follower,
}

/// The requests from just before the hang to its end.
#[derive(Debug, Default)]
pub struct Answered {
    /// How many of each kind.
    pub count: u32,
    /// The longest `PING` on the busy keyspace's port.
    pub ping_max: Duration,
    /// The longest `GET` of the other keyspace.
    pub read_max: Duration,
}

/// Runs the suite.
///
/// # Errors
/// As [`observe`].
pub fn run(althing: &Althing) -> anyhow::Result<()> {
    for victim in [Victim::Sole, Victim::Leader, Victim::Follower] {
        let Answered { count, ping_max, read_max } = observe(althing, victim)?;
        println!(
            "{victim:?}: during a sync of {HANG:?}, {count} PINGs (the longest {ping_max:.1?}) and as many reads of \
             another keyspace ({read_max:.1?}) were answered, and the lease is alive"
        );
    }
    Ok(())
}

/// Starts a cluster, and lets a sync hang once.
///
/// # Errors
/// A request fails or waits for the sync, the lease is lost, no sync of the busy keyspace has hung, or writes do not resume.
pub fn observe(althing: &Althing, victim: Victim) -> anyhow::Result<Answered> {
    let cluster = members::start(althing, if matches!(victim, Victim::Sole) { 1 } else { 3 })?;
    members::create_second(&cluster, "--shards 1")?;
    cluster.admin().run("automation pause")?;
    let leader = cluster.leader_of("redis")?;
    let member = if matches!(victim, Victim::Follower) { (leader + 1) % 3 } else { leader };
    let scene =
        Scene { cluster: &cluster, member, rounds: AtomicU64::new(0), is_over: AtomicBool::new(false) };
    cluster.explain(scene.play()).with_context(|| format!("while the sync of the {victim:?} member hangs"))
}

struct Scene<'a> {
    cluster: &'a Cluster,
    member: usize,
    /// How often every writer has had a `SET` acknowledged.
    rounds: AtomicU64,
    is_over: AtomicBool,
}

impl Scene<'_> {
    fn play(&self) -> anyhow::Result<Answered> {
        self.cluster.redis(SECOND, self.member)?.call("set quiet value")?;
        let lease = self.etcd("lease/grant", &json!({ "TTL": LEASE_TTL_SECONDS }))?["ID"].take();
        self.etcd("kv/put", &json!({ "key": LEASED_KEY, "lease": lease }))?;
        thread::scope(|scope| {
            let renewer = scope.spawn(|| self.renew(&lease));
            scope.spawn(|| self.write());
            let answered = self.hang().and_then(|answered| {
                let found = self.etcd("kv/range", &json!({ "key": LEASED_KEY }))?;
                ensure!(found["count"] == "1", "the lease's key is gone");
                Ok(answered)
            });
            self.is_over.store(true, Ordering::Relaxed);
            let renewed = renewer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            renewed.and(answered)
        })
    }

    fn hang(&self) -> anyhow::Result<Answered> {
        let rounds = || self.rounds.load(Ordering::Relaxed);
        until("the writers do not start", || Ok(rounds() >= WARM_UP_ROUNDS))?;
        let synced_before = self.seconds_in_syncs()?;
        let answered = self.probe_while_syncs_are_held()?;
        until("the member does not report so long a sync of the busy keyspace", || {
            Ok(self.seconds_in_syncs()? - synced_before >= HANG.as_secs_f64())
        })?;
        let rounds_before = rounds();
        until("writes do not resume", || Ok(rounds() > rounds_before + 1))?;
        Ok(answered)
    }

    fn probe_while_syncs_are_held(&self) -> anyhow::Result<Answered> {
        let mut busy = self.connect("redis")?;
        let mut quiet = self.connect(SECOND)?;
        let trace = self.cluster.dir().join("syncs");
        let _held =
            Tracer::record(self.cluster.pid(self.member).context("it has ended")?, &HOLD_SYNCS, &trace)?;
        let attached = Instant::now();
        let mut hung_at: Option<Instant> = None;
        let mut answered = Answered::default();
        loop {
            let is_last = hung_at.is_some_and(|at| at.elapsed() >= HANG);
            answered.ping_max = answered.ping_max.max(timed(&mut busy, "ping", "PONG")?);
            answered.read_max = answered.read_max.max(timed(&mut quiet, "get quiet", "value")?);
            answered.count += 1;
            if is_last {
                return Ok(answered);
            }
            hung_at = hung_at.or_else(|| has_sync_of_keyspace(&trace).then(Instant::now));
            ensure!(hung_at.is_some() || attached.elapsed() < PATIENCE, "strace sees no sync of a keyspace");
            thread::sleep(PROBE_EVERY);
        }
    }

    /// Keeps the keyspace busy. A member whose disk hangs may refuse its writers, so they connect again.
    fn write(&self) {
        let until_refused = || {
            let mut writers =
                (0..WRITERS).map(|_| self.connect("redis")).collect::<anyhow::Result<Vec<_>>>()?;
            while !self.is_over.load(Ordering::Relaxed) {
                writers.iter_mut().try_for_each(|writer| writer.send_lines(&["set busy value"]))?;
                writers.iter_mut().try_for_each(|writer| writer.read_text().map(drop))?;
                self.rounds.fetch_add(1, Ordering::Relaxed);
            }
            anyhow::Ok(())
        };
        while until_refused().is_err() && !self.is_over.load(Ordering::Relaxed) {
            thread::sleep(RENEW_EVERY);
        }
    }

    fn renew(&self, lease: &Value) -> anyhow::Result<()> {
        while !self.is_over.load(Ordering::Relaxed) {
            let renewed = self.etcd("lease/keepalive", &json!({ "ID": lease }))?;
            ensure!(renewed["result"]["TTL"].is_string(), "the lease is lost: {renewed}");
            thread::sleep(RENEW_EVERY);
        }
        Ok(())
    }

    /// By the member's own account. The journal makes the syncs while several groups are busy.
    fn seconds_in_syncs(&self) -> anyhow::Result<f64> {
        let metrics = [
            "althing_group_log_sync_duration_seconds_sum{keyspace=\"redis\"",
            "althing_journal_sync_duration_seconds_sum",
        ];
        let sum = |metric| Ok(eventually(|| self.cluster.samples(self.member, metric))?.iter().sum::<f64>());
        metrics.into_iter().map(sum).sum()
    }

    fn connect(&self, keyspace: &str) -> anyhow::Result<Connection> {
        let stream = http::connect(self.cluster.nodes[self.member].address(keyspace))?;
        stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
        Ok(Connection::over(stream))
    }

    fn etcd(&self, path: &str, request: &Value) -> anyhow::Result<Value> {
        http::json(self.cluster.nodes[self.member].address("default"), &format!("POST /v3/{path}"), request)
    }
}

fn timed(connection: &mut Connection, command: &str, reply: &str) -> anyhow::Result<Duration> {
    let sent = Instant::now();
    connection.expect(command, reply).with_context(|| format!("`{command}` fails, or waits for the sync"))?;
    Ok(sent.elapsed())
}

/// Group 0 keeps its files elsewhere.
fn has_sync_of_keyspace(trace: &Path) -> bool {
    fs::read_to_string(trace).is_ok_and(|calls| calls.contains("/groups/") || calls.contains("/journal/"))
}
