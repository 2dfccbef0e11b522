//! Streams one backup into the destination. The manifest comes last, and makes it a backup.

use std::io::{self, Write};
use std::sync::mpsc;

use api_types::backup::manifest::Manifest;
use bytes::Bytes;
use encryption::{FileWriter, Keyring};
use futures_util::TryStreamExt;
use keyspaces::export::Export;
use migrate::archive::Archive;
use object_store::buffered::BufWriter;
use report::failure::Failure;
use tokio::io::AsyncWriteExt;

use super::policy::WRITER_SILENCE_MAX;
use crate::live::Cluster;

/// Tells the other members that the backup is still being written.
const HEARTBEAT: &str = "writing";

/// Hands what is encrypted to the task that uploads it.
struct Queue(mpsc::Sender<Bytes>);

/// Returns the backup's gaps.
pub(super) async fn upload(cluster: &Cluster, archive: &Archive, name: &str) -> Result<Vec<String>, Failure> {
    archive.put(name, HEARTBEAT, String::new()).await?;
    let heartbeats = async {
        loop {
            tokio::time::sleep(WRITER_SILENCE_MAX / 4).await;
            archive.put(name, HEARTBEAT, String::new()).await.ok(); // at worst, another member takes a backup too
        }
    };
    let manifest = tokio::select! { manifest = keyspaces(cluster, archive, name) => manifest?, never = heartbeats => never };
    archive.put(name, Manifest::FILE, manifest.to_text()).await?;
    archive.remove(name, HEARTBEAT).await.ok(); // it goes with the backup at the latest
    Ok(manifest.gaps())
}

async fn keyspaces(cluster: &Cluster, archive: &Archive, name: &str) -> Result<Manifest, Failure> {
    let mut manifest = cluster.manifest().await.map_err(Failure::new)?;
    let keys = cluster.replicas.keyspaces.config().encryption.as_ref();
    for entry in &mut manifest.keyspaces {
        let mut object = archive.writer(name, &migrate::file_name(entry)?);
        let written = match cluster.export(&entry.name, false).await {
            Ok(export) => write(export, &mut object, keys).await,
            Err(error) => Err(error),
        };
        match written {
            Ok(_) => object.shutdown().await.map_err(Failure::new)?,
            Err(_) => object.abort().await.map_err(Failure::new)?,
        }
        entry.record(written.map_err(|error| error.to_string()));
    }
    Ok(manifest)
}

async fn write(
    Export { mut data, gaps, .. }: Export,
    object: &mut BufWriter,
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
            object.put(chunk).await?;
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
