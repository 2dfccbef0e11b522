//! A keyspace that a restore creates and leaves empty.

use backup_files::format::{BackupFile, Restore, Verified};
use client::Client;
use report::failure::{Failure, Outcome};
use report::output;
use tonic::async_trait;

/// The file of a memory-only keyspace, in a restore after which all members restart. Its keys would not survive that.
pub struct Unfilled {
    pub file: Verified,
    /// The timeline or backup that has its keys.
    pub origin: String,
}

#[async_trait(?Send)]
impl BackupFile for Unfilled {
    fn model(&self) -> &str {
        self.file.model()
    }

    fn report(&self, _: &Client, name: &str, _: Option<&str>) -> Outcome {
        let origin = &self.origin;
        output::warning(format_args!(
            "keyspace {name} has no files, so it starts empty; to fill it, run: althing snapshot restore {origin} --keyspace {name}"
        ));
        Ok(())
    }

    async fn check_target(&self, client: &Client) -> Result<(), Failure> {
        self.file.check_target(client).await
    }

    async fn restore(&self, _: &Client, _: Restore) -> Result<(), Failure> {
        Ok(())
    }
}
