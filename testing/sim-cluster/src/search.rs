//! Running many seeds, shrinking one, and printing the results.

use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use report::escape::shell_word;
use serde_json::json;
use sim_kernel::Violation;
use sim_kernel::shrink::{self, Case};

use crate::args::Args;
use crate::child::{Failure, Job, Report};
use crate::summary::Summary;
use crate::sweep::sweep;
use crate::{bugbank, schedule};

const DEFAULT_SEEDS: u64 = 10;
const SHRINK_RUNS_MAX: u64 = 60;

/// Runs the seeds that `args` select.
pub fn run(args: &Args) -> anyhow::Result<ExitCode> {
    sim_env::disable_address_randomization();
    let fresh = args.minutes.map(|_| u64::from(rand::random::<u32>()));
    let mut first = Job {
        seed: args.seed.or(args.first_seed).or(fresh).unwrap_or(1),
        options: args.options.clone(),
        schedule: args.schedule.as_deref().map(schedule::read).transpose()?.map(|it| it.to_string()),
    };
    if first.schedule.is_some() && first.plan()?.1.faults.is_empty() {
        report::output::warning("the schedule has no faults");
    }
    if args.bugbank {
        return bugbank::run(args, &first);
    }
    if let Some(file) = &args.shrink {
        first.schedule = Some(minimize(args, &first, file)?);
    }
    let count =
        args.seed.map(|_| 1).or(args.seeds).or(args.minutes.map(|_| u64::MAX)).unwrap_or(DEFAULT_SEEDS);
    let run = |job: &Job| run_seed(args, job).inspect(|report| print_seed(args, report));
    let summary = Summary::of(&sweep(args, &first, count, &run)?);
    match args.json {
        true => println!("{}", json!(summary)),
        false => summary.print(args.twice),
    }
    Ok(if summary.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run_seed(args: &Args, job: &Job) -> anyhow::Result<Report> {
    let mut report = job.run(args)?;
    if args.twice {
        let again = job.run(args)?;
        if again.hash != report.hash {
            report.failure = Some(Failure::new("determinism", differences(&report, &again)));
        }
    }
    Ok(Report { log: String::new(), capture: Vec::new(), ..report })
}

fn differences(first: &Report, second: &Report) -> String {
    let lines = first.log.lines().zip(second.log.lines()).find(|(one, other)| one != other);
    let messages = sim_env::capture::first_difference(&first.capture, &second.capture);
    let parts = [
        Some(format!("a second run has the hash {}", second.hash)),
        messages.map(|messages| format!("the first messages that differ:\n{messages}")),
        lines.map(|(one, other)| format!("the first log lines that differ:\n{one}\n{other}")),
        first.failure.as_ref().map(|it| format!("the first run also fails {}: {}", it.check, it.detail)),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("\n")
}

/// Returns the smallest schedule found that fails the same check. The cluster keeps its size. `file` always has the best so far.
fn minimize(args: &Args, job: &Job, file: &Path) -> anyhow::Result<String> {
    let (_, schedule) = job.plan()?;
    let mut broken = Ok(());
    let mut first_check = None;
    let save =
        |text: &str| std::fs::write(file, text).with_context(|| format!("cannot write {}", file.display()));
    let mut run = |case: &Case| {
        let job = Job { schedule: Some(case.schedule.to_string()), ..job.clone() };
        let Failure { check, detail } = job.run(args).map_err(|error| broken = Err(error)).ok()?.failure?;
        if *first_check.get_or_insert_with(|| check.clone()) == check {
            save(&case.schedule.to_string()).map_err(|error| broken = Err(error)).ok()?;
        }
        Some(Violation { check: check.leak(), detail })
    };
    let minimal = shrink::shrink(Case { nodes: 1, schedule }, SHRINK_RUNS_MAX, &mut run, &mut |tried| {
        eprintln!(
            "run {} of at most {SHRINK_RUNS_MAX} ({}); faults left: {}",
            tried.runs, tried.what, tried.faults
        );
    });
    broken?;
    let text = minimal.context("the seed holds, so there is nothing to shrink")?.case.schedule.to_string();
    save(&text).map(|()| text)
}

fn replay_line(args: &Args, report: &Report, failure: &Failure) -> String {
    let file = args.shrink.as_deref().or(args.schedule.as_deref()).map(Path::display);
    let schedule = file.map(|file| format!(" --schedule {}", shell_word(file))).unwrap_or_default();
    let twice =
        if failure.check == "determinism" || args.options.stop_after.is_some() { " --twice" } else { "" };
    let (seed, options) = (report.seed, args.options.flags());
    format!(
        "cargo xtask sim cluster --seed {seed}{options}{schedule}{twice} --logs --trace cluster-{seed}.labtrace"
    )
}

fn print_seed(args: &Args, report: &Report) {
    let replay = report.failure.as_ref().map(|failure| replay_line(args, report, failure));
    if args.json {
        let mut line = json!(report);
        line["replay"] = json!(replay);
        return println!("{line}");
    }
    let Report { seed, hash, setup, simulated_seconds, cpu_seconds, .. } = report;
    let verdict = if replay.is_some() { "FAILS" } else { "holds" };
    let mut text = format!(
        "seed {seed} {verdict}: {simulated_seconds:.0} s simulated in {cpu_seconds:.1} s of CPU, hash {hash}; {setup}"
    );
    if let (Some(Failure { check, detail }), Some(replay)) = (&report.failure, replay) {
        text += &format!("\n  {check}: {}\n  replay: {replay}", detail.trim_end().replace('\n', "\n    "));
    }
    // At once, since other workers print too.
    println!("{text}");
}
