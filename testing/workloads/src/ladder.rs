//! Checks that every moment of the continuous archive is one that the cluster has been in.
//!
//! One client writes step after step, each into the next of several keyspaces, and only after the last was acknowledged. So at any
//! moment the steps that exist are those up to some number. A restore with a later step and without an earlier one is no moment.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Client;
use cluster::wait::{eventually, until};
use types::Rng;

const KEYSPACES: [&str; 3] = ["ladder-a", "ladder-b", "ladder-c"];
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The client, while it writes.
pub struct Ladder {
    /// What the commands take for the archive, with their flag for its key.
    destination: String,
    begun_ms: u64,
    acknowledged: Arc<AtomicU64>,
    is_stopped: Arc<AtomicBool>,
    writer: JoinHandle<()>,
}

/// The flags of members that archive to `directory`.
pub fn flags(directory: &str) -> Vec<String> {
    let others = ["--backup-continuous", "--archive-interval=2s", "--backup-interval=20s"];
    [format!("--backup-to={directory}")].into_iter().chain(others.map(str::to_owned)).collect()
}

impl Ladder {
    /// Creates its keyspaces, and writes a step after each `pause`.
    ///
    /// # Errors
    /// The keyspaces cannot be created, or do not reach the archive.
    pub fn start(admin: &Client, destination: String, pause: Duration) -> anyhow::Result<Ladder> {
        for keyspace in KEYSPACES {
            admin.insist(&format!("keyspace create {keyspace}"), "already exists")?;
        }
        let created_ms = eventually(|| newest_ms(admin, &destination))?;
        let begun_ms = await_newer(admin, &destination, await_newer(admin, &destination, created_ms)?)?;
        let (acknowledged, is_stopped) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let (admin, steps, stop) = (admin.clone(), acknowledged.clone(), is_stopped.clone());
        let writer = std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                let step = steps.load(Ordering::Relaxed);
                match admin
                    .run(&format!("put {step} x --keyspace {}", KEYSPACES[step as usize % KEYSPACES.len()]))
                {
                    Ok(_) => steps.store(step + 1, Ordering::Relaxed),
                    Err(_) => std::thread::sleep(RETRY_DELAY),
                }
                std::thread::sleep(pause);
            }
        });
        Ok(Ladder { destination, begun_ms, acknowledged, is_stopped, writer })
    }

    /// Stops the client, verifies the archive, and restores its newest moment and `count` random ones. Returns a summary.
    ///
    /// # Errors
    /// The archive does not verify, lacks an acknowledged step, or has a moment that never was.
    pub fn check(self, admin: &Client, rng: &mut Rng, count: usize) -> anyhow::Result<String> {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.writer.join().ok().context("the client panicked")?;
        let (destination, acknowledged) = (&self.destination, self.acknowledged.load(Ordering::Relaxed));
        let stopped_ms = eventually(|| newest_ms(admin, destination))?;
        until("the archive has every acknowledged step", || {
            Ok(restore(admin, destination, newest_ms(admin, destination)?)?
                .is_some_and(|steps| steps >= acknowledged))
        })?;
        let (verified, mut restored) = (admin.run(&format!("snapshot verify {destination}"))?, Vec::new());
        for _ in 0..count {
            let time_ms = rng.between(self.begun_ms, stopped_ms);
            restored.extend(restore(admin, destination, time_ms)?.map(|steps| (time_ms, steps)));
        }
        restored.sort_unstable();
        ensure!(
            restored.is_sorted_by_key(|(_, steps)| *steps),
            "a later moment has fewer steps: {restored:?}"
        );
        Ok(format!("{acknowledged} steps, {} of {count} moments outside gaps; {verified}", restored.len()))
    }
}

/// The number of steps at a time; `None` if the archive says that it has a gap there.
fn restore(admin: &Client, destination: &str, time_ms: u64) -> anyhow::Result<Option<u64>> {
    let (mut steps, mut is_whole) = (BTreeSet::new(), true);
    let time = humantime::format_rfc3339_millis(std::time::UNIX_EPOCH + Duration::from_millis(time_ms));
    for keyspace in KEYSPACES {
        match admin.run(&format!(
            "snapshot restore {destination} --at {time} --keyspace {keyspace} --as ladder-copy"
        )) {
            Err(error) if format!("{error:#}").contains("is partial") => is_whole = false,
            outcome => drop(outcome?),
        }
        let keys = admin.run("get 0 --from-key --keys-only --keyspace ladder-copy");
        admin.insist("keyspace delete ladder-copy", "does not exist")?;
        steps.extend(keys?.split_whitespace().filter_map(|key| key.parse::<u64>().ok()));
    }
    let count = steps.len() as u64;
    let missing = (0..count).find(|step| !steps.contains(step)).filter(|_| is_whole);
    ensure!(
        missing.is_none(),
        "the moment {time} has step {:?}, and lacks the earlier step {missing:?}",
        steps.last()
    );
    Ok(is_whole.then_some(count))
}

fn newest_ms(admin: &Client, destination: &str) -> anyhow::Result<u64> {
    let list = admin.json(&format!("snapshot list {destination} --json"))?;
    let timeline = &list["timelines"][0];
    timeline["from_ms"].as_u64().and(timeline["to_ms"].as_u64()).context("the archive has no moment")
}

fn await_newer(admin: &Client, destination: &str, time_ms: u64) -> anyhow::Result<u64> {
    eventually(|| {
        Some(newest_ms(admin, destination)?)
            .filter(|newest| *newest > time_ms)
            .context("the archive does not go on")
    })
}
