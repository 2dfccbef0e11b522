//! The flags of `althing keyspace create --model eventual`.

use clap::Args;
use eventual_store::Options;

/// They become options of the keyspace, which the server checks.
#[derive(Debug, Args)]
pub struct EventualOptions {
    /// For the model eventual: how many of the --replicas must answer a read [default: a majority]
    #[arg(long, value_name = "R")]
    read_quorum: Option<u32>,
    /// For the model eventual: how many of the --replicas must have synced a write [default: a majority]
    #[arg(long, value_name = "W")]
    write_quorum: Option<u32>,
    /// For the model eventual: with `sloppy`, other members stand in for replicas that are down [default: sloppy]
    #[arg(long, value_name = "MODE", value_parser = ["sloppy", "strict"])]
    quorum: Option<String>,
    /// For the model eventual: keep no hints for replicas that are down
    #[arg(long)]
    no_hints: bool,
    /// For the model eventual: do not let reads update outdated replicas
    #[arg(long)]
    no_read_repair: bool,
}

impl EventualOptions {
    /// Each option's name, and its value if the flag was given.
    pub fn options(&self) -> [(&'static str, Option<String>); 5] {
        let off = |is_off: bool| is_off.then(|| "off".to_owned());
        [
            (Options::READ_QUORUM, self.read_quorum.map(|r| r.to_string())),
            (Options::WRITE_QUORUM, self.write_quorum.map(|w| w.to_string())),
            (Options::QUORUM, self.quorum.clone()),
            (Options::HINTS, off(self.no_hints)),
            (Options::READ_REPAIR, off(self.no_read_repair)),
        ]
    }
}
