//! One Raft group, as its voters and learners grow.

use std::time::Duration;

use report::failure::Failure;
use report::table::Table;
use serde::Serialize;
use sim_consensus::compare::Measured;
use sim_consensus::regions::{self, FAILOVER_MAX, Layout, RegionsRun};
use types::ColdSort;

/// The voters of group 0 in a large cluster.
const VOTERS: u64 = 5;

/// One layout's figures, over all seeds.
#[derive(Serialize)]
pub struct Row {
    voters: u64,
    learners: u64,
    /// From a write's arrival at the leader to its commit there.
    commit_p50_ms: Option<u128>,
    /// What the clients of all regions wait.
    write_p50_ms: Option<u128>,
    write_p99_ms: Option<u128>,
    messages_per_write: f64,
    bytes_per_write: f64,
    /// `None` if that run had no leader within the limit.
    failover_p50_ms: Option<u128>,
    failover_max_ms: Option<u128>,
}

/// A group placed on three members or on five, which costs the same in a cluster of any size. Then, for each size, five voters with
/// the rest as learners, and all as voters.
pub fn layouts(sizes: &[u64]) -> Vec<Layout> {
    let placed = [3, VOTERS].map(|voters| Layout { voters, learners: 0 });
    let with_learners = sizes.iter().map(|size| Layout { voters: VOTERS, learners: size - VOTERS });
    let all_voting = sizes.iter().map(|size| Layout { voters: *size, learners: 0 });
    placed.into_iter().chain(with_learners).chain(all_voting).collect()
}

impl Row {
    pub fn measure(layout: Layout, seeds: u64) -> Result<Row, Failure> {
        let Layout { voters, learners } = layout;
        let run = |seed| {
            regions::measure(layout, seed).map_err(|violation| {
                Failure::new(format_args!(
                    "{voters} voters and {learners} learners, seed {seed}: {violation}"
                ))
            })
        };
        let runs: Vec<RegionsRun> = (0..seeds).map(run).collect::<Result<_, _>>()?;
        let sum = |count: fn(&Measured) -> u64| runs.iter().map(|run| count(&run.steady)).sum::<u64>() as f64;
        let commits = runs.iter().flat_map(|run| run.steady.at_leader.iter().copied());
        let latencies = runs.iter().flat_map(|run| run.steady.latencies.iter().copied());
        let failovers = runs.iter().map(|run| run.failover.unwrap_or(Duration::MAX));
        let failover =
            |percent| percentile_ms(failovers.clone(), percent).filter(|ms| *ms <= FAILOVER_MAX.as_millis());
        Ok(Row {
            voters,
            learners,
            commit_p50_ms: percentile_ms(commits, 50),
            write_p50_ms: percentile_ms(latencies.clone(), 50),
            write_p99_ms: percentile_ms(latencies, 99),
            messages_per_write: sum(|steady| steady.messages) / sum(|steady| steady.writes),
            bytes_per_write: sum(|steady| steady.bytes) / sum(|steady| steady.writes),
            failover_p50_ms: failover(50),
            failover_max_ms: failover(100),
        })
    }
}

/// By the nearest rank.
fn percentile_ms(times: impl Iterator<Item = Duration>, percent: usize) -> Option<u128> {
    let mut times: Vec<Duration> = times.collect();
    times.cold_sort();
    times.get((times.len() * percent).div_ceil(100).saturating_sub(1)).map(Duration::as_millis)
}

pub fn section(rows: &[Row]) -> String {
    let mut table = Table::new(&[
        "voters",
        "learners",
        "commit p50",
        "write p50",
        "write p99",
        "messages",
        "bytes",
        "failover p50",
        "failover max",
    ]);
    let millis = |ms: Option<u128>| ms.map_or("-".to_owned(), |ms| format!("{ms} ms"));
    let seconds = |ms: Option<u128>| match ms {
        Some(ms) => format!("{:.1} s", ms as f64 / 1000.0),
        None => format!("over {} s", FAILOVER_MAX.as_secs()),
    };
    for row in rows {
        table.add_row([
            row.voters.to_string(),
            row.learners.to_string(),
            millis(row.commit_p50_ms),
            millis(row.write_p50_ms),
            millis(row.write_p99_ms),
            format!("{:.1}", row.messages_per_write),
            format!("{:.0}", row.bytes_per_write),
            seconds(row.failover_p50_ms),
            seconds(row.failover_max_ms),
        ]);
    }
    format!(
        "One Raft group: messages and bytes for each write, and the failover when the leader's region is lost.\n{table}"
    )
}
