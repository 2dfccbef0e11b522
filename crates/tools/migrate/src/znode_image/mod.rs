//! Backups of ZooKeeper keyspaces, and loading an image into one.
//!
//! ```text
//!   a file ──▶ ImageFile (verified whole) ──▶ upload ──▶ the keyspace's API ──▶ a file
//! ```

mod file;
mod limits;
mod totals;

pub use limits::raise_limits;
pub use totals::Totals;

use std::path::Path;

use backup_files::file::{SILENCE_MAX, bytes_bar, chunks_of, counter, save_chunks};
use backup_files::format::{BackupFile, Format, Restore, Verified};
use bytes::BytesMut;
use client::Client;
use encryption::Keyring;
use futures_util::TryStreamExt;
use report::failure::{Failure, Outcome};
use sim_hooks::planted;
use tonic::async_trait;
use zookeeper_machine::{Image, ImageNode, Lifetime, image_chunks};
use zookeeper_port::{IMPORT_PART_BYTES_MAX, Summary};

use crate::target;
use file::ImageFile;

/// A restored keyspace goes on one epoch later, as an ensemble does, so that it accepts clients which have seen later writes.
const EPOCH: i64 = 1 << 32;

/// A ZooKeeper keyspace that exists.
pub type Target = target::Target<Summary>;

impl target::Contents for Summary {
    const MODEL: &str = zookeeper_store::MODEL;
    const TITLE: &str = "ZooKeeper";
    const PATH: &str = zookeeper_port::API_PATH;
    const HOW_TO_EMPTY: &str = "use a new keyspace, or delete this one and create it again";

    fn describe(&self) -> Option<String> {
        (!self.is_empty).then(|| format!("{} nodes", self.nodes))
    }
}

/// The nodes and sessions of a ZooKeeper keyspace.
pub struct ImageFormat;

#[async_trait(?Send)]
impl Format for ImageFormat {
    fn model(&self) -> Option<&'static str> {
        Some(zookeeper_store::MODEL)
    }

    fn matches_file(&self, path: &Path, keys: Option<&Keyring>) -> Result<bool, Failure> {
        file::is_image(path, keys)
    }

    async fn matches_keyspace(&self, client: &Client) -> Result<bool, Failure> {
        Ok(Target::find(client).await?.is_some())
    }

    async fn save(&self, client: &Client, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure> {
        let body = Target::open(client).await?.get("image").await?;
        Ok(Box::new(save_chunks(chunks_of(body), path, keys, ImageFile::read).await?))
    }

    fn read(&self, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure> {
        Ok(Box::new(ImageFile::read(path, keys)?))
    }
}

#[async_trait(?Send)]
impl BackupFile for ImageFile {
    fn model(&self) -> &str {
        zookeeper_store::MODEL
    }

    fn report(&self, client: &Client, what: &str, keyspace: Option<&str>) -> Outcome {
        self.totals.report(client, what, keyspace)
    }

    async fn check_target(&self, client: &Client) -> Result<(), Failure> {
        Target::empty(client).await.map(drop)
    }

    async fn restore(&self, client: &Client, how: Restore) -> Result<(), Failure> {
        // An epoch on top of the clock would be a lead that a later fork does not know of.
        let epoch = if how.bump.floor == 0 { EPOCH } else { 0 };
        let zxid = how.bump.raise(self.totals.zxid.saturating_add(epoch));
        planted!(RestoreKeepsZxid => let zxid = how.bump.raise(self.totals.zxid));
        if how.resumes {
            let found = Target::open(client).await?.contents.zxid;
            // An image is loaded whole, and nothing else takes a keyspace past the image's zxid that far.
            if i64::from_str_radix(found.trim_start_matches("0x"), 16).is_ok_and(|found| found > zxid) {
                return Ok(());
            }
        }
        let target = Target::empty(client).await?;
        raise_limits(client, &self.totals).await?;
        let chunks = image_chunks(zxid, &self.sessions, self.nodes()?);
        send(&target, chunks.map(|chunk| self.check_pass().map(|()| chunk))).await
    }

    fn keep_forever(&mut self) {
        self.end_sessions();
        self.edit = |node| Some(ImageNode { lifetime: Lifetime::Persistent, ..node });
    }

    /// A session that has ended since must not come back with its locks.
    async fn succeed(&mut self, client: &Client) -> Result<i64, Failure> {
        self.totals.nodes -= self.totals.ephemerals;
        self.end_sessions();
        self.edit = |node| Some(node).filter(|node| !matches!(node.lifetime, Lifetime::Ephemeral(_)));
        let current = Target::open(client).await?.contents.zxid;
        let current = i64::from_str_radix(current.trim_start_matches("0x"), 16).map_err(Failure::new)?;
        Ok(current.saturating_sub(self.totals.zxid).max(0))
    }
}

/// The client's keyspace, with every write that was acknowledged before this call.
///
/// # Errors
/// The cluster refuses, or the download breaks off.
pub async fn download(client: &Client) -> Result<Image, Failure> {
    fn broke_off(why: impl std::fmt::Display) -> Failure {
        Failure::new(format_args!("the download broke off: {why}")).next("try again")
    }
    let mut chunks = chunks_of(Target::open(client).await?.get("image").await?);
    let (mut file, bar) = (Vec::new(), bytes_bar());
    while let Some(chunk) =
        tokio::time::timeout(SILENCE_MAX, chunks.try_next()).await.map_err(broke_off)?.map_err(broke_off)?
    {
        bar.inc(chunk.len() as u64);
        file.extend_from_slice(&chunk);
    }
    bar.finish_and_clear();
    Image::from_file(&file).map_err(broke_off)
}

/// Loads an image into an empty keyspace, whole or not at all.
///
/// # Errors
/// The keyspace refuses it, or does not answer.
pub async fn upload(target: &Target, image: &Image) -> Result<(), Failure> {
    send(target, image_chunks(image.zxid, &image.sessions, image.nodes.iter()).map(Ok)).await
}

async fn send(
    target: &Target,
    mut chunks: impl Iterator<Item = Result<Vec<u8>, Failure>>,
) -> Result<(), Failure> {
    let (upload, mut pending, bar) = (rand::random::<u64>(), BytesMut::new(), counter("sent"));
    for index in 0.. {
        while pending.len() < IMPORT_PART_BYTES_MAX
            && let Some(chunk) = chunks.next()
        {
            pending.extend_from_slice(&chunk?);
        }
        let part = pending.split_to(pending.len().min(IMPORT_PART_BYTES_MAX)).freeze();
        target.post(&format!("import?upload={upload}&part={index}"), std::slice::from_ref(&part)).await?;
        bar.inc(part.len() as u64);
        // An empty part ends the file.
        if part.is_empty() {
            break;
        }
    }
    bar.finish_and_clear();
    Ok(())
}
