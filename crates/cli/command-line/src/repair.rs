//! The flags of `althing repair-quorum`. The crate `quorum-repair` does the work.

use std::path::PathBuf;

use clap::Args;
use report::failure::Outcome;

use crate::key_file::KeyFileArg;

/// `althing repair-quorum`.
#[derive(Clone, Debug, Args)]
pub struct RepairArgs {
    /// The data directory of a stopped member
    #[arg(long)]
    data_dir: PathBuf,
    #[command(flatten)]
    key_file: KeyFileArg,
    /// Write where this member's logs end to this file, for --survivors
    #[arg(long, value_name = "FILE", conflicts_with_all = ["survivors", "i_accept_data_loss"])]
    save_summary: Option<PathBuf>,
    /// Keep all members whose summaries these are, this one included, and use the best replica of each shard
    #[arg(long, value_name = "FILE", value_delimiter = ',')]
    survivors: Vec<PathBuf>,
    /// Perform the repair: all other members are removed, and writes that the survivors lack are lost
    #[arg(long)]
    i_accept_data_loss: bool,
}

pub fn run(args: &RepairArgs) -> Outcome {
    quorum_repair::run(&quorum_repair::Options {
        data_dir: &args.data_dir,
        keys: args.key_file.keys()?,
        key_flag: args.key_file.repeated(),
        save_summary: args.save_summary.as_deref(),
        survivors: &args.survivors,
        accepts_data_loss: args.i_accept_data_loss,
    })
}
