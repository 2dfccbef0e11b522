//! Many seeds of one algorithm, and what they found.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use event_schema::Recorder;
use indicatif::ProgressBar;
use report::campaign::{Begun, Campaign, Cases, Failed, Kind, Operations};
use report::failure::{self, Failure, Outcome};
use report::output::{self, bad, progress_bar};
use sim_algorithms::{Options, Report, Statistics};
use types::ColdSort;
use types::sync::lock;

use super::summary;
use crate::search::{FAILURES_MAX, Search};
use crate::{hashes, interrupt};

/// What all runs together did.
#[derive(Default)]
struct Found {
    runs: u64,
    statistics: Statistics,
    failures: Vec<Report>,
    hashes: BTreeMap<u64, u128>,
}

/// Runs the seeds. Succeeds if every invariant held in all of them. Ctrl-C ends it early, with a summary of what was run.
///
/// # Errors
/// An invariant was violated, or the trace of a failure, the ledger or the digests cannot be written.
pub fn run(search: &Search<Options>) -> Outcome {
    let begun = Begun::now();
    let algorithm = search.options.algorithm;
    let bar = progress_bar(search.count, "seeds");
    let stop = interrupt::flag();
    let found = run_seeds(search, &bar, &stop);
    bar.finish_and_clear();
    let campaign = campaign(search, &found, &begun);
    if search.json {
        let mut json = serde_json::json!(campaign);
        json["figures"] = summary::figures_json(algorithm, &found.statistics);
        json["comparisons"] = summary::comparisons_json(&search.options, &found.statistics);
        output::json(&json)?;
    } else {
        let seeds = format!("{} in {:.1} s", found.runs, begun.elapsed().as_secs_f64());
        output::line(summary::totals(&seeds, &found.statistics, found.failures.len()))?;
        summary::print_figures(&search.options, &found.statistics)?;
    }
    search.ledger.append(&campaign)?;
    if let Some(path) = &search.hashes {
        hashes::write(&found.hashes, path)?;
    }
    match found.failures.first() {
        Some(first) => report_failures(search, &found, first.seed),
        None if stop.load(Ordering::Relaxed) => failure::exit_with(interrupt::CODE),
        None => Ok(()),
    }
}

fn run_seeds(search: &Search<Options>, bar: &ProgressBar, stop: &AtomicBool) -> Found {
    let found = Mutex::new(Found::default());
    let is_done = || stop.load(Ordering::Relaxed) || lock(&found).failures.len() >= FAILURES_MAX;
    search.each_seed(&is_done, &|seed| {
        let run = |recorder| sim_algorithms::run(&search.options, seed, recorder);
        let report = if search.hashes.is_some() {
            let header = sim_algorithms::trace_header(&search.options, seed, hashes::BUILD);
            let (report, hash) = hashes::digest(&header, run);
            lock(&found).hashes.insert(seed, hash);
            report
        } else {
            run(Recorder::off())
        };
        bar.inc(1);
        let mut found = lock(&found);
        found.runs += 1;
        found.statistics.add(&report.statistics);
        if report.failure.is_some() {
            found.failures.push(report);
            bar.set_message(bad(format_args!("{} failed", found.failures.len())));
        }
    });
    let mut found = std::mem::take(&mut *lock(&found));
    found.failures.cold_sort_by_key(|report| report.seed);
    found
}

fn campaign(search: &Search<Options>, found: &Found, begun: &Begun) -> Campaign {
    let Statistics { answered, unknown, time, ref faults, .. } = found.statistics;
    let algorithm = search.options.algorithm;
    let hours = report::campaign::hours(time);
    let failures = found.failures.iter().filter_map(|report| {
        let failure = report.failure.as_ref()?;
        Some(Failed {
            case: report.seed.to_string(),
            promise: failure.violation.check.to_owned(),
            replay: failure.replay.clone(),
            closed: None,
        })
    });
    Campaign {
        cases: Cases { from: search.from, count: found.runs },
        operations: Operations { answered, unknown },
        faults: faults.iter().map(|(kind, count)| ((*kind).to_owned(), *count)).collect(),
        simulated_hours: hours,
        cluster_hours: hours,
        threads: search.jobs as u64,
        failures: failures.collect(),
        promises: algorithm.invariants().iter().map(|name| (*name).to_owned()).collect(),
        protocol: algorithm.to_string(),
        ..Campaign::ended(Kind::Sim, begun)
    }
}

fn report_failures(search: &Search<Options>, found: &Found, first_seed: u64) -> Outcome {
    for report in found.failures.iter().filter(|_| !search.json) {
        output::line(format_args!("\n{report}"))?;
    }
    let algorithm = search.options.algorithm;
    let path = PathBuf::from(format!("{algorithm}-seed-{first_seed}.labtrace"));
    super::write_trace(&search.options, first_seed, &path)?;
    let expected = algorithm.known_flaw().map(|flaw| format!(", as expected of {algorithm}: {flaw}"));
    let (failed, runs, expected) = (found.failures.len(), found.runs, expected.unwrap_or_default());
    Err(Failure::new(format_args!("{failed} of {runs} seeds violated an invariant{expected}"))
        .next(format_args!("althing sim show {}   (the trace of seed {first_seed})", path.display())))
}
