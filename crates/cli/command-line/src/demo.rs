//! The argument of `althing demo`. The crates `lab` and `dev-cluster` do the work.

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
    topic: Option<String>,
}

pub fn run(args: &DemoArgs) -> Outcome {
    let Some(topic) = args.topic.as_deref().map(str::to_lowercase) else { return list() };
    if topic == FAILOVER {
        return dev_cluster::show_failover();
    }
    match lab::Guide::all().iter().find(|guide| guide.is_about(&topic)) {
        Some(guide) => lab::show(guide),
        None => Err(Failure::new(format_args!("there is no demo of {topic:?}"))
            .next("althing demo lists the topics")
            .exit_code(USAGE)),
    }
}

fn list() -> Outcome {
    let mut table = Table::new(&["TOPIC", "WHAT IT SHOWS"]);
    table.add_row([FAILOVER, "Three real members lose their leader, and count the writes that survive"]);
    for guide in lab::Guide::all() {
        table.add_row([guide.topic, guide.summary]);
    }
    output::line(table)?;
    output::line("\nRun one with `althing demo TOPIC`. It needs no cluster, and leaves nothing behind.")
}
