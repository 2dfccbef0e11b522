//! The search for planted bugs. Every bug gets the same runs: each long fault at each member, the deaths of `--attrition`,
//! each fault of `--lasting`, `--narrow`, a cache beside a small member, ACL users, `--bucket`, then ordinary seeds. The bugs of the crate `mirror` get seeds of `--mirror` instead,
//! and those of forks get seeds of `--forks`.

use std::process::ExitCode;

use serde_json::json;

use crate::args::{Args, Options};
use crate::child::{Failure, Job};
use crate::lasting::Lasting;
use crate::planted::{BUGS, Bug};
use crate::schedule;
use crate::services::{ACL_USERS, CACHE, FALLBACK, FOLLOWERS, HUNG_BACKENDS, HUNG_HOLDERS, SUBSCRIBERS};

const DEFAULT_SEEDS: u64 = 500;

/// The first seed that ends with a restore.
const LONG_FAULTS_SEED: u64 = 3;

const ATTRITION_SEED: u64 = 2;
const NAMED_SERVICE_SEED: u64 = 1;

struct Run {
    job: Job,
    holds_without_bug: Option<bool>,
}

/// Prints a row for each bug, or for the one of `--plant`. Fails if one is not found.
pub fn run(args: &Args, first: &Job) -> anyhow::Result<ExitCode> {
    if !args.json {
        println!("| bug | crates | effect | caught by | run |\n|---|---|---|---|---|");
    }
    let (mut runs, mut code) = (plan(args, first)?, ExitCode::SUCCESS);
    let mut mirror_runs: Vec<_> = seeds(args, first).collect();
    mirror_runs.iter_mut().for_each(|run| run.job.options.mirror = true);
    let mut fork_runs: Vec<_> = seeds(args, first).collect();
    fork_runs.iter_mut().for_each(|run| run.job.options.forks = true);
    let is_wanted = |bug: &&Bug| first.options.plant.as_ref().is_none_or(|name| name == bug.name);
    for Bug { name, crates, effect } in BUGS.iter().filter(is_wanted) {
        let runs = if crate::forks::BUGS.contains(name) { &mut fork_runs } else { &mut runs };
        let (job, failure) =
            search(args, if *crates == "mirror" { &mut mirror_runs } else { runs }, name)?.unzip();
        if job.is_none() {
            code = ExitCode::FAILURE;
        }
        if args.json {
            println!("{}", json!({ "bug": name, "run": job, "failure": failure }));
        } else {
            let found =
                failure.zip(job).map(|(failure, job)| format!("{} | {}", failure.check, describe(&job)));
            println!("| `{name}` | {crates} | {effect} | {} |", found.as_deref().unwrap_or("NOT FOUND |"));
        }
    }
    Ok(code)
}

fn plan(args: &Args, first: &Job) -> anyhow::Result<Vec<Run>> {
    let first = Job { options: Options { plant: None, ..first.options.clone() }, ..first.clone() };
    let mut whole = Job { seed: LONG_FAULTS_SEED, ..first.clone() };
    whole.options.all_services = whole.options.service.is_empty();
    let faults = schedule::each_long_fault(whole.plan()?.0.members)
        .map(|fault| Job { schedule: Some(fault.to_string()), ..whole.clone() });
    // With all services this one run would take minutes.
    let mut attrition = Job { seed: ATTRITION_SEED, ..first.clone() };
    attrition.options.attrition = true;
    if !attrition.options.all_services && attrition.options.service.is_empty() {
        attrition.options.service = vec!["placed-etcd".to_owned()];
    }
    let lasting = (0..Lasting::ALL.len() as u64).map(|seed| Job {
        seed,
        options: Options { lasting: true, ..first.options.clone() },
        ..first.clone()
    });
    let narrow = Job { options: Options { narrow: true, ..first.options.clone() }, ..first.clone() };
    let named =
        [CACHE, ACL_USERS, FALLBACK, FOLLOWERS, "consul-api", HUNG_BACKENDS, HUNG_HOLDERS, SUBSCRIBERS].map(
            |name| Job {
                seed: NAMED_SERVICE_SEED,
                options: Options { service: vec![name.to_owned()], ..first.options.clone() },
                ..first.clone()
            },
        );
    let bucket = Job { options: Options { bucket: true, ..first.options.clone() }, ..first.clone() };
    Ok(faults
        .chain([attrition])
        .chain(lasting)
        .chain([narrow])
        .chain(named)
        .chain([bucket])
        .map(|job| Run { job, holds_without_bug: None })
        .chain(seeds(args, &first))
        .collect())
}

fn seeds(args: &Args, first: &Job) -> impl Iterator<Item = Run> {
    let first = Job { options: Options { plant: None, ..first.options.clone() }, ..first.clone() };
    let job = move |number| Job { seed: first.seed.wrapping_add(number), ..first.clone() };
    (0..args.seeds.unwrap_or(DEFAULT_SEEDS)).map(job).map(|job| Run { job, holds_without_bug: None })
}

/// The first run that fails with the bug and holds without it. It moves to the front, since it is likely to catch other bugs.
fn search(args: &Args, runs: &mut [Run], bug: &str) -> anyhow::Result<Option<(Job, Failure)>> {
    for (index, run) in runs.iter_mut().enumerate().filter(|(_, run)| run.holds_without_bug != Some(false)) {
        let (mut planted, name) = (run.job.clone(), describe(&run.job));
        planted.options.plant = Some(bug.to_owned());
        let Some(failure) = planted.run(args)?.failure else {
            eprintln!("{bug}: {name} holds");
            continue;
        };
        eprintln!("{bug}: {name} fails: {}: {}", failure.check, failure.detail);
        let other = if run.holds_without_bug.is_some() { None } else { run.job.run(args)?.failure };
        run.holds_without_bug = Some(other.is_none());
        let Some(other) = other else {
            runs[..=index].rotate_right(1);
            return Ok(Some((planted, failure)));
        };
        eprintln!(
            "{bug}: {name} does not count, because it fails without the bug: {}: {}",
            other.check, other.detail
        );
    }
    Ok(None)
}

fn describe(job: &Job) -> String {
    match &job.schedule {
        Some(schedule) => format!("`{}`", schedule.trim()),
        None if job.options.attrition => format!("seed {} of `--attrition`", job.seed),
        None if job.options.lasting => format!("seed {} of `--lasting`", job.seed),
        None if job.options.narrow => format!("seed {} of `--narrow`", job.seed),
        None if job.options.forks => format!("seed {} of `--forks`", job.seed),
        None if job.options.bucket => format!("seed {} of `--bucket`", job.seed),
        None if job.options.mirror => format!("seed {} of `--mirror`", job.seed),
        None => format!("seed {}", job.seed),
    }
}
