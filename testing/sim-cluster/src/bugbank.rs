//! The search for planted bugs. Every bug gets the same ordinary seeds, in order.

use std::process::ExitCode;

use serde_json::json;

use crate::args::Args;
use crate::child::{Failure, Job};
use crate::planted::{BUGS, Bug};

const DEFAULT_SEEDS: u64 = 500;

/// Prints a row for each bug, or for the one of `--plant`. Fails if one is not found.
pub fn run(args: &Args, first: &Job) -> anyhow::Result<ExitCode> {
    if !args.json {
        println!("| bug | crates | effect | caught by | seed |\n|---|---|---|---|---|");
    }
    let mut code = ExitCode::SUCCESS;
    let is_wanted = |bug: &&Bug| first.options.plant.as_ref().is_none_or(|name| name == bug.name);
    for Bug { name, crates, effect } in BUGS.iter().filter(is_wanted) {
        let (seed, failure) = search(args, first, name)?.unzip();
        if seed.is_none() {
            code = ExitCode::FAILURE;
        }
        if args.json {
            println!("{}", json!({ "bug": name, "seed": seed, "failure": failure }));
        } else {
            let found = failure.zip(seed).map(|(failure, seed)| format!("{} | {seed}", failure.check));
            println!("| `{name}` | {crates} | {effect} | {} |", found.as_deref().unwrap_or("NOT FOUND |"));
        }
    }
    Ok(code)
}

/// The first seed that fails with the bug and holds without it.
fn search(args: &Args, first: &Job, bug: &str) -> anyhow::Result<Option<(u64, Failure)>> {
    for number in 0..args.seeds.unwrap_or(DEFAULT_SEEDS) {
        let seed = first.seed.wrapping_add(number);
        let run = |plant| {
            let mut job = Job { seed, ..first.clone() };
            job.options.plant = plant;
            job.run(args).map(|report| report.failure)
        };
        let Some(failure) = run(Some(bug.to_owned()))? else {
            eprintln!("{bug}: seed {seed} holds");
            continue;
        };
        eprintln!("{bug}: seed {seed} fails: {}: {}", failure.check, failure.detail);
        let Some(other) = run(None)? else { return Ok(Some((seed, failure))) };
        eprintln!("{bug}: seed {seed} does not count, because it fails without the bug: {}", other.check);
    }
    Ok(None)
}
