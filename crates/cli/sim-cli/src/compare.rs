//! `althing sim compare`: protocols side by side, under the same faults (`sim_consensus::compare`).

mod plots;

use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use clap::Args;
use indicatif::ProgressBar;
use sim_consensus::compare::{self, Aim, Figures, Measured, Recovery, Scenario};
use sim_consensus::{ProtocolName, Report};
use types::ColdSort;

use super::{JOBS_MAX, count, interrupt, seed_range, thread_count};
use report::failure::{self, Failure, Outcome};
use report::output::{self, progress_bar};
use report::table::{Cell, Table};
use types::sync::lock;

/// The measurements of every run are kept in memory.
const SEEDS_MAX: u64 = 10_000;

/// `althing sim compare`.
#[derive(Clone, Debug, Args)]
pub struct CompareArgs {
    /// Protocols to compare: all, or comma-separated names
    #[arg(long, value_name = "NAMES", default_value = "all")]
    protocols: Protocols,
    /// Runs per protocol and scenario
    #[arg(long, value_name = "N", default_value = "10", value_parser = count::<SEEDS_MAX>)]
    seeds: u64,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    from: u64,
    /// Write SVG plots to this directory
    #[arg(long, value_name = "DIR")]
    svg: Option<PathBuf>,
    /// Number of threads [default: one per CPU]
    #[arg(long, value_name = "N", value_parser = count::<JOBS_MAX>)]
    jobs: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Protocols(Vec<ProtocolName>);

/// One run.
type Case = (ProtocolName, Scenario, u64);

/// What is known of each protocol.
type Compared = Vec<(ProtocolName, Figures)>;

/// Runs every protocol through every scenario, and shows what it came to.
///
/// # Errors
/// An invariant was violated, or a plot cannot be written.
pub fn run(args: &CompareArgs, json: bool) -> Outcome {
    let cases = args.cases()?;
    let jobs = thread_count(args.jobs);
    let bar = progress_bar(cases.len() as u64, "runs");
    let stop = interrupt::flag();
    let (measured, broken) = measure(&cases, jobs, &bar, &stop);
    bar.finish_and_clear();
    if stop.load(Ordering::Relaxed) {
        return failure::exit_with(interrupt::CODE);
    }
    let figures = args.protocols.0.iter().map(|protocol| {
        let own = measured.iter().filter(|((of, ..), _)| of == protocol);
        let runs: Vec<_> = own.map(|((_, scenario, _), measured)| (*scenario, measured.clone())).collect();
        (*protocol, Figures::of(&runs))
    });
    let compared: Compared = figures.collect();
    match json {
        true => output::json(&as_json(args, &compared))?,
        false => output::line(format_args!("{}\n\n{}", costs(&compared), recoveries(&compared)))?,
    };
    if let Some(dir) = &args.svg {
        plots::write(&compared, dir, json)?;
    }
    for report in &broken {
        eprintln!("\n{}: {report}", report.protocol);
    }
    match broken.len() {
        0 => Ok(()),
        count => Err(Failure::new(format_args!("{count} of {} runs violated an invariant", cases.len()))),
    }
}

impl CompareArgs {
    /// Seed by seed, so that what is known early is known of all.
    fn cases(&self) -> Result<Vec<Case>, Failure> {
        let seeds = seed_range(self.from, self.seeds)?;
        let of_seed = |seed| {
            let pairs =
                Scenario::ALL.into_iter().flat_map(|it| self.protocols.0.iter().map(move |of| (*of, it)));
            pairs.map(|(protocol, scenario)| (protocol, scenario, seed)).collect::<Vec<Case>>()
        };
        Ok(seeds.flat_map(of_seed).collect())
    }
}

/// Runs all cases; returns what was measured in their order, and the runs that violated an invariant.
fn measure(
    cases: &[Case],
    jobs: usize,
    bar: &ProgressBar,
    stop: &AtomicBool,
) -> (Vec<(Case, Measured)>, Vec<Report>) {
    // A run that panics has its own report; the default hook would print it in the middle.
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let next = AtomicUsize::new(0);
    let ended = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    let Some((protocol, scenario, seed)) = cases.get(at) else { return };
                    let run = compare::measure(*protocol, scenario, *seed);
                    bar.inc(1);
                    lock(&ended).push((at, run));
                }
            });
        }
    });
    std::panic::set_hook(hook);
    let mut ended = std::mem::take(&mut *lock(&ended));
    ended.cold_sort_by_key(|(at, _)| *at);
    let (mut measured, mut broken) = (Vec::new(), Vec::new());
    for (at, (report, run)) in ended {
        measured.extend(run.map(|run| (cases[at], run)));
        broken.extend(Some(report).filter(|report| !report.is_ok()));
    }
    (measured, broken)
}

fn as_json(args: &CompareArgs, compared: &Compared) -> serde_json::Value {
    let protocols: serde_json::Map<String, serde_json::Value> = compared
        .iter()
        .map(|(protocol, figures)| (protocol.to_string(), serde_json::json!(figures)))
        .collect();
    serde_json::json!({ "from": args.from, "seeds": args.seeds, "protocols": protocols })
}

/// What a write costs, a row for each protocol.
fn costs(compared: &Compared) -> String {
    let titles =
        ["protocol", "messages", "bytes", "hops to commit", "at followers", "latency p50", "p90", "p99"];
    let mut rows = Table::new(&titles);
    let ways = |ways: Option<f64>| ways.map_or("–".to_owned(), |ways| format!("{ways:.1}"));
    for (protocol, figures) in compared {
        let Figures { messages_per_write, bytes_per_write, latency, .. } = figures;
        let latencies = [latency.p50_us, latency.p90_us, latency.p99_us];
        let [p50, p90, p99] = latencies.map(|us| format!("{:.1} ms", us as f64 / 1000.0));
        rows.add_row([
            protocol.to_string(),
            format!("{messages_per_write:.1}"),
            format!("{bytes_per_write:.0}"),
            ways(figures.ways_at_leader),
            ways(figures.ways_elsewhere),
            p50,
            p90,
            p99,
        ]);
    }
    format!("Per write:\n{}", rows)
}

/// How long it takes to get over what goes wrong, a row for each scenario.
fn recoveries(compared: &Compared) -> String {
    let names: Vec<&str> = compared.iter().map(|(protocol, _)| protocol.name()).collect();
    let mut rows = Table::new(&[&["recovery time"], names.as_slice()].concat());
    for scenario in Scenario::ALL.iter().filter(|it| matches!(it.aim, Aim::Answer | Aim::Whole)) {
        let mut row = vec![Cell::new(scenario.title)];
        row.extend(compared.iter().map(|(_, figures)| match figures.recovery.get(scenario.name) {
            Some(recovery) => Cell::verdict(in_words(recovery), recovery.recovered == recovery.runs),
            None => Cell::new("–"),
        }));
        rows.add_row(row);
    }
    format!(
        "{}\n\nMedian and worst case; then the write throughput meanwhile, as a percentage of that before.",
        rows
    )
}

fn in_words(recovery: &Recovery) -> String {
    let seconds =
        |ms: u64| if ms < 100 { format!("{ms} ms") } else { format!("{:.2} s", ms as f64 / 1000.0) };
    let kept = recovery.kept_percent;
    match (recovery.median_ms, recovery.worst_ms) {
        (Some(median), Some(worst)) => format!("{} ≤ {}, {kept} %", seconds(median), seconds(worst)),
        (median, _) => {
            let Recovery { runs, recovered, .. } = recovery;
            let median = median.map_or("never".to_owned(), seconds);
            format!("{median}, in {recovered} of {runs} runs, {kept} %")
        }
    }
}

impl std::str::FromStr for Protocols {
    type Err = String;

    fn from_str(list: &str) -> Result<Protocols, String> {
        if list == "all" {
            return Ok(Protocols(ProtocolName::ALL.to_vec()));
        }
        let named = list.split(',').map(|name| name.parse().map_err(|unknown| format!("{unknown}")));
        named.collect::<Result<_, String>>().map(Protocols)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocols_are_named_one_by_one_or_all_at_once() {
        assert_eq!("all".parse(), Ok(Protocols(ProtocolName::ALL.to_vec())));
        assert_eq!("raft,raft".parse(), Ok(Protocols(vec![ProtocolName::Raft; 2])));
        assert!("raft,rift".parse::<Protocols>().unwrap_err().contains("`rift`"));
    }

    #[test]
    fn who_did_not_recover_is_not_called_fast() {
        let some =
            Recovery { runs: 3, recovered: 2, median_ms: Some(1_250), worst_ms: None, kept_percent: 40 };
        assert_eq!(in_words(&some), "1.25 s, in 2 of 3 runs, 40 %");
        let none = Recovery { recovered: 0, median_ms: None, kept_percent: 0, ..some };
        assert_eq!(in_words(&none), "never, in 0 of 3 runs, 0 %");
    }
}
