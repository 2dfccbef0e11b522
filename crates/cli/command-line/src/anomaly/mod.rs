//! `althing anomaly`: a cluster's events, and the detector on a file.

mod detect;
mod events;
mod silences;

use clap::Subcommand;
use process_kit::block_on;

use crate::client::ClientArgs;
use crate::failure::Outcome;

/// `althing anomaly`.
#[derive(Clone, Debug, Subcommand)]
pub enum AnomalyCommand {
    /// List the cluster's anomalies and possible intrusions, newest first
    List(events::ListArgs),
    /// Show an event's abnormal metrics, likeliest cause first, or its evidence
    Show {
        /// The event's id, or the beginning of it
        id: String,
    },
    /// Keep expected events out of alerts for a time
    Silence(silences::SilenceArgs),
    /// End a silence
    Unsilence {
        /// The silence's id, as `anomaly list` shows it
        id: String,
    },
    /// Score each sample of a CSV or JSON export from 0 to 1; 0.5 or more is an alarm
    Detect(detect::DetectArgs),
}

/// Runs one subcommand.
///
/// # Errors
/// The cluster refuses or does not answer, or the input cannot be read.
pub fn run(client: &ClientArgs, command: &AnomalyCommand) -> Outcome {
    match command {
        AnomalyCommand::List(args) => block_on(Box::pin(events::list(&client.client()?, args))),
        AnomalyCommand::Show { id } => block_on(Box::pin(events::show(&client.client()?, id))),
        AnomalyCommand::Silence(args) => block_on(Box::pin(silences::add(&client.client()?, args))),
        AnomalyCommand::Unsilence { id } => block_on(Box::pin(silences::remove(&client.client()?, id))),
        AnomalyCommand::Detect(args) => detect::run(args, client.json),
    }
}
