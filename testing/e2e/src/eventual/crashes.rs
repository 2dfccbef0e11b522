//! Members are killed while clients write. Nothing acknowledged is lost, and no file shows what was written.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::ensure;
use cluster::Cluster;
use cluster::redis::Connection;
use cluster::tools::Althing;
use cluster::wait::{eventually, until};

use super::deployment::{CART, Deployment};
use crate::outages::{self, Outage, Phase, Suite};

const MARKER: &str = "plaintext-marker";

/// 32 bytes in base64.
const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

/// Acknowledged rounds between two faults.
const ROUNDS_BETWEEN: u64 = 100;

const SCHEDULE: [Outage; 3] = [Outage::Member(1), Outage::All(Duration::ZERO), Outage::All(Duration::ZERO)];

struct Crashes<'a> {
    cluster: &'a mut Cluster,
    /// Acknowledged so far, to all clients together.
    rounds: &'a AtomicU64,
}

/// What one client was told. In each round it sets a new key and increments the counter.
#[derive(Default)]
struct Ledger {
    keys: Vec<String>,
    increments: u64,
    attempted_increments: u64,
}

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let secrets = tempfile::tempdir()?;
    let key_file = secrets.path().join("key");
    fs::write(&key_file, KEY)?;
    let mut deployment =
        Deployment::start(althing, 3, &[format!("--encryption-key-file={}", key_file.display())])?;
    deployment.create(CART, "--quorum strict")?;

    let (ports, is_done, rounds) =
        (deployment.cluster.ports(CART), AtomicBool::new(false), AtomicU64::new(0));
    let ledgers = thread::scope(|scope| {
        let clients: Vec<_> =
            ports.iter().map(|port| scope.spawn(|| write(*port, &is_done, &rounds))).collect();
        let crashed = Crashes { cluster: &mut deployment.cluster, rounds: &rounds }.run();
        is_done.store(true, Ordering::Relaxed);
        crashed.map(|()| clients.into_iter().filter_map(|client| client.join().ok()).collect::<Vec<_>>())
    })?;
    ensure!(ledgers.len() == ports.len(), "a client panicked");

    // The last fault killed all members, and R + W > N: no repair has to be waited for.
    deployment.cluster.all().into_iter().try_for_each(|member| deployment.cluster.spawn(member))?;
    deployment.wait_for_side(CART, &deployment.cluster.all())?;
    let mut redis = eventually(|| {
        deployment.cluster.redis(CART, 0)?.call("ping").and_then(|_| deployment.cluster.redis(CART, 0))
    })?;
    let keys: Vec<&String> = ledgers.iter().flat_map(|ledger| &ledger.keys).collect();
    keys.iter().try_for_each(|key| redis.expect(&format!("get {key}"), MARKER))?;
    let total: u64 = redis.call("get counter")?.parse()?;
    let least: u64 = ledgers.iter().map(|ledger| ledger.increments).sum();
    let most: u64 = ledgers.iter().map(|ledger| ledger.attempted_increments).sum();
    ensure!(
        (least..=most).contains(&total),
        "the counter is {total}; {least} of {most} increments were acknowledged"
    );
    deployment.cluster.nodes.iter().try_for_each(|node| check_no_marker(&node.data_dir))?;
    println!(
        "eventual: {} acknowledged keys and {least} increments survived kill -9 of one member and, three times, of all",
        keys.len()
    );
    Ok(())
}

impl Crashes<'_> {
    /// Ends with a kill of all members, which stay down until the clients have stopped.
    fn run(mut self) -> anyhow::Result<()> {
        outages::run(&mut self, SCHEDULE)?;
        self.await_rounds()?;
        self.cluster.kill(&self.cluster.all())
    }

    fn await_rounds(&self) -> anyhow::Result<()> {
        let target = self.rounds.load(Ordering::Relaxed) + ROUNDS_BETWEEN;
        until("writes are acknowledged", || Ok(self.rounds.load(Ordering::Relaxed) >= target))
    }
}

impl Suite for Crashes<'_> {
    fn cluster(&mut self) -> &mut Cluster {
        self.cluster
    }

    fn check(&mut self, outage: Outage, phase: Phase) -> anyhow::Result<()> {
        match (outage, phase) {
            (_, Phase::Before) | (Outage::Member(_), Phase::Down) => self.await_rounds(),
            _ => Ok(()),
        }
    }

    /// The next kill may hit a member that is still starting.
    fn await_serving(&mut self, _members: &[usize]) -> anyhow::Result<()> {
        Ok(())
    }
}

fn write(port: u16, is_done: &AtomicBool, rounds: &AtomicU64) -> Ledger {
    let (mut ledger, mut number) = (Ledger::default(), 0);
    while !is_done.load(Ordering::Relaxed) {
        if let Ok(mut redis) = Connection::open(port) {
            while !is_done.load(Ordering::Relaxed) {
                number += 1;
                if ledger.round(&mut redis, format!("{MARKER}-{port}-{number}")).is_err() {
                    break;
                }
                rounds.fetch_add(1, Ordering::Relaxed);
            }
        }
        thread::sleep(Duration::from_millis(50));
    }
    ledger
}

impl Ledger {
    fn round(&mut self, redis: &mut Connection, key: String) -> anyhow::Result<()> {
        redis.call(&format!("set {key} {MARKER}"))?;
        self.keys.push(key);
        self.attempted_increments += 1;
        redis.call("incr counter")?;
        self.increments += 1;
        Ok(())
    }
}

fn check_no_marker(path: &Path) -> anyhow::Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| check_no_marker(&entry?.path()));
    }
    // A merge may have removed the file meanwhile.
    let contents = fs::read(path).unwrap_or_default();
    ensure!(!regex::bytes::Regex::new(MARKER)?.is_match(&contents), "{} holds plain text", path.display());
    Ok(())
}
