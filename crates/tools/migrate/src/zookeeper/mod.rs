//! `althing import` of ZooKeeper's data directory or snapshot file, the way back (`export`), and its configuration (`config`).
//!
//! ```text
//!   directory.rs ──▶ snapshot.rs (compression.rs) ──┬──▶ tree.rs ──▶ image.rs ──▶ znode_image::upload
//!            └─────▶ log.rs (transaction.rs) ───────┘
//! ```
//!
//! Nothing is written before every file that the state depends on has been verified.

mod compression;
mod config;
mod directory;
mod export;
mod format;
mod image;
mod log;
mod snapshot;
#[cfg(test)]
mod tests;
mod transaction;
mod tree;

pub use config::ZookeeperConfig;
pub use export::export;

use std::path::Path;

use zookeeper_machine::Image;

use crate::znode_image::{self, Target, Totals};
use client::Client;
use report::failure::{Failure, Outcome};

/// Whether `althing import` was given a snapshot of ZooKeeper's, or a directory with its snapshots or logs.
pub fn is_source(source: &Path) -> bool {
    snapshot::is_snapshot(source) || directory::has_data_files(source)
}

/// Imports into the client's keyspace, or into `zookeeper`. The logs are in `log_dir`, if that is given.
///
/// # Errors
/// A file is missing or damaged, the keyspace is not empty, or it refuses something.
pub(super) async fn import(client: &Client, data_dir: &Path, log_dir: Option<&Path>, bump: i64) -> Outcome {
    let target = Target::empty(client).await?;
    let mut image = read(data_dir, log_dir)?;
    image.zxid = image.zxid.saturating_add(bump);
    let totals = Totals::of_image(&image);
    znode_image::raise_limits(client, &totals).await?;
    znode_image::upload(&target, &image).await?;
    totals.report(client, "imported", None)
}

/// Verifies a source, and says what it holds.
pub(super) fn status(client: &Client, source: &Path) -> Outcome {
    Totals::of_image(&read(source, None)?).report(client, &source.display().to_string(), None)
}

fn read(source: &Path, log_dir: Option<&Path>) -> Result<Image, Failure> {
    image::image_of(match source.is_file() {
        true => directory::snapshot_alone(source, log_dir)?,
        false => directory::recover(source, log_dir)?,
    })
}
