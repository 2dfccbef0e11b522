//! `althing sim` for the protocols of `sim-algorithms`: atomic commit, gossip, proof of work and the services.

pub mod search;
mod summary;

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use event_schema::Recorder;
use report::escape::shell_word;
use report::failure::{self, Failure, Outcome};
use report::output;
use sim_algorithms::{Options, Report};
use sim_consensus::{Fault, Shape, Target, Timed};
use types::{NodeId, Time};

use crate::replay;

/// A run lasts until its last fault has begun, and the simulator bounds the events of a run.
const LAST_FAULT_MAX: Duration = Duration::from_secs(600);
/// Further warnings are left out.
const WARNINGS_MAX: usize = 10;
/// Of a search, only the first seeds are checked against the schedule.
const SEEDS_CHECKED_MAX: usize = 100;

/// Warns about each line of `options.schedule` that has no effect.
///
/// # Errors
/// No line has an effect, or the run would be too long.
pub fn check_schedule(options: &Options, seeds: RangeInclusive<u64>) -> Result<(), Failure> {
    let Some(schedule) = &options.schedule else { return Ok(()) };
    if schedule.faults.iter().any(|timed| timed.at > Time(0) + LAST_FAULT_MAX) {
        return Err(Failure::new(format_args!(
            "every fault must begin within the limit of {LAST_FAULT_MAX:?}"
        )));
    }
    let counts = seeds.take(SEEDS_CHECKED_MAX).map(|seed| sim_algorithms::node_count(options, seed));
    let nodes = counts.max().unwrap_or(0);
    let liars =
        schedule.byzantine_nodes.iter().map(|liar| (liar.to_string(), "no node can be Byzantine".to_owned()));
    let faults = schedule
        .faults
        .iter()
        .filter_map(|timed| Some((timed.to_string(), why_skipped(options, nodes, timed)?)));
    let skipped: Vec<(String, String)> = liars.chain(faults).collect();
    for (line, why) in skipped.iter().take(WARNINGS_MAX) {
        output::warning(format_args!("`{line}` cannot happen: {why}"));
    }
    if !skipped.is_empty() && skipped.len() == schedule.byzantine_nodes.len() + schedule.faults.len() {
        return Err(Failure::new("no fault in the schedule can happen").next(format_args!(
            "althing sim schedule 0 --protocol {} prints one to start from",
            options.algorithm
        )));
    }
    Ok(())
}

fn why_skipped(options: &Options, nodes: u64, Timed { fault, .. }: &Timed) -> Option<String> {
    if !options.algorithm.supports(fault) {
        return Some(format!("{} is not simulated with this kind of fault", options.algorithm));
    }
    let target = match fault {
        Fault::Crash { who, .. }
        | Fault::Disk { who, .. }
        | Fault::Operator { who, .. }
        | Fault::Pause { who }
        | Fault::Request { who, .. }
        | Fault::SlowCpu { who, .. }
        | Fault::SlowDisk { who, .. } => who,
        Fault::Cut { shape }
        | Fault::Clog { shape }
        | Fault::Storm { shape, .. }
        | Fault::Drop { shape, .. } => match shape {
            Shape::Around { who, .. } | Shape::AllBut { who } => who,
            Shape::All | Shape::Groups(_) | Shape::OneWay { .. } => return None,
        },
        _ => return None,
    };
    match target {
        Target::Node(node) if !(1..=nodes).contains(&node.0) => {
            Some(format!("there is no node {node:?}; this run has n1 to {:?}", NodeId(nodes)))
        }
        _ => None,
    }
}

/// Runs one seed. Succeeds if every invariant held.
///
/// # Errors
/// The trace cannot be written.
pub fn replay(options: &Options, seed: u64, trace: Option<&Path>) -> Outcome {
    let report = match trace {
        Some(path) => write_trace(options, seed, path)?,
        None => sim_algorithms::run(options, seed, Recorder::off()),
    };
    output::line(&report)?;
    if report.failure.is_none() {
        summary::print_figures(options, &report.statistics)?;
    }
    if let Some(path) = trace {
        output::line(format_args!("trace: althing sim show {}", shell_word(path.display())))?;
    }
    failure::verdict(report.failure.is_none())
}

fn write_trace(options: &Options, seed: u64, path: &Path) -> Result<Report, Failure> {
    let header = sim_algorithms::trace_header(options, seed, env!("CARGO_PKG_VERSION"));
    replay::record(&header, path, |recorder| sim_algorithms::run(options, seed, recorder))
}

#[cfg(test)]
mod tests {
    use sim_algorithms::Algorithm;

    use super::*;

    #[test]
    fn the_same_seed_writes_the_same_trace_and_it_can_be_shown() {
        let dir = tempfile::tempdir().unwrap();
        for algorithm in [Algorithm::ThreePhase, Algorithm::Swim] {
            let trace = |name: &str| {
                let path = dir.path().join(name);
                write_trace(&Options::new(algorithm), 11, &path).unwrap();
                std::fs::read(path).unwrap()
            };
            let first = trace("a");
            assert!(first == trace("b"));
            assert!(event_schema::Reader::new(first.as_slice()).unwrap().map(Result::unwrap).count() > 100);
        }
    }

    #[test]
    fn a_schedule_without_any_effect_is_refused() {
        let is_accepted = |text: &str| {
            let options = Options { schedule: text.parse().ok(), ..Options::new(Algorithm::TwoPhase) };
            check_schedule(&options, 0..=0).is_ok()
        };
        assert!(is_accepted("at 1s for 1s crash n1\nat 1s for 1s wipe n1"));
        for text in ["at 1s for 1s wipe n1", "at 1s for 1s crash n9", "at 9999s for 1s crash n1"] {
            assert!(!is_accepted(text), "{text}");
        }
    }
}
