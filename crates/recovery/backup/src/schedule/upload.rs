//! Streams one backup into the destination. The manifest comes last, and makes it a backup.

use std::io::{self, Write};
use std::sync::mpsc;

use api_types::backup::manifest::{Manifest, Scheduled};
use bytes::Bytes;
use destination::{Destination, DestinationError};
use encryption::{FileWriter, Keyring};
use futures_util::{StreamExt, TryStreamExt, stream};
use keyspaces::export::Export;
use recovery_core::scheduled_backups::{Due, WRITER_SILENCE_MAX};
use sha2::{Digest, Sha256};
use tokio::sync::mpsc::{Sender, channel};

use crate::backups::Backups;

/// Tells the other members that the backup is still being written.
const HEARTBEAT: &str = "writing";

/// Why a turn of the schedule has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum BackupError {
    #[error(transparent)]
    Destination(#[from] DestinationError),
    #[error("cannot read the cluster's history")]
    History(#[from] keyspaces::KeyspaceError),
    #[error("cannot list the keyspaces")]
    Begin(#[source] io::Error),
    #[error("cannot write {place}")]
    Write { place: String, source: io::Error },
    #[error("{place} differs from what was written")]
    Differs { place: String },
    #[error("{name} is partial: {}", gaps.join("; "))]
    Partial { name: String, gaps: Vec<String> },
    #[error("the retry of a partial backup would be partial too: {}", gaps.join("; "))]
    StillPartial { gaps: Vec<String> },
}

/// Hands what is encrypted to the task that uploads it.
struct Queue(mpsc::Sender<Bytes>);

/// Returns the backup's gaps. A retry ends at its first gap, and writes no manifest.
pub(super) async fn upload(
    backups: &Backups,
    destination: &Destination,
    name: &str,
    scheduled: Scheduled,
    due: &Due,
) -> Result<Vec<String>, BackupError> {
    destination.put(name, HEARTBEAT, Bytes::new()).await?;
    let heartbeats = async {
        loop {
            tokio::time::sleep(WRITER_SILENCE_MAX / 4).await;
            destination.put(name, HEARTBEAT, Bytes::new()).await.ok(); // at worst, another member takes a backup too
        }
    };
    let manifest = tokio::select! { manifest = keyspaces(backups, destination, name, due) => manifest?, never = heartbeats => never };
    let manifest = Manifest { schedule: Some(scheduled), ..manifest };
    let keys = backups.cluster.keyspaces().config().encryption.as_ref();
    destination.put(name, Manifest::FILE, destination::sealed_text(&manifest, keys).into()).await?;
    destination.remove(name, HEARTBEAT).await.ok(); // it goes with the backup at the latest
    Ok(manifest.gaps())
}

async fn keyspaces(
    backups: &Backups,
    destination: &Destination,
    name: &str,
    due: &Due,
) -> Result<Manifest, BackupError> {
    let (mut manifest, basis) = backups.begin_backup().await.map_err(BackupError::Begin)?;
    let keys = backups.cluster.keyspaces().config().encryption.as_ref();
    for entry in &mut manifest.keyspaces {
        let (file, mut digest) = (destination::file_name(entry)?, Sha256::new());
        let (parts, mut received) = channel(1);
        let export = async {
            let written = match backups.cluster.export_from(basis.clone(), &entry.name, false).await {
                Ok(export) => write(export, (&parts, &mut digest), keys).await,
                Err(error) => Err(error),
            };
            if let Err(error) = &written {
                // Without it, the parts so far would become the file.
                parts.send(Err(io::Error::other(error.to_string()))).await.ok();
            }
            drop(parts);
            written
        };
        let received = stream::poll_fn(move |cx| received.poll_recv(cx)).boxed();
        let written = match tokio::join!(export, destination.put_parts(name, &file, received)) {
            (Ok(_), Err(source)) => {
                return Err(BackupError::Write {
                    place: destination.location_of(&format!("{name}/{file}")),
                    source,
                });
            }
            // The destination's error is the export's own, or the reason for which that broke off.
            (written, stored) => stored.and(written),
        };
        if written.is_ok() {
            read_back(destination, name, &file, digest).await?;
        }
        entry.record(written.map_err(|error| error.to_string()));
        if matches!(due, Due::Retry { .. }) && !entry.gaps.is_empty() {
            return Err(BackupError::StillPartial { gaps: entry.named_gaps() });
        }
    }
    Ok(manifest)
}

/// Fails unless the destination returns what was written.
async fn read_back(
    destination: &Destination,
    name: &str,
    file: &str,
    written: Sha256,
) -> Result<(), BackupError> {
    let (mut parts, mut found) =
        (destination.parts(name, file, 0..destination.size(name, file).await?), Sha256::new());
    while let Some(part) = parts.try_next().await? {
        found.update(part);
    }
    match found.finalize() == written.finalize() {
        true => Ok(()),
        false => Err(BackupError::Differs { place: destination.location_of(&format!("{name}/{file}")) }),
    }
}

async fn write(
    Export { mut data, gaps, .. }: Export,
    (parts, digest): (&Sender<io::Result<Bytes>>, &mut Sha256),
    keys: Option<&Keyring>,
) -> io::Result<Vec<String>> {
    let (queue, queued) = mpsc::channel();
    let mut file = Some(FileWriter::new(Queue(queue), keys)?);
    while let Some(mut open) = file.take() {
        match data.try_next().await? {
            Some(chunk) => file = Some(open.write_all(&chunk).map(|()| open)?),
            None => open.finish()?,
        }
        let chunks: Vec<_> = queued.try_iter().collect();
        for chunk in chunks {
            digest.update(&chunk);
            parts.send(Ok(chunk)).await.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        }
    }
    Ok(gaps)
}

impl Write for Queue {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(Bytes::copy_from_slice(bytes)).map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
