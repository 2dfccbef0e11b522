//! Checks that every moment of the continuous archive is one that the cluster has been in, at the time that it claims.
//!
//! One client writes step after step, each into the next of several keyspaces, and only after the last was acknowledged. So at any
//! moment the steps that exist are those up to some number. A restore with a later step and without an earlier one is no moment.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use cluster::wait::{PATIENCE, eventually, within};
use cluster::{Client, Cluster, http, items};
use serde_json::json;
use types::Rng;

use crate::{excuses, kv, net};

const KEYSPACES: [&str; 3] = ["ladder-a", "ladder-b", "ladder-c"];
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Each look at the archive starts a process.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The client, while it writes.
pub struct Ladder {
    /// What the commands take for the archive, with their flag for its key.
    destination: String,
    begun_ms: u64,
    /// Whether the members' clocks agree with this one throughout.
    has_true_clocks: bool,
    marks: Vec<Mark>,
    is_stopped: Arc<AtomicBool>,
    writer: JoinHandle<Vec<Step>>,
}

/// One write, by this machine's clock.
#[derive(Clone, Copy)]
struct Step {
    begun_ms: u64,
    /// `None` for a last step that never was.
    acknowledged_ms: Option<u64>,
}

/// A moment that the archive has listed, and so must restore.
struct Mark {
    /// It must have the steps that were acknowledged before this time.
    taken_ms: u64,
    listed_ms: u64,
}

/// What a restore has given.
#[derive(Debug)]
struct Restored {
    asked_ms: u64,
    /// The time that the restore has named.
    moment_ms: u64,
    steps: BTreeSet<usize>,
}

/// The flags of members that archive to `directory`.
pub fn flags(directory: &str) -> Vec<String> {
    let others = ["--backup-continuous", "--archive-interval=2s", "--backup-interval=20s"];
    [format!("--backup-to={directory}")].into_iter().chain(others.map(str::to_owned)).collect()
}

impl Ladder {
    /// Creates its keyspaces, and writes a step after each `pause`. The members' clocks must be right until it returns.
    ///
    /// # Errors
    /// The keyspaces cannot be created, or do not reach the archive.
    pub fn start(
        cluster: &Cluster,
        admin: &Client,
        destination: String,
        pause: Duration,
    ) -> anyhow::Result<Ladder> {
        for keyspace in KEYSPACES {
            admin.insist(&format!("keyspace create {keyspace}"), "already exists")?;
            // After an attempt that timed out, it can exist without ever having had a leader. The archive has nothing of it until then.
            eventually(|| admin.run(&format!("get 0 --from-key --keys-only --keyspace {keyspace}")))?;
        }
        let (begun_ms, is_stopped) =
            (await_newer(admin, &destination, now_ms())?, Arc::new(AtomicBool::new(false)));
        let (members, stop) =
            (cluster.addresses("default")[..cluster.initial_count()].to_vec(), is_stopped.clone());
        let writer = std::thread::spawn(move || climb(&members, pause, &stop));
        Ok(Ladder { destination, begun_ms, has_true_clocks: true, marks: Vec::new(), is_stopped, writer })
    }

    /// If a member's clock will be wrong, moments are not compared with the times of the steps.
    #[must_use]
    pub fn with_clock_faults(self, has_faults: bool) -> Ladder {
        Ladder { has_true_clocks: !has_faults, ..self }
    }

    /// Waits until the archive has a moment later than now. [`Ladder::check`] restores that one too, and accepts no gap there.
    ///
    /// # Errors
    /// The archive does not go on.
    pub fn mark(&mut self, admin: &Client) -> anyhow::Result<()> {
        let taken_ms = now_ms();
        self.marks.push(Mark { taken_ms, listed_ms: await_newer(admin, &self.destination, taken_ms)? });
        Ok(())
    }

    /// Lets the client end.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Stops the client, verifies the archive, and restores its newest moment, the marked ones and `count` random ones. Returns
    /// a summary.
    ///
    /// # Errors
    /// The archive does not verify, lacks an acknowledged step, or has a moment that never was.
    pub fn check(self, admin: &Client, rng: &mut Rng, count: usize) -> anyhow::Result<String> {
        self.stop();
        let (destination, history) =
            (&self.destination, self.writer.join().ok().context("the client panicked")?);
        let acknowledged = history.iter().filter(|step| step.acknowledged_ms.is_some()).count();
        let mut newest_ms = await_newer(admin, destination, 0)?;
        let last = within(PATIENCE, "the archive has every acknowledged step", || {
            newest_ms = await_newer(admin, destination, newest_ms)?;
            Ok(restore(admin, destination, newest_ms)?.filter(|last| last.steps.len() >= acknowledged))
        })?;
        let stopped_ms =
            history.last().filter(|_| self.has_true_clocks).map_or(newest_ms, |step| step.begun_ms);
        let (verified, mut moments) = (admin.run(&format!("snapshot verify {destination}"))?, vec![last]);
        for _ in 0..count {
            moments.extend(restore(admin, destination, rng.between(self.begun_ms, stopped_ms))?);
        }
        for mark in &self.marks {
            // A restore names the last change before the time, which can be earlier.
            let least = history
                .iter()
                .filter(|step| step.acknowledged_ms.is_some_and(|ms| ms < mark.taken_ms))
                .count();
            let restored = restore(admin, destination, mark.listed_ms)?.filter(|it| it.steps.len() >= least);
            let time = format_time(mark.listed_ms);
            moments.push(
                restored
                    .with_context(|| format!("the moment {time} is lost, or lacks some of {least} steps"))?,
            );
        }
        judge(&mut moments, self.has_true_clocks.then_some(&history[..]))?;
        let asked = count + self.marks.len();
        Ok(format!("{acknowledged} steps, {} of {asked} moments outside gaps; {verified}", moments.len() - 1))
    }
}

/// A step that fails is repeated at the next member.
fn climb(members: &[SocketAddr], pause: Duration, stop: &AtomicBool) -> Vec<Step> {
    let (mut history, mut failures) = (Vec::<Step>::new(), 0);
    while !stop.load(Ordering::Relaxed) {
        if history.last().is_none_or(|step| step.acknowledged_ms.is_some()) {
            history.push(Step { begun_ms: now_ms(), acknowledged_ms: None });
        }
        let step = history.len() - 1;
        if put(members[failures % members.len()], step).is_ok() {
            history[step].acknowledged_ms = Some(now_ms());
            std::thread::sleep(pause);
        } else {
            failures += 1;
            std::thread::sleep(RETRY_DELAY);
        }
    }
    history
}

fn put(member: SocketAddr, step: usize) -> anyhow::Result<()> {
    let keyspace = KEYSPACES[step % KEYSPACES.len()];
    let headers = format!("{}Grpc-Metadata-Althing-Keyspace: {keyspace}\r\n", net::authorization());
    let request = json!({ "key": kv::encode(&step.to_string()) });
    http::json_over(net::connect(member)?, "POST /v3/kv/put", &headers, &request).map(drop)
}

/// `history` is `None` if its times cannot be compared with the cluster's.
fn judge(moments: &mut [Restored], history: Option<&[Step]>) -> anyhow::Result<()> {
    moments.sort_by_key(|moment| moment.asked_ms);
    let mut earlier = 0;
    for Restored { asked_ms, moment_ms, steps } in &*moments {
        let (time, count) = (format_time(*asked_ms), steps.len());
        let missing = (0..count).find(|step| !steps.contains(step));
        ensure!(
            missing.is_none(),
            "the moment {time} has step {:?}, and lacks the earlier step {missing:?}",
            steps.last()
        );
        ensure!(
            moment_ms <= asked_ms,
            "a restore to {time} gave the later moment {}",
            format_time(*moment_ms)
        );
        ensure!(count >= earlier, "the moment {time} has {count} steps, and an earlier one has {earlier}");
        earlier = count;
        if let Some(history) = history {
            let least =
                history.iter().filter(|step| step.acknowledged_ms.is_some_and(|ms| ms < *moment_ms)).count();
            let most = history.iter().filter(|step| step.begun_ms <= *moment_ms).count();
            ensure!(
                (least..=most).contains(&count),
                "the moment {time} has {count} steps, and not {least} to {most}"
            );
        }
    }
    Ok(())
}

/// `None` if the archive says that it has a gap there, or that the clock has shown the time twice.
fn restore(admin: &Client, destination: &str, asked_ms: u64) -> anyhow::Result<Option<Restored>> {
    // One at a time: with all services running, the members have room for only one more group.
    let copies = KEYSPACES.map(|keyspace| copy(admin, destination, keyspace, asked_ms));
    let Some(copies) = copies.into_iter().collect::<anyhow::Result<Option<Vec<_>>>>()? else {
        return Ok(None);
    };
    Ok(copies.into_iter().reduce(|all, one| Restored { steps: &all.steps | &one.steps, ..all }))
}

fn copy(
    admin: &Client,
    destination: &str,
    keyspace: &str,
    asked_ms: u64,
) -> anyhow::Result<Option<Restored>> {
    let (time, name) = (format_time(asked_ms), format!("{keyspace}-copy"));
    let said = match admin
        .run(&format!("snapshot restore {destination} --at {time} --keyspace {keyspace} --as {name}"))
    {
        Err(error) if format!("{error:#}").contains("is partial") => {
            excuses::grant("a restore is refused", "a gap in the archive");
            None
        }
        Err(error) if format!("{error:#}").contains("clock was set back") => {
            excuses::grant("a restore is refused", "a clock was set back");
            return Ok(None);
        }
        outcome => Some(outcome?),
    };
    let keys = eventually(|| admin.run(&format!("get 0 --from-key --keys-only --keyspace {name}")))?;
    admin.insist(&format!("keyspace delete {name}"), "does not exist")?;
    let Some(said) = said else { return Ok(None) };
    let moment = humantime::parse_rfc3339(said.split(' ').nth(1).context("the restore names no moment")?)?;
    let steps = keys.split_whitespace().filter_map(|key| key.parse().ok()).collect();
    Ok(Some(Restored { asked_ms, moment_ms: millis(moment), steps }))
}

/// The archive's newest moment, once that is later than `time_ms`.
fn await_newer(admin: &Client, destination: &str, time_ms: u64) -> anyhow::Result<u64> {
    eventually(|| {
        std::thread::sleep(POLL_INTERVAL);
        let list = admin.json(&format!("snapshot list {destination} --json"))?;
        let ends =
            items(&list["timelines"]).filter_map(|it| it["from_ms"].as_u64().and(it["to_ms"].as_u64()));
        ends.max().filter(|newest_ms| *newest_ms > time_ms).context("the archive does not go on")
    })
}

fn now_ms() -> u64 {
    millis(SystemTime::now())
}

fn millis(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

fn format_time(time_ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time_ms)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_has_the_steps_of_its_time_and_no_hole() {
        let history = [10, 20, 30].map(|begun_ms| Step { begun_ms, acknowledged_ms: Some(begun_ms + 5) });
        let holds = |moment_ms, steps: &[usize]| {
            judge(
                &mut [Restored { asked_ms: 28, moment_ms, steps: steps.iter().copied().collect() }],
                Some(&history),
            )
            .is_ok()
        };
        assert!(holds(22, &[0]) && holds(22, &[0, 1]) && holds(26, &[0, 1]));
        assert!(!holds(22, &[1]) && !holds(26, &[0]) && !holds(26, &[0, 1, 2]) && !holds(29, &[0, 1]));
    }
}
