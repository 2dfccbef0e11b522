//! `--ledger FILE`: a line about this campaign, for `cargo xtask ledger` to count.

use std::path::PathBuf;

use clap::Args;
use report::campaign::Campaign;
use report::failure::Failure;
use types::with_sources;

/// Where the results of a campaign are recorded.
#[derive(Clone, Debug, Default, Args)]
pub struct LedgerArgs {
    /// Append a record of the run and its results to this file
    #[arg(long, value_name = "FILE")]
    ledger: Option<PathBuf>,
}

impl LedgerArgs {
    /// Appends the campaign, if that was asked for.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn append(&self, campaign: &Campaign) -> Result<(), Failure> {
        let Some(path) = &self.ledger else { return Ok(()) };
        campaign.append(path).map_err(|error| Failure::new(with_sources(&error)))
    }
}
