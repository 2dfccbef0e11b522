//! The search for planted bugs. Every bug gets the same seeds, with no option that points at it.

use std::collections::BTreeMap;
use std::process::ExitCode;

use serde_json::json;

use crate::args::Args;
use crate::child::{Failure, Job};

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

/// Prints a row for each bug, or for the one of `--plant`. Fails if one is not found.
pub fn run(args: &Args, first: &Job) -> anyhow::Result<ExitCode> {
    if !args.json {
        println!("| bug | crates | effect | caught by | seed |\n|---|---|---|---|---|");
    }
    let mut holds_without_bug = BTreeMap::new();
    let mut code = ExitCode::SUCCESS;
    let is_wanted =
        |name: &str| first.options.plant.as_ref().map_or(!OF_OTHER_CHECKS.contains(&name), |it| it == name);
    for (name, (crates, effect)) in bugs().into_iter().filter(|(name, _)| is_wanted(name)) {
        let (job, failure) = search(args, first, &name, &mut holds_without_bug)?.unzip();
        if job.is_none() {
            code = ExitCode::FAILURE;
        }
        if args.json {
            println!("{}", json!({ "bug": name, "run": job, "failure": failure }));
        } else {
            let found = failure.zip(job).map(|(failure, job)| format!("{} | {}", failure.check, job.seed));
            println!(
                "| `{name}` | {} | {effect} | {} |",
                crates.join(", "),
                found.as_deref().unwrap_or("NOT FOUND |")
            );
        }
    }
    Ok(code)
}

/// The first seed that fails with the bug and holds without it.
fn search(
    args: &Args,
    first: &Job,
    bug: &str,
    holds_without_bug: &mut BTreeMap<u64, bool>,
) -> anyhow::Result<Option<(Job, Failure)>> {
    for number in 0..args.seeds.unwrap_or(DEFAULT_SEEDS) {
        let seed = first.seed.wrapping_add(number);
        let mut planted = Job { seed, ..first.clone() };
        planted.options.plant = Some(bug.to_owned());
        let Some(failure) = planted.run(args)?.failure else {
            eprintln!("{bug}: seed {seed} holds");
            continue;
        };
        eprintln!("{bug}: seed {seed} fails: {}: {}", failure.check, failure.detail);
        let mut unplanted = planted.clone();
        unplanted.options.plant = None;
        let holds = match holds_without_bug.get(&seed) {
            Some(holds) => *holds,
            None => unplanted.run(args)?.failure.is_none(),
        };
        holds_without_bug.insert(seed, holds);
        if holds {
            return Ok(Some((planted, failure)));
        }
        eprintln!("{bug}: seed {seed} does not count, because it fails without the bug");
    }
    Ok(None)
}
