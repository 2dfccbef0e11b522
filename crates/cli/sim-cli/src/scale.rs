//! `althing sim scale`: Raft, gossip and the placement planner in large clusters over three regions.

mod gossip;
mod placement;
mod raft;

use clap::Args;
use report::failure::Outcome;
use report::output::{self, progress_bar};
use serde_json::json;
use sim_consensus::regions::{REGIONS, ROUND_TRIP_MS};

/// Three members in each region.
const MEMBERS_MIN: u64 = 3 * REGIONS as u64;
const MEMBERS_MAX: u64 = 100;
const SEEDS_MAX: u64 = 1000;

/// `althing sim scale`.
#[derive(Clone, Debug, Args)]
pub struct ScaleArgs {
    /// Sizes of the cluster, from 9 to 100, comma-separated
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "9,27,51,99")]
    #[arg(value_parser = clap::value_parser!(u64).range(MEMBERS_MIN..=MEMBERS_MAX))]
    members: Vec<u64>,
    /// Number of seeds for each row
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = crate::count::<SEEDS_MAX>)]
    seeds: u64,
}

/// Runs everything at every size, and prints the figures.
///
/// # Errors
/// A run violates an invariant.
pub fn run(args: &ScaleArgs, json: bool) -> Outcome {
    let layouts = raft::layouts(&args.members);
    let bar = progress_bar((layouts.len() + args.members.len()) as u64, "clusters");
    let rows = bar.wrap_iter(layouts.into_iter()).map(|layout| raft::Row::measure(layout, args.seeds));
    let raft = rows.collect::<Result<Vec<_>, _>>()?;
    let rows = bar.wrap_iter(args.members.iter()).map(|members| gossip::Row::measure(*members, args.seeds));
    let gossip = rows.collect::<Result<Vec<_>, _>>()?;
    bar.finish_and_clear();
    let placement = args.members.iter().map(|members| placement::Row::measure(*members));
    let placement = placement.collect::<Result<Vec<_>, _>>()?;
    if json {
        output::json(&json!({
            "seeds": args.seeds,
            "round_trip_ms": ROUND_TRIP_MS,
            "raft": raft,
            "gossip": gossip,
            "placement": placement,
        }))?;
    } else {
        let [[_, first, second], [_, _, third], _] = ROUND_TRIP_MS;
        output::line(format_args!(
            "Simulated; seeds for each row: {}. Round trips take {first} and {second} ms from the leader's region, and {third} ms \
             between the other two.\n\n{}\n\n{}\n\n{}",
            args.seeds,
            raft::section(&raft),
            gossip::section(&gossip),
            placement::section(&placement),
        ))?;
    }
    Ok(())
}
