//! A log gives the same bytes on every CPU: on x86-64, on x86-64 without FMA, and on aarch64 in an emulator.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::{self, Althing};
use cluster::wait::{self, eventually};

use crate::redis::members::wait_until_serving;

/// Makes glibc choose the functions for a CPU without fused multiply-add.
const WITHOUT_FMA: (&str, &str) = ("GLIBC_TUNABLES", "glibc.cpu.hwcaps=-FMA,-FMA4,-AVX2");

const SCRIPT: &str = include_str!("../../../crates/machines/recordings/src/scenarios/numbers.lua");
const SCRIPT_RUNS: u32 = 200;

/// Replicas compare their digests after this many entries.
const AUDIT_ENTRIES: u32 = 1 << 16;

/// Replicas repeat an undecided comparison several times in this span.
const COMPARISON_TIME: Duration = Duration::from_secs(10);

/// The members of the mixed cluster.
const NATIVE: usize = 0;
const BASELINE: usize = 1;
const EMULATED: usize = 2;

/// `e2e cpu-replay`.
#[derive(Debug, clap::Args)]
pub struct ReplayOptions {
    /// The program `recordings`
    #[arg(long, value_name = "FILE")]
    recordings: PathBuf,
    /// A program that runs its build for aarch64
    #[arg(long, value_name = "FILE")]
    aarch64: PathBuf,
    /// How long to generate and replay logs, after those of the releases
    #[arg(long, default_value_t = 10)]
    minutes: u64,
}

/// Replays the releases' logs, and then generated logs, on each CPU.
///
/// # Errors
/// An entry's replies or digest differ, or this CPU has no FMA.
pub fn replay(options: &ReplayOptions) -> anyhow::Result<()> {
    require_fma()?;
    let releases = tools::scripts_dir().join("../../crates/machines/recordings/recorded");
    for release in fs::read_dir(&releases).with_context(|| format!("cannot read {}", releases.display()))? {
        let release = release?;
        let summary = replay_on_each_cpu(options, &release.path())?;
        print!("ok: release {}: {summary}", release.file_name().display());
    }
    let end = Instant::now() + Duration::from_secs(60 * options.minutes);
    for seed in (1_u64..).take_while(|_| Instant::now() < end) {
        let scratch = tempfile::tempdir()?;
        let logs = scratch.path().join("logs");
        tools::run(Command::new(&options.recordings).args(["--generate", &seed.to_string()]).arg(&logs))?;
        let summary = replay_on_each_cpu(options, &logs)
            .with_context(|| format!("the logs of `recordings --generate {seed} DIRECTORY`"))?;
        print!("ok: seed {seed}: {summary}");
    }
    Ok(())
}

/// Returns the line that the replays print.
fn replay_on_each_cpu(options: &ReplayOptions, logs: &Path) -> anyhow::Result<String> {
    let replay = |program: &mut Command| tools::run(program.arg("--replay").arg(logs));
    let native = replay(&mut Command::new(&options.recordings)).context("on x86-64")?;
    let baseline = replay(Command::new(&options.recordings).envs([WITHOUT_FMA])).context("without FMA")?;
    let emulated = replay(&mut Command::new(&options.aarch64)).context("on aarch64")?;
    ensure!(
        native == baseline && native == emulated,
        "the replays say {:?}",
        [&native, &baseline, &emulated]
    );
    Ok(native)
}

/// Runs generated scripts on a cluster with one member on each CPU, and writes until the replicas compare their digests.
///
/// # Errors
/// A replica diverges or skips the audit, or this CPU has no FMA.
pub fn audit(althing: &Althing, aarch64: &Path) -> anyhow::Result<()> {
    require_fma()?;
    let mut cluster =
        Cluster::plan(althing, 3)?.with_ports(&["redis"])?.with_flags(&["--election-timeout=5000"]);
    cluster.spawn(NATIVE)?;
    cluster.spawn_with(BASELINE, &[WITHOUT_FMA])?;
    cluster.set_binary(aarch64);
    cluster.spawn(EMULATED)?;
    cluster.explain(run_scripts(&cluster).and_then(|()| pass_audit(&cluster)))
}

fn run_scripts(cluster: &Cluster) -> anyhow::Result<()> {
    wait_until_serving(&cluster.ports("redis"))?;
    eventually(|| cluster.admin().run("upgrade finalize"))?;
    eventually(|| cluster.admin().run(&format!("move-leader {} --keyspace redis", cluster.name(NATIVE))))?;
    let mut writer = cluster.redis("redis", NATIVE)?;
    for seed in (1..=SCRIPT_RUNS).map(|seed| seed.to_string()) {
        writer.send([vec!["eval", SCRIPT, "1", &seed, &seed, "true"]])?;
        let results = writer.read_text()?;
        for member in [BASELINE, EMULATED] {
            let stored = eventually(|| cluster.redis("redis", member)?.call(&format!("get {seed}")))?;
            let difference = stored.lines().zip(results.lines()).find(|(stored, result)| stored != result);
            ensure!(stored == results, "{} differs in seed {seed}: {difference:?}", cluster.name(member));
        }
    }
    println!("ok: all members store the same results of {SCRIPT_RUNS} generated scripts");
    Ok(())
}

fn pass_audit(cluster: &Cluster) -> anyhow::Result<()> {
    let mut writer = cluster.redis("redis", NATIVE)?;
    for entry in 0..AUDIT_ENTRIES {
        writer.call("incrbyfloat sum 0.1")?;
        // A member that fell far behind would be sent the leader's state, instead of computing its own.
        if entry.is_multiple_of(256) {
            wait_until_serving(&cluster.ports("redis"))?;
        }
    }
    let count = |member, name: &str| {
        cluster.samples(member, &format!("althing_group_state_{name}_total{{keyspace=\"redis\""))
    };
    for member in cluster.all() {
        wait::until("a replica has computed no digest", || Ok(count(member, "audits")? == [1.0]))?;
    }
    std::thread::sleep(COMPARISON_TIME);
    for member in cluster.all() {
        ensure!(count(member, "mismatches")? == [0.0], "{} found another digest", cluster.name(member));
    }
    println!("ok: each replica computed its digest at slot {AUDIT_ENTRIES}, and found no other");
    Ok(())
}

fn require_fma() -> anyhow::Result<()> {
    let cpu = fs::read_to_string("/proc/cpuinfo").context("cannot read /proc/cpuinfo")?;
    ensure!(cpu.split_whitespace().any(|flag| flag == "fma"), "this CPU has no FMA to hide");
    Ok(())
}
