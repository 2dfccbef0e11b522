//! `althing sim sweep`: every disk fault at every disk effect of the scripted clusters (`sim_consensus::sweep`).

use std::collections::BTreeMap;
use std::num::NonZero;
use std::str::FromStr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use clap::Args;
use indicatif::ProgressBar;
use report::campaign::{Begun, Campaign, Cases, Failed, Kind};
use sim_consensus::sweep::{self, Case, Finding, Scenario, Verdict};
use sim_consensus::{DiskFault, Options, ProtocolName};
use types::NodeId;

use super::ledger::LedgerArgs;
use super::search::broken_cell;
use super::{JOBS_MAX, count, interrupt, thread_count};
use report::failure::{self, Failure, Outcome};
use report::output::{self, progress_bar};
use report::table::{Cell, Table};
use types::sync::lock;

/// More findings than this help nobody.
const FINDINGS_MAX: usize = 20;

/// `althing sim sweep`.
#[derive(Clone, Debug, Args)]
pub struct SweepArgs {
    /// The consensus protocol
    #[arg(long, value_name = "NAME", default_value_t)]
    protocol: ProtocolName,
    /// Run only this scenario: single, steady, leader-crash, follower-restart, checkpoint, transfer, roll, repair,
    /// idle-restart, burst
    #[arg(long, value_name = "NAME")]
    scenario: Option<Scenario>,
    /// Inject only at this disk operation of this node, such as n2.57
    #[arg(long, value_name = "NODE.NUMBER", requires = "scenario")]
    effect: Option<Place>,
    /// Inject only this fault: crash-before, crash-after, torn, eio, enospc, erofs, lost, stale, misdirected, flip
    #[arg(long, value_name = "KIND")]
    fault: Option<DiskFault>,
    /// Run only every Nth case
    #[arg(long, value_name = "N", default_value = "1")]
    every: NonZero<usize>,
    /// Number of threads [default: one per CPU]
    #[arg(long, value_name = "N", value_parser = count::<JOBS_MAX>)]
    jobs: Option<u64>,
    /// Where the results are recorded.
    #[command(flatten)]
    ledger: LedgerArgs,
}

/// One effect of one disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    node: NodeId,
    effect: u64,
}

/// What all cases together came to.
#[derive(Default)]
struct Found {
    verdicts: BTreeMap<(Scenario, Verdict), u64>,
    faults: BTreeMap<String, u64>,
    findings: Vec<Finding>,
}

/// Runs the cases that were asked for. Succeeds if all of them end as they may.
///
/// # Errors
/// An invariant was violated, or no case matches.
pub fn run(args: &SweepArgs, json: bool) -> Outcome {
    let begun = Begun::now();
    let options = Options { protocol: args.protocol, ..Options::default() };
    let cases = cases(args, &options)?;
    let jobs = thread_count(args.jobs);
    let bar = progress_bar(cases.len() as u64, "cases");
    let stop = interrupt::flag();
    let found = sweep(&cases, &options, jobs, &bar, &stop);
    bar.finish_and_clear();
    let (runs, campaign) = (found.runs(), campaign(&found, &options, jobs, &begun));
    if json {
        output::json(&serde_json::json!(campaign))?;
    } else {
        output::line(summary(&found))?;
        output::line(format_args!("{runs} cases in {:.1} s", begun.elapsed().as_secs_f64()))?;
        for finding in found.findings.iter().take(FINDINGS_MAX) {
            output::line(format_args!("\n{finding}"))?;
        }
    }
    args.ledger.append(&campaign)?;
    match found.findings.len() {
        0 if stop.load(Ordering::Relaxed) => failure::exit_with(interrupt::CODE),
        0 => Ok(()),
        count => Err(Failure::new(format_args!("{count} of {runs} cases violated an invariant"))),
    }
}

fn cases(args: &SweepArgs, options: &Options) -> Result<Vec<Case>, Failure> {
    let mut all = Vec::new();
    for scenario in Scenario::ALL.into_iter().filter(|name| args.scenario.is_none_or(|only| only == *name)) {
        let cases = sweep::cases(options, scenario).map_err(|broken| {
            Failure::new(format_args!("scenario {scenario} violates an invariant without a fault: {broken}"))
        })?;
        all.extend(cases);
    }
    all.retain(|case| {
        let here = args.effect.is_none_or(|place| (place.node, place.effect) == (case.node, case.effect));
        here && args.fault.is_none_or(|fault| fault == case.fault)
    });
    let all: Vec<Case> = all.into_iter().step_by(args.every.get()).collect();
    if all.is_empty() {
        return Err(Failure::new(
            "no case matches: there is no such disk operation, or this fault does not apply to it",
        )
        .next("althing sim sweep --scenario NAME runs every case of a scenario"));
    }
    Ok(all)
}

fn sweep(cases: &[Case], options: &Options, jobs: usize, bar: &ProgressBar, stop: &AtomicBool) -> Found {
    // A case that panics is a finding with its own report; the default hook would print it in the middle.
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let next = AtomicUsize::new(0);
    let found = Mutex::new(Found::default());
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed)
                    && let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed))
                {
                    let ended = sweep::run(options, case);
                    bar.inc(1);
                    let found = &mut *lock(&found);
                    *found.faults.entry(case.fault.to_string()).or_default() += 1;
                    match ended {
                        Ok(verdict) => *found.verdicts.entry((case.scenario, verdict)).or_default() += 1,
                        Err(finding) => found.findings.push(*finding),
                    }
                }
            });
        }
    });
    std::panic::set_hook(hook);
    std::mem::take(&mut *lock(&found))
}

impl Found {
    fn runs(&self) -> u64 {
        self.faults.values().sum()
    }
}

fn campaign(found: &Found, options: &Options, jobs: usize, begun: &Begun) -> Campaign {
    let failures = found.findings.iter().take(FINDINGS_MAX).map(|finding| {
        let Case { scenario, node, effect, fault } = &finding.case;
        Failed {
            case: format!("{scenario} n{}.{effect} {fault}", node.0),
            promise: finding.broken.check.to_owned(),
            replay: finding.case.replay_line(finding.protocol),
            closed: None,
        }
    });
    Campaign {
        cases: Cases { from: 0, count: found.runs() },
        faults: found.faults.clone(),
        threads: jobs as u64,
        failures: failures.collect(),
        promises: sim_consensus::PROMISES.map(str::to_owned).into(),
        protocol: options.protocol.to_string(),
        ..Campaign::ended(Kind::Sweep, begun)
    }
}

fn summary(found: &Found) -> String {
    let mut rows =
        Table::new(&["scenario", "intact", "refused", "halted", "lost write", "invariant violations"]);
    for scenario in Scenario::ALL {
        let count = |verdict| found.verdicts.get(&(scenario, verdict)).copied().unwrap_or(0);
        let counts = [Verdict::Whole, Verdict::Refused, Verdict::Halted, Verdict::Forgot].map(count);
        let broken = found.findings.iter().filter(|finding| finding.case.scenario == scenario).count();
        if counts.iter().sum::<u64>() == 0 && broken == 0 {
            continue;
        }
        let broken = broken_cell(broken);
        rows.add_row([Cell::new(scenario)].into_iter().chain(counts.map(Cell::new)).chain([broken]));
    }
    rows.to_string()
}

impl FromStr for Place {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Place, &'static str> {
        let parts = text.strip_prefix('n').and_then(|rest| rest.split_once('.'));
        let parsed = parts.and_then(|(node, effect)| Some((node.parse().ok()?, effect.parse().ok()?)));
        let (node, effect) = parsed.ok_or("expected a node and a number, such as n2.57")?;
        Ok(Place { node: NodeId(node), effect })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_case_is_run_once_and_a_replay_line_names_one() {
        let cases = sweep::cases(&Options::default(), Scenario::Single).unwrap();
        let cases: Vec<Case> = cases.into_iter().step_by(301).collect();
        let found = sweep(&cases, &Options::default(), 2, &ProgressBar::hidden(), &AtomicBool::new(false));
        let counted = found.verdicts.values().sum::<u64>() as usize + found.findings.len();
        assert_eq!((counted, found.runs() as usize), (cases.len(), cases.len()));

        let line = cases[1].replay_line(ProtocolName::default());
        let words: Vec<&str> = line.split(' ').collect();
        let value = |name: &str| words[words.iter().position(|word| *word == name).unwrap() + 1];
        let place: Place = value("--effect").parse().unwrap();
        assert_eq!((place.node, place.effect), (cases[1].node, cases[1].effect));
        assert_eq!(value("--fault").parse(), Ok(cases[1].fault));
        assert!("2.x".parse::<Place>().is_err());
    }
}
