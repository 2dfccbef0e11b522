//! The simulator's share of the gate and of the full checks.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::ensure;
use report::campaign::Campaign;

use crate::builds::{ALTHING, RELEASE, SIM};
use crate::command;

/// The consensus protocols, the default first. A test compares them with the server's, so that this program need not compile those.
pub const PROTOCOLS: [&str; 5] = ["raft", "zab", "vsr", "multipaxos", BYZANTINE];
const BYZANTINE: &str = "pbft";

/// For the development build, where a seed takes over ten times as long. [`SOME`] starts with the same seeds.
const FEW: SeedBudget =
    SeedBudget { default_protocol: 30, other_protocols: 15, byzantine: 4, algorithms: 10 };

const SOME: SeedBudget =
    SeedBudget { default_protocol: 500, other_protocols: 300, byzantine: 200, algorithms: 100 };

/// For the default protocol, more than ten times the median that the bug bank's most elusive bug needs.
const MANY: SeedBudget =
    SeedBudget { default_protocol: 10_000, other_protocols: 4_000, byzantine: 1_000, algorithms: 2_000 };

/// A run with `--narrow` varies much less from seed to seed.
const SEEDS_PER_NARROW_SEED: u64 = 75;

/// Seeds of each protocol whose traces are compared between two builds.
const COMPARED_SEEDS: &str = "4";

/// What the simulator runs besides consensus. `2pc-classic`, `3pc-classic` and `locks-unfenced` are left out: they are there to fail.
pub const ALGORITHMS: &[&str] = &[
    "2pc",
    "3pc",
    "swim",
    "pow",
    "redis",
    "zookeeper",
    "eventual",
    "locks",
    "saga",
    "saga-queue",
    "balancer",
    "archive",
    "queue",
    "tx-recovery",
];

/// Attacks on proof of work, with enough seeds to tell the exact chance of a double spend from the whitepaper's.
const ATTACKS: &[&str] = &[
    "--attack double-spend --attacker-share 0.1 --confirmations 3 --seeds 20000",
    "--attack double-spend --attacker-share 0.3 --confirmations 5 --seeds 10000",
    "--attack double-spend --attacker-share 0.3 --confirmations 10 --seeds 5000",
    "--attack selfish --attacker-share 0.4 --gamma 0 --seeds 200",
    "--attack selfish --attacker-share 0.4 --gamma 0.5 --seeds 200",
    "--attack selfish --attacker-share 0.4 --gamma 1 --seeds 200",
];

/// How many seeds each protocol runs.
struct SeedBudget {
    /// For the default protocol.
    default_protocol: u64,
    /// For each other crash-tolerant protocol; they share most of their code with the default one.
    other_protocols: u64,
    /// For a Byzantine protocol, whose seeds take ten times as long.
    byzantine: u64,
    /// For each of [`ALGORITHMS`].
    algorithms: u64,
}

/// # Errors
/// A seed violates an invariant.
pub fn check_few_seeds() -> anyhow::Result<()> {
    run_seeds(&ALTHING.path(), &["sim"], &FEW).map(drop)
}

/// # Errors
/// A seed violates an invariant.
pub fn check_some_seeds() -> anyhow::Result<()> {
    run_seeds(&SIM.path(), &[], &SOME).map(drop)
}

/// Also checks that every buggify point fired in some campaign: one that never fires tests nothing.
///
/// # Errors
/// A seed violates an invariant, or a point did not fire.
pub fn check_many_seeds() -> anyhow::Result<()> {
    let campaigns = run_seeds(&SIM.path(), &[], &MANY)?;
    let points = never_fired(&campaigns);
    ensure!(points.is_empty(), "no seed of any protocol fired {}", points.join(", "));
    Ok(())
}

/// Runs the budget of every protocol, and returns one campaign for each consensus protocol.
fn run_seeds(program: &Path, subcommand: &[&str], budget: &SeedBudget) -> anyhow::Result<Vec<Campaign>> {
    let ledger = tempfile::NamedTempFile::new()?;
    let sim = |protocol: &str, seeds: u64| {
        let mut command = Command::new(program);
        command.args(subcommand).args(["--protocol", protocol, "--seeds", &seeds.to_string()]);
        command
    };
    for protocol in PROTOCOLS {
        let seeds = match protocol {
            BYZANTINE => budget.byzantine,
            _ if protocol == PROTOCOLS[0] => budget.default_protocol,
            _ => budget.other_protocols,
        };
        command::run(sim(protocol, seeds).args(["--buggify", "--ledger"]).arg(ledger.path()))?;
        command::run(sim(protocol, seeds.div_ceil(SEEDS_PER_NARROW_SEED)).arg("--narrow"))?;
    }
    for algorithm in ALGORITHMS {
        command::run(&mut sim(algorithm, budget.algorithms))?;
    }
    Ok(report::campaign::read(ledger.path())?)
}

/// Checks that each attack on proof of work succeeds as its formula says.
///
/// # Errors
/// A measured value is outside its tolerance.
pub fn check_attacks() -> anyhow::Result<()> {
    for attack in ATTACKS {
        let mut command = Command::new(SIM.path());
        command.args(["--protocol", "pow", "--json"]).args(attack.split(' '));
        let summary: serde_json::Value = serde_json::from_str(&command::output(&mut command)?)?;
        let comparisons = &summary["comparisons"];
        println!("{attack}: {comparisons}");
        let first = comparisons.as_object().and_then(|all| all.values().next());
        ensure!(first.is_some_and(|it| it["agrees"] == true), "{attack} differs from its formula");
    }
    Ok(())
}

fn never_fired(campaigns: &[Campaign]) -> Vec<&str> {
    let Some((first, others)) = campaigns.split_first() else { return Vec::new() };
    let is_quiet = |site: &&String| others.iter().all(|it| it.quiet_sites.contains(site));
    first.quiet_sites.iter().filter(is_quiet).map(String::as_str).collect()
}

/// Checks that the release, compiled without the planted bugs, replays what `sim` finds with them compiled in.
///
/// # Errors
/// The trace hashes of a protocol differ.
pub fn check_shipped_traces() -> anyhow::Result<()> {
    check_same_traces(&SIM.path(), &RELEASE.path())
}

fn check_same_traces(sim: &Path, althing: &Path) -> anyhow::Result<()> {
    let file = sim.with_extension("hashes");
    for protocol in PROTOCOLS {
        let hashes = |command: &mut Command| {
            command.args(["--protocol", protocol, "--seeds", COMPARED_SEEDS, "--buggify", "--hashes"]);
            command::run(command.arg(&file).stdout(Stdio::null()))?;
            let hashes = fs::read(&file)?;
            fs::remove_file(&file)?;
            anyhow::Ok(hashes)
        };
        let are_same = hashes(&mut Command::new(sim))? == hashes(Command::new(althing).arg("sim"))?;
        ensure!(are_same, "`cfg(development)` changes runs of {protocol} in which nothing is planted");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use consensus::FaultModel;
    use consensus_dispatch::ProtocolName;
    use report::campaign::{Begun, Kind};

    use super::*;

    #[test]
    fn the_protocols_are_the_servers() {
        assert_eq!(ProtocolName::ALL.iter().map(|it| it.name()).collect::<Vec<_>>(), PROTOCOLS);
        assert_eq!(ProtocolName::default().name(), PROTOCOLS[0]);
        for protocol in ProtocolName::ALL {
            assert_eq!(
                matches!(protocol.capabilities().fault, FaultModel::Byzantine),
                protocol.name() == BYZANTINE
            );
        }
    }

    /// Scripts stand for the programs: each writes the hashes that it is asked for, and one has other ones for ZAB.
    #[test]
    fn a_run_that_differs_without_planted_bugs_is_noticed() {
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
        check_same_traces(&sim, &program("same", 1)).unwrap();
        let error = check_same_traces(&sim, &program("other", 2)).unwrap_err();
        assert!(error.to_string().contains("changes runs of zab"), "{error}");
    }

    #[test]
    fn a_buggify_point_has_to_fire_somewhere() {
        let campaign = |quiet: &[&str]| Campaign {
            quiet_sites: quiet.iter().map(|site| (*site).to_owned()).collect(),
            ..Campaign::ended(Kind::Sim, &Begun::now())
        };
        assert_eq!(never_fired(&[campaign(&["a", "b"]), campaign(&["b", "c"])]), ["b"]);
        assert!(never_fired(&[campaign(&["a"]), campaign(&[])]).is_empty());
    }
}
