//! The flags of `althing dev`. The crate `dev-cluster` does the work.

use std::path::PathBuf;

use clap::Args;
use consensus_dispatch::ProtocolName;
use dev_cluster::{NamedPort, Options};
use report::failure::Outcome;

use crate::protocol;

/// Where the data is kept unless `--data-dir` says otherwise: in sight, so that it is easy to delete.
const DATA_DIR: &str = "althing-dev";

/// `althing dev`.
#[derive(Clone, Debug, Args)]
pub struct DevArgs {
    /// Number of nodes [default: the fewest that tolerate one fault: 3, or 4 for pbft]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    nodes: Option<u16>,
    /// The consensus protocol
    #[arg(long, default_value_t, value_name = "PROTOCOL", value_parser = protocol::parser())]
    consensus: ProtocolName,
    /// Directory for data and logs, kept between runs [default: ./althing-dev]
    #[arg(long, value_name = "DIR", conflicts_with = "ephemeral")]
    data_dir: Option<PathBuf>,
    /// Keep the data in memory, and delete it on exit
    #[arg(long)]
    ephemeral: bool,
    /// The first node's client port; its peer port is the next one
    #[arg(long, default_value_t = 2379, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    base_port: u16,
    /// Open a port for a keyspace, or move a built-in service's; each further node gets the next port. Repeatable
    #[arg(long, value_name = "NAME=PORT", value_delimiter = ',', value_parser = NamedPort::parse)]
    listen: Vec<NamedPort>,
    /// Assign the nodes to these zones round-robin, such as a,b,c
    #[arg(long, value_name = "ZONES", value_delimiter = ',', value_parser = crate::keyspace::parse_zone)]
    zones: Vec<String>,
    /// Do not restart a node that exits
    #[arg(long)]
    no_restart: bool,
    /// Send example traffic, so that every page of the dashboard has something to show
    #[arg(long)]
    demo: bool,
    /// Start nothing; print shell variables for a keyspace of the running cluster: its leader's pid, and the ports of its leader and a follower
    #[arg(long, value_name = "KEYSPACE")]
    #[arg(conflicts_with_all = ["nodes", "consensus", "ephemeral", "base_port", "listen", "zones", "no_restart", "demo"])]
    find_leader: Option<String>,
}

pub fn run(args: DevArgs) -> Outcome {
    let dir = args.data_dir.unwrap_or_else(|| DATA_DIR.into());
    if let Some(keyspace) = &args.find_leader {
        return dev_cluster::print_leader(&dir, keyspace);
    }
    dev_cluster::run(&Options {
        nodes: args.nodes,
        consensus: args.consensus,
        data_dir: (!args.ephemeral).then_some(dir),
        base_port: args.base_port,
        listen: args.listen,
        zones: args.zones,
        restarts: !args.no_restart,
        demo: args.demo,
    })
}
