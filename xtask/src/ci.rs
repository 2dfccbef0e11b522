//! The gate: what must hold before a change lands. It stops at the first step that fails, and says how long each
//! took. Tests go on if a simulation beside them fails; the gate then fails at their end.

use std::fmt;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;
use campaign::Campaign;
use consensus::FaultModel;
use protocols::ProtocolName;

use crate::command::{self, Background, Profile, cargo};
use crate::tasks::Simulator;
use crate::{deny, docs, tasks};

/// Seeds of the simulator in one run of the gate for the protocol that is the default: more than ten times what the bug
/// bank's most elusive bug takes in the median.
const SIM_SEEDS: u64 = 10_000;

/// Seeds for each other protocol, most of whose code the default one shares.
const SIM_SEEDS_OTHERS: u64 = 4_000;

/// Seeds where replicas may lie: each takes ten times as long.
const SIM_SEEDS_BYZANTINE: u64 = 1_000;

/// Seeds of each protocol that are also run by `althing` itself, whose simulator is not optimised here.
const SAME_SEEDS: &str = "4";

/// Searches for each bug in one run of the gate. Enough to see that it is caught; the documented figures rest on more.
const BUGBANK_TRIES: &str = "5";

/// Runs all steps.
///
/// # Errors
/// The first that fails.
pub fn run() -> anyhow::Result<()> {
    let (times, started) = (Times::default(), Instant::now());
    let ended = steps(&times);
    println!("\n── {}", if ended.is_ok() { "all steps passed" } else { "a step failed" });
    print!("{times}");
    println!("{:<38} {:>5} s", "from the first to the last", started.elapsed().as_secs());
    ended
}

/// Tests wait much of their time, and what a simulation does depends on its seed alone. So simulations take the time that tests leave.
fn steps(times: &Times) -> anyhow::Result<()> {
    times.step("formatting", || cargo(&["fmt", "--all", "--check"]))?;
    times.step("documents", docs::check)?;
    times.step("lints", lints)?;
    times.step("dependencies", deny::run)?;
    let althing = times.step("server", tasks::whole)?;
    let background = Background::default();
    thread::scope(|scope| {
        let simulated = scope.spawn(|| simulated(times, &althing, &background));
        // Suites first: they build nothing here, and so need not wait for the simulator's build. Then the README's command:
        // among its tests are those that plant a bug and must see it.
        let tested = end_to_end(times).and_then(|()| times.step("tests", || cargo(&["test", "--workspace"])));
        if tested.is_err() {
            background.cancel();
        }
        tested.and(simulated.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Without the bugs of the bank, as it is shipped, and with them: the tests of `sim` switch them on.
fn lints() -> anyhow::Result<()> {
    let clippy = |packages: &[&str]| {
        cargo(&[&["clippy", "--all-targets"], packages, &["--", "--deny", "warnings"]].concat())
    };
    clippy(&["--workspace", "--exclude", "sim"])?;
    clippy(&["--package", "sim"])
}

fn simulated(times: &Times, althing: &Path, background: &Background) -> anyhow::Result<()> {
    let Simulator { sim, bugbank } = times.step("meanwhile: simulator", Simulator::build)?;
    times.step("meanwhile: same without the bank", || same_worlds(&sim, althing))?;
    times.step("meanwhile: bug bank", || background.run(&bugbank, &["3000", BUGBANK_TRIES]))?;
    times.step("meanwhile: simulation", || simulation(&sim, background))
}

/// What the simulator finds with the bank compiled in, `althing` must replay without it.
fn same_worlds(sim: &Path, althing: &Path) -> anyhow::Result<()> {
    let file = sim.with_extension("hashes");
    for protocol in ProtocolName::ALL {
        let hashes = |command: &mut Command| {
            command.args(["--protocol", protocol.name(), "--seeds", SAME_SEEDS, "--buggify", "--hashes"]);
            command::run(command.arg(&file).stdout(Stdio::null()))?;
            let hashes = fs::read(&file)?;
            fs::remove_file(&file)?;
            anyhow::Ok(hashes)
        };
        let are_same = hashes(&mut Command::new(sim))? == hashes(Command::new(althing).arg("sim"))?;
        ensure!(are_same, "the feature `planted` changes worlds of {protocol} in which nothing is planted");
    }
    Ok(())
}

/// Seeds of every protocol. Each named site has to fire in some of them: else it is a claim that nobody tests.
fn simulation(sim: &Path, background: &Background) -> anyhow::Result<()> {
    let ledger = Profile::Simulator.dir().join("gate.jsonl");
    fs::write(&ledger, "")?;
    let file = ledger.display().to_string();
    for protocol in ProtocolName::ALL {
        let seeds = match protocol.capabilities().fault {
            FaultModel::Byzantine => SIM_SEEDS_BYZANTINE,
            FaultModel::Crash if *protocol == ProtocolName::default() => SIM_SEEDS,
            FaultModel::Crash => SIM_SEEDS_OTHERS,
        };
        let count = seeds.to_string();
        let words = ["--protocol", protocol.name(), "--seeds", &count, "--buggify", "--ledger", &file];
        background.run(sim, &words)?;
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
fn end_to_end(times: &Times) -> anyhow::Result<()> {
    let suite = |words: &[&str]| times.step(&format!("e2e {}", words.join(" ")), || tasks::suite(words));
    for name in tasks::E2E_SUITES {
        match name {
            "kubernetes" if !has_kubernetes() => {
                println!("left out: {name}, because micromamba cannot install its programs here");
            }
            "etcdctl" => suite(&[name, "--secure"])?,
            _ => suite(&[name])?,
        }
    }
    suite(&["etcdctl", "--consensus", "pbft", "--proxied"])
}

/// Whether Kubernetes' programs can be had, which are built for conda-forge alone.
fn has_kubernetes() -> bool {
    let look =
        ["create", "--dry-run", "--yes", "--quiet", "--prefix", "target/none", "--channel", "conda-forge"];
    let found = Command::new("micromamba").args(look).arg("kubernetes-server").output();
    found.is_ok_and(|output| output.status.success())
}

/// The steps that have ended: how long each took, and whether it passed.
#[derive(Default)]
struct Times(Mutex<Vec<(String, Duration, bool)>>);

impl Times {
    fn step<T>(&self, name: &str, step: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        println!("\n── {name}");
        let started = Instant::now();
        let ended = step();
        let mut steps = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        steps.push((name.to_owned(), started.elapsed(), ended.is_ok()));
        ended
    }
}

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let steps = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        steps.iter().try_for_each(|(name, time, passed)| {
            writeln!(f, "{name:<38} {:>5} s{}", time.as_secs(), if *passed { "" } else { "  did not pass" })
        })
    }
}

#[cfg(test)]
mod tests {
    use campaign::{Begun, Kind};

    use super::*;

    /// Scripts stand for the programs: each writes the hashes that it is asked for, and one has other ones for ZAB.
    #[test]
    fn a_world_that_differs_without_the_bank_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let program = |name: &str, zab_hash: u8| {
            let (draft, path) = (dir.path().join("draft"), dir.path().join(name));
            let hash = format!(r#"case "$*" in *"protocol zab"*) echo {zab_hash};; *) echo 0;; esac"#);
            fs::write(&draft, format!("#!/bin/sh\nfor file; do :; done\n{hash} > \"$file\"\n")).unwrap();
            // A file cannot be run while it is open for writing, as ours may be in a process that another test has just started.
            command::run(Command::new("install").args([&draft, &path])).unwrap();
            path
        };
        let sim = program("sim", 1);
        same_worlds(&sim, &program("same", 1)).unwrap();
        let error = same_worlds(&sim, &program("other", 2)).unwrap_err();
        assert!(error.to_string().contains("changes worlds of zab"), "{error}");
    }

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
