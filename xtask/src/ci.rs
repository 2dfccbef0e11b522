//! The gate: what must hold before a change lands. It stops at the first step that fails, and says how long each
//! took.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;
use campaign::Campaign;
use consensus::FaultModel;
use protocols::ProtocolName;

use crate::command::{self, Profile, cargo};
use crate::{deny, docs, tasks};

/// Seeds of the simulator in one run of the gate for the protocol that is the default: more than ten times what the bug
/// bank's most elusive bug takes in the median.
const SIM_SEEDS: u64 = 10_000;

/// Seeds for each other protocol, most of whose code the default one shares.
const SIM_SEEDS_OTHERS: u64 = 4_000;

/// Seeds where replicas may lie: each takes ten times as long.
const SIM_SEEDS_BYZANTINE: u64 = 1_000;

/// Searches for each bug in one run of the gate. Enough to see that it is caught; the documented figures rest on more.
const BUGBANK_TRIES: &str = "5";

type Step = (&'static str, fn() -> anyhow::Result<()>);

/// In order of what they cost.
const STEPS: &[Step] = &[
    ("formatting", formatting),
    ("documents", docs::check),
    ("lints", lints),
    ("dependencies", deny::run),
    ("tests", tests),
    ("stories of bugs", stories),
    ("whole clusters", whole_clusters),
];

/// Runs all steps.
///
/// # Errors
/// The first that fails.
pub fn run() -> anyhow::Result<()> {
    // For the last step. Many tests wait, or use one processor.
    let _ahead = Profile::Quick.build_ahead(tasks::WHOLE)?;
    let mut took: Vec<(&str, Duration)> = Vec::new();
    let ended = STEPS.iter().try_for_each(|(name, step)| {
        println!("\n── {name}");
        let started = Instant::now();
        let ended = step();
        took.push((name, started.elapsed()));
        ended
    });
    println!("\n── {}", if ended.is_ok() { "all steps passed" } else { "the last of these failed" });
    for (name, time) in took {
        println!("{name:<15} {:>6.0} s", time.as_secs_f64());
    }
    ended
}

fn formatting() -> anyhow::Result<()> {
    cargo(&["fmt", "--all", "--check"])
}

fn lints() -> anyhow::Result<()> {
    cargo(&["clippy", "--workspace", "--all-targets", "--", "--deny", "warnings"])?;
    cargo(&[
        "clippy",
        "--package",
        "sim",
        "--all-targets",
        "--features",
        "planted",
        "--",
        "--deny",
        "warnings",
    ])
}

/// The README's command.
fn tests() -> anyhow::Result<()> {
    cargo(&["test", "--workspace"])
}

/// The tests that plant a bug and must see it.
fn stories() -> anyhow::Result<()> {
    let mut arguments = vec!["test", "--features", "sim/planted", "--package", "sim"];
    for package in ["storage", "kv", "consensus", "replica", "raft", "multipaxos", "vsr", "zab", "pbft"] {
        arguments.extend(["--package", package]);
    }
    cargo(&arguments)
}

/// Simulated and real ones at the same time: most of an end-to-end test is waiting, and what a simulation does depends on its seed alone.
/// So simulations take the time that nobody else wants.
fn whole_clusters() -> anyhow::Result<()> {
    // Before: two builds wait for each other.
    let (althing, bugbank) = (tasks::whole()?, tasks::bugbank_program()?);
    thread::scope(|scope| {
        let simulated = scope.spawn(|| {
            timed("simulation", || simulation(&althing))?;
            timed("bug bank", || in_the_background(&bugbank, &["3000", BUGBANK_TRIES]))
        });
        let tried = timed("end to end", end_to_end);
        simulated.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(tried)
    })
}

fn timed(name: &str, step: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let started = Instant::now();
    let ended = step();
    println!("\n── {name} took {:.0} s", started.elapsed().as_secs_f64());
    ended
}

fn in_the_background(program: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    command::run(Command::new("nice").args(["-n", "19"]).arg(program).args(arguments))
}

/// Seeds of every protocol. Each named site has to fire in some of them: else it is a claim that nobody tests.
fn simulation(althing: &Path) -> anyhow::Result<()> {
    let ledger = Profile::Quick.dir().join("gate.jsonl");
    fs::write(&ledger, "")?;
    let file = ledger.display().to_string();
    for protocol in ProtocolName::ALL {
        let seeds = match protocol.capabilities().fault {
            FaultModel::Byzantine => SIM_SEEDS_BYZANTINE,
            FaultModel::Crash if *protocol == ProtocolName::default() => SIM_SEEDS,
            FaultModel::Crash => SIM_SEEDS_OTHERS,
        };
        let count = seeds.to_string();
        let words = ["sim", "--protocol", protocol.name(), "--seeds", &count, "--buggify", "--ledger", &file];
        in_the_background(althing, &words)?;
    }
    let campaigns = campaign::read(&ledger)?;
    let quiet = quiet_everywhere(&campaigns);
    ensure!(quiet.is_empty(), "no seed of any protocol fired {}", quiet.join(", "));
    Ok(())
}

/// Named sites that none of the campaigns fired.
fn quiet_everywhere(campaigns: &[Campaign]) -> Vec<&str> {
    let Some((first, others)) = campaigns.split_first() else { return Vec::new() };
    let is_quiet = |site: &&String| others.iter().all(|it| it.quiet_sites.contains(site));
    first.quiet_sites.iter().filter(is_quiet).map(String::as_str).collect()
}

/// All suites with the default protocol, etcdctl's in secret; and where members may lie, in the clear and through the proxy.
fn end_to_end() -> anyhow::Result<()> {
    for suite in tasks::E2E_SUITES {
        if suite == "kubernetes" && !has_kubernetes() {
            println!("left out: {suite}, because micromamba cannot install its programs here");
            continue;
        }
        let secure = (suite == "etcdctl").then_some("--secure");
        tasks::e2e(&[Some(suite), secure].into_iter().flatten().map(str::to_owned).collect::<Vec<_>>())?;
    }
    tasks::e2e(&["etcdctl", "--consensus", "pbft", "--proxied"].map(str::to_owned))
}

/// Whether Kubernetes' programs can be had, which are built for conda-forge alone.
fn has_kubernetes() -> bool {
    let look =
        ["create", "--dry-run", "--yes", "--quiet", "--prefix", "target/none", "--channel", "conda-forge"];
    let found = Command::new("micromamba").args(look).arg("kubernetes-server").output();
    found.is_ok_and(|output| output.status.success())
}

#[cfg(test)]
mod tests {
    use campaign::{Begun, Kind};

    use super::*;

    #[test]
    fn a_site_has_to_fire_somewhere() {
        let campaign = |quiet: &[&str]| Campaign {
            quiet_sites: quiet.iter().map(|site| (*site).to_owned()).collect(),
            ..Campaign::ended(Kind::Sim, &Begun::now())
        };
        assert_eq!(quiet_everywhere(&[campaign(&["a", "b"]), campaign(&["b", "c"])]), ["b"]);
        assert!(quiet_everywhere(&[campaign(&["a"]), campaign(&[])]).is_empty());
    }
}
