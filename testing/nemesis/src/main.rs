//! Real clusters under faults: `cargo xtask nemesis`.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use checker::History;
use clap::Parser;
use cluster::tools::AlthingArgs;
use nemesis::faults::{Kind, Lane, Need};
use nemesis::plan::{Count, Plan};
use nemesis::report::{Operations, Report};
use nemesis::{arena, faults, ledger, run};
use workloads::etcd::LoadOptions;
use workloads::etcd::judge;

/// Real clusters under faults, and a verdict on what clients saw. Needs root: everything happens in network
/// namespaces of its own.
#[derive(Parser)]
#[command(name = "nemesis")]
struct Flags {
    /// How long clients work
    #[arg(long, default_value_t = 2.0)]
    minutes: f64,
    /// How many nodes [default: as many as survive one fault; with --services, 4]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=arena::NODES_MAX as i64))]
    nodes: Option<u8>,
    /// Number of Byzantine nodes; needs a protocol that tolerates them [default: 0]
    #[arg(long, alias = "liars", default_value_t = 0, hide_default_value = true)]
    byzantine: usize,
    /// Kinds of faults, separated by commas; `none` for none, `usual` for all that a cluster must survive, `all` for
    /// these and all others, overlapping; `-KIND` takes one out [default: usual]
    #[arg(long)]
    faults: Option<String>,
    /// Seed of the plan and of the clients' choices
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Bring about every kind in turn, in as many clusters as their disks need; --minutes is for all of them
    #[arg(long, conflicts_with_all = ["mixed", "ops"])]
    each: bool,
    /// Let faults overlap, and demand recovery at the end only
    #[arg(long)]
    mixed: bool,
    /// Run every service with a checked workload, let an operator drain, reshard, back up and upgrade, and check doctor
    #[arg(long, conflicts_with_all = ["byzantine", "ops"])]
    services: bool,
    /// Start the members with this older program, and upgrade them, with one rollback, while the first faults happen
    #[arg(long, value_name = "PROGRAM", requires = "services")]
    upgrade_from: Option<PathBuf>,
    /// Test the checkers: set the whole cluster back to an earlier state, and succeed only if each workload notices
    #[arg(long, requires = "services", conflicts_with_all = ["faults", "each", "upgrade_from", "ledger"])]
    lose_writes: bool,
    /// Clients of the keyspace default; three of four write. With --services the default is 4
    #[arg(long, default_value_t = 32, default_value_if("services", "true", "4"))]
    clients: usize,
    /// Keys that they share
    #[arg(long, default_value_t = 64)]
    keys: u64,
    /// End after so many operations, asked without pauses; without faults unless --faults names some
    #[arg(long)]
    ops: Option<usize>,
    /// Print the plan and do nothing
    #[arg(long)]
    plan: bool,
    /// Judge the history in this file again and do nothing else
    #[arg(long, value_name = "FILE")]
    check: Option<PathBuf>,
    /// Print every kind of fault and do nothing
    #[arg(long)]
    list: bool,
    /// Print the report as one line of JSON
    #[arg(long)]
    json: bool,
    /// Append a line about what was done and found to this file
    #[arg(long, value_name = "FILE")]
    ledger: Option<PathBuf>,
    /// Where history, plan, report and logs are left [default: nemesis-seed-N beside the build]
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
    #[command(flatten)]
    althing: AlthingArgs,
}

/// Pause between two operations of one client, if the run is short.
const THINK_TIME_MIN: Duration = Duration::from_millis(10);

/// The same beside the other services, which need their share of the machine.
const THINK_TIME_WITH_SERVICES: Duration = Duration::from_millis(200);

/// Placed keyspaces have three replicas. One more member forwards their clients, and lets another be drained.
const NODES_WITH_SERVICES: u8 = 4;

/// Longer runs have longer pauses, so that a history stays within so many operations and checkers can hold it.
const OPERATIONS_AIM: u32 = 1_500_000;

const OPERATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The length of a run that ends after so many operations, if they never come.
const OPERATIONS_LIMIT: Duration = Duration::from_secs(3600);

fn main() -> anyhow::Result<ExitCode> {
    let flags = Flags::parse();
    if flags.list {
        faults::all().for_each(|kind| println!("{:<16} {}", kind.name, kind.what));
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(path) = &flags.check {
        return finish(&flags, &check(path)?);
    }
    let plans = plans(&flags)?;
    if !flags.json {
        plans.iter().for_each(|plan| print!("{plan}"));
    }
    if flags.plan {
        return Ok(ExitCode::SUCCESS);
    }
    let identity = cluster::Identity::of(&flags.althing.find()?.binary)?;
    if flags.ledger.is_some() {
        identity.require_release()?;
    }
    let directory = directory(&flags)?;
    let begun = report::campaign::Begun::now();
    let mut report = Report { althing_sha256: Some(identity.sha256), ..Report::default() };
    for (number, plan) in plans.iter().enumerate() {
        let directory = match plans.len() {
            1 => directory.clone(),
            _ => arena::fresh_directory(&directory.join(format!("cluster-{}", number + 1)))?,
        };
        let part = run::run(&options(&flags, plan, &directory)?, plan)?;
        if part.is_good() {
            std::fs::remove_dir_all(directory.join("data"))?;
        }
        report.absorb(part);
    }
    std::fs::write(directory.join("report.json"), serde_json::to_string_pretty(&report)?)?;
    if let Some(path) = &flags.ledger {
        let arguments: Vec<String> = std::env::args().skip(1).collect();
        ledger::campaign(&begun, &report, &arguments).append(path)?;
    }
    eprintln!("plan, history, logs and report: {}", directory.display());
    finish(&flags, &report)
}

/// One, or with --each one for every kind of disk, as long as it has kinds.
fn plans(flags: &Flags) -> anyhow::Result<Vec<Plan>> {
    let is_mixed = is_mixed(flags);
    let mut kinds = match flags.faults.as_deref() {
        Some("none") => Vec::new(),
        Some(names) => faults::named(names, is_mixed)?,
        None if flags.ops.is_some() || flags.lose_writes => Vec::new(),
        None if flags.each => faults::named(EACH, is_mixed)?,
        None => faults::usual(is_mixed).collect(),
    };
    // Redis reads rely on a lease, and so on the rates of clocks.
    let is_unfit =
        |kind: &Kind| if flags.services { kind.name == "clock-rate" } else { kind.need == Need::Services };
    for kind in kinds.extract_if(.., |kind| is_unfit(kind)) {
        let is_named = flags.faults.iter().flat_map(|names| names.split(',')).any(|name| name == kind.name);
        ensure!(
            !is_named,
            "{} {} --services",
            kind.name,
            if flags.services { "cannot run with" } else { "needs" }
        );
    }
    let length = match flags.ops {
        Some(_) => OPERATIONS_LIMIT,
        None => {
            Duration::try_from_secs_f64(flags.minutes * 60.0).context("--minutes is no length of time")?
        }
    };
    let parts = if flags.each { faults::by_disk(&kinds) } else { vec![kinds.clone()] };
    let nodes = flags.nodes.unwrap_or(if flags.services {
        NODES_WITH_SERVICES
    } else {
        flags.althing.consensus().nodes()
    });
    ensure!(!flags.services || nodes >= NODES_WITH_SERVICES, "--services needs {NODES_WITH_SERVICES} nodes");
    let plan = |part: &Vec<&'static Kind>| {
        let share = if flags.each { part.len() as f64 / kinds.len() as f64 } else { 1.0 };
        let mut plan = Plan::draw(flags.seed, usize::from(nodes), length.mul_f64(share), is_mixed, part);
        // Keys expire by the median of the clocks, so a Redis lock outlasts only a minority of wrong ones.
        for fault in plan.faults.iter_mut().filter(|fault| flags.services && fault.kind.lane == Lane::Clock) {
            fault.victims.count = Count::One;
        }
        plan
    };
    Ok(parts.iter().map(plan).collect())
}

/// What a cluster must survive, on any disk.
const EACH: &str = "all,-wipe,-amnesia,-old-backup";

/// Whether faults overlap.
fn is_mixed(flags: &Flags) -> bool {
    let names_all = || flags.faults.iter().flat_map(|names| names.split(',')).any(|name| name == faults::ALL);
    flags.mixed || (!flags.each && names_all())
}

fn options(flags: &Flags, plan: &Plan, directory: &Path) -> anyhow::Result<run::Options> {
    ensure!(
        flags.keys > 0 && flags.keys.is_multiple_of(workloads::etcd::GROUP_KEYS),
        "--keys must be a multiple of {}",
        workloads::etcd::GROUP_KEYS
    );
    let (consensus, nodes) = (flags.althing.consensus(), plan.nodes);
    let byzantine_max = consensus.capabilities().fault.byzantine_max(nodes as u64);
    ensure!(
        flags.byzantine as u64 <= byzantine_max,
        "{nodes} nodes of {consensus} tolerate {byzantine_max} Byzantine nodes, not {}",
        flags.byzantine
    );
    let think_time = match flags.ops {
        Some(_) => Duration::ZERO,
        None if flags.services => THINK_TIME_WITH_SERVICES,
        None => THINK_TIME_MIN.max(plan.length * u32::try_from(flags.clients)? / OPERATIONS_AIM),
    };
    let writers = flags.clients - flags.clients / 4;
    Ok(run::Options {
        althing: flags.althing.find()?,
        directory: directory.to_owned(),
        has_services: flags.services,
        upgrade_from: flags.upgrade_from.clone(),
        loses_writes: flags.lose_writes,
        operations: flags.ops,
        liars: flags.byzantine,
        load: LoadOptions {
            writers,
            readers: flags.clients - writers,
            keys: flags.keys,
            think_time,
            operation_timeout: OPERATION_TIMEOUT,
            seed: flags.seed,
        },
    })
}

fn directory(flags: &Flags) -> anyhow::Result<PathBuf> {
    let path = match &flags.directory {
        Some(path) => path.clone(),
        None => std::env::current_exe()?.with_file_name(format!("nemesis-seed-{}", flags.seed)),
    };
    arena::fresh_directory(&path)
}

fn check(path: &Path) -> anyhow::Result<Report> {
    let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
    let history = History::read_json(BufReader::new(file)).with_context(|| path.display().to_string())?;
    let operations = Operations::of(&history);
    let checks = judge::judge(&judge::Evidence::of(history));
    Ok(Report { operations, checks, ..Report::default() })
}

fn finish(flags: &Flags, report: &Report) -> anyhow::Result<ExitCode> {
    if flags.json {
        println!("{}", report.json()?);
    } else {
        print!("{}", report.text());
    }
    let is_expected =
        if flags.lose_writes { report.checks.iter().all(|it| it.is_violated()) } else { report.is_good() };
    Ok(if is_expected { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn liars_is_an_alias_of_byzantine() {
        for flag in ["--byzantine", "--liars"] {
            assert_eq!(Flags::parse_from(["nemesis", flag, "1"]).byzantine, 1);
        }
    }
}
