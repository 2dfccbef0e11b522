//! The arguments of `althing demo`. The crates `lab` and `dev-cluster` do the work.

use clap::Args;
use report::failure::{Failure, Outcome};
use report::output;
use report::table::Table;

const FAILOVER: &str = "failover";
/// The exit code of a bad command line.
const USAGE: u8 = 2;

/// `althing demo`.
#[derive(Clone, Debug, Args)]
pub struct DemoArgs {
    /// The idea to show, such as paxos, 2pc or failover [default: list them]
    topic: Vec<String>,
    /// Draw other clients for caches, queues, circuit-breakers, rate-limits or anomalies [default: 1]
    #[arg(long, value_name = "N", requires = "topic")]
    seed: Option<u64>,
}

pub fn run(args: &DemoArgs) -> Outcome {
    if args.topic.is_empty() {
        return list();
    }
    let topic = args.topic.join("-").replace(' ', "-").to_lowercase();
    if topic == FAILOVER {
        if args.seed.is_some() {
            return Err(Failure::new("failover runs real members, so it has no seed")
                .next("althing lab simulates a failover with any seed")
                .exit_code(USAGE));
        }
        return dev_cluster::show_failover();
    }
    match lab::Topic::all().into_iter().find(|known| known.names().contains(&topic.as_str())) {
        Some(known) => known.show(args.seed),
        None => Err(Failure::new(format_args!("there is no demo of {topic:?}"))
            .next("althing demo lists the topics")
            .exit_code(USAGE)),
    }
}

fn list() -> Outcome {
    let mut table = Table::new(&["TOPIC", "WHAT IT SHOWS"]);
    table.add_row([FAILOVER, "Three real members lose their leader, and count the writes that survive"]);
    for topic in lab::Topic::all() {
        table.add_row([topic.names()[0], topic.summary()]);
    }
    output::line(table)?;
    output::line("\nRun one with `althing demo TOPIC`. It needs no cluster, and leaves nothing behind.")
}
