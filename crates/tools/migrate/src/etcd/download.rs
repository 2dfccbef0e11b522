//! Downloading the snapshot of a running member, etcd's or ours.

use std::fs::File;

use encryption::{FileWriter, Keyring};
use etcd_proto::etcdserverpb::{KvClient, MaintenanceClient, SnapshotRequest};
use indicatif::{ProgressBar, ProgressStyle};
use restore::remote::probe;
use tempfile::NamedTempFile;

use super::snapshot::Snapshot;
use client::{Channel, refused};
use report::failure::Failure;

/// Makes the member apply all that has been acknowledged, by a linearizable read.
///
/// # Errors
/// The keyspace has no quorum.
pub(super) async fn catch_up(channel: Channel) -> Result<(), Failure> {
    KvClient::new(channel).range(probe(0)).await.map(drop).map_err(|status| refused(&status))
}

/// Writes the snapshot to `file`, and verifies it.
///
/// # Errors
/// The member refuses, the snapshot is incomplete or damaged, or the file cannot be written.
pub(super) async fn download(
    channel: Channel,
    file: &mut NamedTempFile,
    keys: Option<&Keyring>,
) -> Result<Snapshot, Failure> {
    receive(channel, FileWriter::new(file.as_file_mut(), keys).map_err(cannot_write)?).await?;
    let snapshot = Snapshot::read(file.path(), "the downloaded snapshot", keys)?;
    match snapshot.summary.is_verified {
        true => Ok(snapshot),
        false => Err(Failure::new("the download of the snapshot ended before its digest").next("try again")),
    }
}

async fn receive(channel: Channel, mut file: FileWriter<&mut File>) -> Result<(), Failure> {
    let mut maintenance = MaintenanceClient::new(channel).max_decoding_message_size(usize::MAX);
    let answer = maintenance.snapshot(SnapshotRequest {}).await;
    let mut parts = answer.map_err(|status| refused(&status))?.into_inner();
    let bar = ProgressBar::new(0).with_style(style());
    while let Some(part) = parts.message().await.map_err(|status| refused(&status))? {
        file.write_all(&part.blob).map_err(cannot_write)?;
        bar.inc(part.blob.len() as u64);
        bar.set_length(bar.position().saturating_add(part.remaining_bytes));
    }
    bar.finish_and_clear();
    file.finish().map_err(cannot_write)
}

fn style() -> ProgressStyle {
    let template = "{elapsed:>4} {wide_bar} {bytes}/{total_bytes} fetched, {bytes_per_sec}, {eta} left";
    ProgressStyle::with_template(template).expect("the template is one that it accepts")
}

pub(super) fn cannot_write(error: std::io::Error) -> Failure {
    Failure::new(format_args!("cannot write the snapshot: {error}"))
        .next("use another directory; TMPDIR sets the one for temporary files")
}
