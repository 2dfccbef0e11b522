//! The search for planted bugs. Every bug gets the same seeds, with no option that points at it.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Mutex;

use serde_json::json;
use types::sync::lock;

use crate::args::Args;
use crate::child::{Job, Report};
use crate::mix::rng_of;
use crate::sweep::sweep;

const DEFAULT_SEEDS: u64 = 500;

/// The simulation imports no site of nginx, and has no backend with a login. The gateway's own checks catch these.
/// Tests of `node` catch the three that need late entries or a large state.
const OF_OTHER_CHECKS: [&str; 12] = [
    "header-names-lose-case",
    "host-may-be-empty",
    "install-is-not-durable",
    "ipv4-site-takes-ipv6",
    "line-feed-passes-dollar",
    "login-connection-is-pooled",
    "odd-header-names-pass",
    "refused-name-is-inherited",
    "refused-write-runs",
    "rewrite-decodes-twice",
    "spill-ends-early",
    "underscore-header-is-missed",
];

/// What the server's crates can plant, by name: where, and to what effect.
pub fn bugs() -> BTreeMap<String, (Vec<String>, &'static str)> {
    let mut bugs = BTreeMap::<_, (Vec<_>, _)>::new();
    for bug in sim_hooks::simulated::bugs() {
        let (crates, _) = bugs.entry(bug.name()).or_insert((Vec::new(), bug.effect.trim()));
        crates.push(bug.crate_name());
        crates.sort();
    }
    bugs
}

/// Prints a row for each bug, for `--sample` of them, or for the one of `--plant`. Fails if one is not found.
pub fn run(args: &Args, first: &Job) -> anyhow::Result<ExitCode> {
    if !args.json {
        println!("| bug | crates | effect | caught by | seed | seeds tried |\n|---|---|---|---|---|---|");
    }
    let is_wanted =
        |name: &str| first.options.plant.as_ref().map_or(!OF_OTHER_CHECKS.contains(&name), |it| it == name);
    let mut wanted = Vec::from_iter(bugs().into_iter().filter(|(name, _)| is_wanted(name)));
    if let Some(count) = args.sample {
        wanted.sort_by_cached_key(|(name, _)| rng_of(first.seed, name).next_u64());
        wanted.truncate(count.get());
    }
    let holds_without_bug = Mutex::default();
    let mut code = ExitCode::SUCCESS;
    for (name, (crates, effect)) in wanted {
        let mut planted = first.clone();
        planted.options.plant = Some(name.clone());
        let count = args.seeds.or(args.minutes.map(|_| u64::MAX)).unwrap_or(DEFAULT_SEEDS);
        let reports = sweep(args, &planted, count, &|job| try_seed(args, job, &name, &holds_without_bug))?;
        let tried = reports.len();
        let caught = reports.into_iter().find_map(|report| Some((report.seed, report.failure?)));
        if caught.is_none() {
            code = ExitCode::FAILURE;
        }
        if args.json {
            let (job, failure) = caught.map(|(seed, failure)| (Job { seed, ..planted }, failure)).unzip();
            println!("{}", json!({ "bug": name, "run": job, "failure": failure, "seeds": tried }));
        } else {
            let found = caught.map(|(seed, failure)| format!("{} | {seed}", failure.check));
            let found = found.as_deref().unwrap_or("NOT FOUND |");
            println!("| `{name}` | {} | {effect} | {found} | {tried} |", crates.join(", "));
        }
    }
    Ok(code)
}

/// The report has a failure only if the seed fails with the bug and holds without it.
fn try_seed(
    args: &Args,
    planted: &Job,
    bug: &str,
    holds_without_bug: &Mutex<BTreeMap<u64, bool>>,
) -> anyhow::Result<Report> {
    let seed = planted.seed;
    let mut report = Report { log: String::new(), ..planted.run(args)? };
    let Some(failure) = &report.failure else {
        eprintln!("{bug}: seed {seed} holds");
        return Ok(report);
    };
    eprintln!("{bug}: seed {seed} fails: {}: {}", failure.check, failure.detail);
    let known = lock(holds_without_bug).get(&seed).copied();
    let holds = match known {
        Some(holds) => holds,
        None => {
            let mut unplanted = planted.clone();
            unplanted.options.plant = None;
            unplanted.run(args)?.failure.is_none()
        }
    };
    lock(holds_without_bug).insert(seed, holds);
    if !holds {
        eprintln!("{bug}: seed {seed} does not count, because it fails without the bug");
        report.failure = None;
    }
    Ok(report)
}
