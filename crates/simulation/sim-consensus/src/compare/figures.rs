//! Summary statistics over many runs of one protocol.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use types::ColdSort;

use super::scenario::{Aim, Scenario};
use crate::meter::Measured;

/// How long a message takes in the scenario that counts ways.
const WAY: Duration = Duration::from_millis(50);

/// What one protocol came to in all scenarios.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Figures {
    /// Messages between members for each write.
    pub messages_per_write: f64,
    /// Their bytes.
    pub bytes_per_write: f64,
    /// Ways of a message from a write's arrival at the leader to its commit there: two are a round trip.
    pub ways_at_leader: Option<f64>,
    /// And to its commit at the others.
    pub ways_elsewhere: Option<f64>,
    /// How long clients waited for an answer to a write.
    pub latency: Latencies,
    /// By scenario: how it got over what went wrong.
    pub recovery: BTreeMap<&'static str, Recovery>,
}

/// Shares of the writes were answered within these times, in microseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Latencies {
    /// Half of them.
    pub p50_us: u64,
    /// Nine of ten.
    pub p90_us: u64,
    /// Ninety-nine of a hundred.
    pub p99_us: u64,
    /// Each percent, from none to all.
    pub percentiles_us: Vec<u64>,
}

/// How a protocol got over a fault.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Recovery {
    /// Runs.
    pub runs: u64,
    /// Those in which it recovered while the fault lasted.
    pub recovered: u64,
    /// Half of all runs took at most so long, in milliseconds; nothing if half of them did not recover.
    pub median_ms: Option<u64>,
    /// The longest; nothing if one of them did not recover.
    pub worst_ms: Option<u64>,
    /// Writes answered while the fault lasted, of as many as without it, in percent: the median.
    pub kept_percent: u64,
}

impl Figures {
    /// Sums up the runs of a protocol.
    pub fn of(runs: &[(Scenario, Measured)]) -> Figures {
        let with =
            |aim: Aim| runs.iter().filter(move |(scenario, _)| scenario.aim == aim).map(|(_, run)| run);
        let sum = |count: fn(&Measured) -> u64| with(Aim::Cost).map(count).sum::<u64>() as f64;
        let writes = sum(|run| run.writes).max(1.0);
        let ways = |times: fn(&Measured) -> &Vec<Duration>| {
            let least = with(Aim::Ways).flat_map(times).min()?;
            Some((least.as_secs_f64() / WAY.as_secs_f64() * 10.0).round() / 10.0)
        };
        let faults = Scenario::ALL.iter().filter(|scenario| matches!(scenario.aim, Aim::Answer | Aim::Whole));
        let recovery = faults.filter_map(|scenario| {
            let runs: Vec<&Measured> =
                runs.iter().filter(|(of, _)| of == scenario).map(|(_, run)| run).collect();
            (!runs.is_empty()).then(|| (scenario.name, Recovery::of(scenario.aim, &runs)))
        });
        Figures {
            messages_per_write: sum(|run| run.messages) / writes,
            bytes_per_write: sum(|run| run.bytes) / writes,
            ways_at_leader: ways(|run| &run.at_leader),
            ways_elsewhere: ways(|run| &run.elsewhere),
            latency: Latencies::of(with(Aim::Cost).flat_map(|run| &run.latencies).copied().collect()),
            recovery: recovery.collect(),
        }
    }
}

impl Latencies {
    fn of(mut times: Vec<Duration>) -> Latencies {
        times.cold_sort();
        let at = |percent: usize| {
            let place = (times.len() * percent).div_ceil(100).saturating_sub(1);
            times.get(place).map_or(0, |time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
        };
        let percentiles_us = (0..=100).map(at).collect();
        Latencies { p50_us: at(50), p90_us: at(90), p99_us: at(99), percentiles_us }
    }
}

impl Recovery {
    fn of(aim: Aim, runs: &[&Measured]) -> Recovery {
        let time = |run: &&Measured| if aim == Aim::Whole { run.whole_after } else { run.answered_after };
        let mut times: Vec<u64> = runs.iter().filter_map(time).map(|time| time.as_millis() as u64).collect();
        let mut kept: Vec<u64> = runs.iter().map(|run| run.kept_percent).collect();
        times.cold_sort();
        kept.cold_sort();
        // Who did not recover took longest.
        let (middle, last) = ((runs.len() - 1) / 2, runs.len() - 1);
        Recovery {
            runs: runs.len() as u64,
            recovered: times.len() as u64,
            median_ms: times.get(middle).copied(),
            worst_ms: times.get(last).copied(),
            kept_percent: kept[middle],
        }
    }
}
