//! Three members with the largest Redis keyspace that their memory admits, through all routine work, under steady overwrites.
//!
//! It fails if a write is refused, or a key or a lease is lost.

mod clients;
mod gauges;

use std::fs;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::tools::AlthingArgs;
use cluster::{Cluster, Identity, free_ports, wait};
use rustix::process::Signal;

use self::clients::{BATCH, Clients};
use crate::{machine, usage};

const KEYSPACE: &str = "redis";

/// One keyspace may have 7/8 of the memory for keyspaces. The fill stops just below.
const FILLED_SHARE: f64 = 0.875 * 0.98;

/// A checkpoint is due when the log has the size of the last one. A member leaves at this share of that, so one falls late in its absence.
const LEAVING_SHARE: f64 = 0.89;

/// What the log holds for a write besides its value.
const WRITE_OVERHEAD_BYTES: u64 = 24;

const STEP_TIMEOUT: Duration = Duration::from_secs(600);

/// The allocator returns freed memory within this time.
const SETTLE_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, clap::Args)]
pub struct Flags {
    #[command(flatten)]
    althing: AlthingArgs,
    /// Each member's memory limit, as a multiple of 2 GiB
    #[arg(long, default_value_t = 1.0)]
    size: f64,
    /// The size of each value
    #[arg(long, default_value_t = 1_000)]
    value_bytes: usize,
    /// The share of the keys that is overwritten each second, in percent
    #[arg(long, default_value_t = 1.5)]
    overwritten: f64,
}

struct Run<'a> {
    cluster: &'a mut Cluster,
    clients: &'a Clients,
    keys: u64,
    write_bytes: u64,
    filled_bytes: u64,
    /// Of the current step.
    peak_bytes: u64,
}

pub fn run(flags: &Flags) -> anyhow::Result<()> {
    ensure!(
        flags.size >= 0.05 && flags.overwritten > 0.0,
        "--size must be at least 0.05, and --overwritten above 0"
    );
    let althing = flags.althing.find()?;
    println!("{}\n{}\n", Identity::of(&althing.binary)?, machine::measure()?);
    let limit_mib = (flags.size * 2048.0) as u64;
    let limits =
        [format!("--memory-limit={limit_mib}MiB"), format!("--quota-backend-bytes={}", limit_mib << 20)];
    let mut cluster = Cluster::plan(&althing, 3)?.with_flags(&limits).with_ports(&[KEYSPACE])?.started()?;
    let outcome = measure(&mut cluster, flags);
    cluster.explain(outcome)
}

fn measure(cluster: &mut Cluster, flags: &Flags) -> anyhow::Result<()> {
    let clients = Clients { written_max: u64::MAX.into(), ..Clients::default() };
    let value = "v".repeat(flags.value_bytes);
    let (redis, etcd) = (cluster.addresses(KEYSPACE), cluster.addresses("default"));
    let write_bytes = value.len() as u64 + WRITE_OVERHEAD_BYTES;
    let mut run = Run { cluster, clients: &clients, keys: 0, write_bytes, filled_bytes: 0, peak_bytes: 0 };
    run.fill(&value)?;
    let keys = run.keys;
    std::thread::scope(|scope| {
        scope.spawn(|| clients.overwrite(&redis, keys, &value, keys as f64 * flags.overwritten / 100.0));
        let lease = scope.spawn(|| clients.keep_lease(&etcd));
        let outcome = run.steps();
        clients.is_over.store(true, Relaxed);
        outcome.and(lease.join().expect("it does not panic"))
    })?;
    let refused = clients.refused.load(Relaxed);
    println!(
        "{refused} of {} writes were refused, and the lease was kept.",
        keys + clients.written.load(Relaxed)
    );
    ensure!(refused == 0, "writes were refused");
    Ok(())
}

impl Run<'_> {
    fn fill(&mut self, value: &str) -> anyhow::Result<()> {
        self.until_all_serve()?;
        let allowed: f64 = self.cluster.samples(0, "althing_memory_keyspace_limit_bytes")?.iter().sum();
        let mut server = self.cluster.redis(KEYSPACE, 0)?;
        let mut used = 0;
        while (used as f64) < allowed * FILLED_SHARE {
            // Each round stays well within the room that is left below the allowance.
            for _ in 0..(allowed as u64 / 256 / (BATCH * self.write_bytes)).max(1) {
                self.clients.set(&mut server, self.keys..self.keys + BATCH, value)?;
                self.keys += BATCH;
            }
            ensure!(self.clients.refused.load(Relaxed) == 0, "the fill was refused at {} MiB", used >> 20);
            used = server.info("used_memory")?.parse::<u64>()?;
        }
        self.until_all_serve()?;
        std::thread::sleep(SETTLE_TIME);
        self.take_peak()?;
        self.filled_bytes = self.take_peak()?;
        println!(
            "{} keys count as {} MiB. A member then takes {} MiB.\n",
            self.keys,
            used >> 20,
            self.filled_bytes >> 20
        );
        Ok(())
    }

    fn steps(&mut self) -> anyhow::Result<()> {
        println!(
            "| Step | Seconds | Writes/s | Peak memory | ÷ after the fill | Disk at its end |\n|---|---|---|---|---|---|"
        );
        self.step("Audit", Run::audit)?;
        let sent = self.step("Checkpoints, and an absence", Run::absence)?;
        self.step("Backup", Run::back_up)?;
        self.step("Rolling restart", Run::restart_each)?;
        self.step("New member", Run::add_member)?;
        println!("\n{sent}");
        Ok(())
    }

    fn step<T>(&mut self, name: &str, work: fn(&mut Self) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let (started, written) = (Instant::now(), self.clients.written.load(Relaxed));
        let result = work(self).with_context(|| format!("in the step {name:?}"))?;
        let (peak, seconds) = (self.take_peak()?, started.elapsed().as_secs_f64());
        let disks = self
            .cluster
            .nodes
            .iter()
            .map(|node| gauges::files(&node.data_dir).iter().map(|(_, bytes)| bytes).sum());
        println!(
            "| {name} | {seconds:.0} | {:.0} | {} MiB | {:.2} | {} MiB |",
            (self.clients.written.load(Relaxed) - written) as f64 / seconds,
            peak >> 20,
            peak as f64 / self.filled_bytes as f64,
            disks.fold(0, u64::max) >> 20
        );
        Ok(result)
    }

    /// Adds entries until every member has finished another audit. Each `WATCH` is one.
    fn audit(&mut self) -> anyhow::Result<()> {
        let series = format!("althing_group_state_audits_total{{keyspace=\"{KEYSPACE}\"");
        let audits = |member| anyhow::Ok(self.cluster.samples(member, &series)?.iter().sum::<f64>());
        let before = [audits(0)?, audits(1)?, audits(2)?];
        let mut server = self.cluster.redis(KEYSPACE, self.cluster.leader_of(KEYSPACE)?)?;
        let watches = ["watch age"; 1_000];
        wait::closely(STEP_TIMEOUT, "no audit has ended", || {
            server.send_lines(&watches)?;
            watches.iter().try_for_each(|_| server.read_text().map(drop))?;
            Ok((audits(0)? > before[0] && audits(1)? > before[1] && audits(2)? > before[2]).then_some(()))
        })
    }

    /// A follower misses an eighth of the data. Writes pause while it catches up, so that all traffic is for it. Describes that traffic.
    fn absence(&mut self) -> anyhow::Result<String> {
        let leader = self.cluster.leader_of(KEYSPACE)?;
        let files = gauges::files(&self.cluster.nodes[leader].data_dir);
        let (checkpoint, _) = files
            .iter()
            .find(|(path, _)| path.ends_with("checkpoint"))
            .context("the leader has no checkpoint")?;
        let unfinished = checkpoint.with_extension("new");
        let saved_at = || fs::metadata(checkpoint)?.modified();
        let until_saved = || wait::until("a checkpoint does not end", || Ok(!unfinished.exists()));
        until_saved()?;
        let earlier = saved_at()?;
        wait::closely(STEP_TIMEOUT, "no checkpoint begins", || {
            Ok((unfinished.exists() || saved_at()? != earlier).then_some(()))
        })?;
        self.write_and_pause((self.keys as f64 * LEAVING_SHARE) as u64)?;

        let absent = (leader + 1) % 3;
        self.stop(absent)?;
        let earlier = saved_at()?;
        let missed = self.write_and_pause(self.keys / 8)? * self.write_bytes;
        until_saved()?;
        let checkpoints = if saved_at()? == earlier { "no" } else { "a" };
        let before = gauges::loopback_bytes()?;
        self.cluster.restart(&[absent])?;
        self.until_serves(absent)?;
        let sent = gauges::loopback_bytes()? - before;
        self.clients.written_max.store(u64::MAX, Relaxed);
        let ratio = sent as f64 / missed as f64;
        Ok(format!(
            "A member that missed {} MiB and {checkpoints} checkpoint was sent {ratio:.2} times as much.",
            missed >> 20
        ))
    }

    fn back_up(&mut self) -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        self.cluster
            .admin()
            .run(&format!("snapshot save --all {}/backup", directory.path().display()))
            .map(drop)
    }

    fn restart_each(&mut self) -> anyhow::Result<()> {
        for member in self.cluster.all() {
            self.stop(member)?;
            self.cluster.restart(&[member])?;
            self.until_all_serve()?;
        }
        Ok(())
    }

    fn add_member(&mut self) -> anyhow::Result<()> {
        let joiner = self.cluster.plan_joiner(free_ports(1)?[0])?;
        self.cluster.join(joiner, 0, "")?;
        wait::within(STEP_TIMEOUT, "the new member gets no vote", || {
            Ok(self.cluster.voters(KEYSPACE, 0)?.concat().contains(&joiner).then_some(()))
        })?;
        self.until_all_serve()
    }

    /// Returns how many were written.
    fn write_and_pause(&self, writes: u64) -> anyhow::Result<u64> {
        let Clients { written, written_max, .. } = self.clients;
        let before = written.load(Relaxed);
        written_max.store(before + writes, Relaxed);
        wait::closely(STEP_TIMEOUT, "the writes do not end", || {
            Ok(Some(written.load(Relaxed) - before).filter(|count| *count >= writes))
        })
    }

    fn stop(&mut self, member: usize) -> anyhow::Result<()> {
        self.peak_bytes = self.take_peak()?;
        self.cluster.stop(member, Signal::TERM).map(drop)
    }

    fn until_all_serve(&self) -> anyhow::Result<()> {
        self.cluster.running().into_iter().try_for_each(|member| self.until_serves(member))
    }

    /// Waits until a member's own replica has caught up, and has every key.
    fn until_serves(&self, member: usize) -> anyhow::Result<()> {
        let series = format!("althing_group_catching_up{{keyspace=\"{KEYSPACE}\"");
        let count_keys = || self.cluster.redis(KEYSPACE, member)?.call("dbsize");
        let keys = wait::eventually(|| {
            // The metrics are long, and would count as traffic of the catch-up. So a short request waits first.
            count_keys()?.parse::<u64>()?;
            ensure!(self.cluster.samples(member, &series)? == [0.0], "a replica has not caught up");
            count_keys()
        })?;
        ensure!(
            keys == self.keys.to_string(),
            "{} has {keys} of {} keys",
            self.cluster.name(member),
            self.keys
        );
        Ok(())
    }

    /// The highest memory of any member since the last call.
    fn take_peak(&mut self) -> anyhow::Result<u64> {
        let earlier = std::mem::take(&mut self.peak_bytes);
        usage::pids(self.cluster)
            .into_iter()
            .try_fold(earlier, |peak, pid| Ok(peak.max(gauges::take_peak_bytes(pid)?)))
    }
}
