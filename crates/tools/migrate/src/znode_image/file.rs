//! The file of a backup. Memory holds one block of it at a time.

use std::cell::Cell;
use std::io;
use std::path::Path;

use backup_files::file::{magic, unreadable};
use encryption::{FileReader, Keyring};
use report::failure::Failure;
use zookeeper_machine::{Image, ImageError, ImageNode, ImageReader, ImageSession};

use super::totals::Totals;

const CHUNK_BYTES: u64 = 256 << 10;

/// A file that has been read once, whole, without an error.
pub struct ImageFile {
    file: FileReader,
    /// What messages call it.
    name: String,
    /// What a restore loads.
    pub(super) sessions: Vec<ImageSession>,
    pub(super) totals: Totals,
    /// What a restore makes of each node; `None` leaves it out.
    pub(super) edit: fn(ImageNode) -> Option<ImageNode>,
    /// Why the last pass has ended early.
    failure: Cell<Option<Failure>>,
}

/// Whether the file starts like the backup of a ZooKeeper keyspace.
///
/// # Errors
/// It cannot be read or decrypted.
pub fn is_image(path: &Path, keys: Option<&Keyring>) -> Result<bool, Failure> {
    Ok(magic::<16>(path, keys)?.is_some_and(|start| Image::has_magic(&start)))
}

impl ImageFile {
    /// Reads and verifies a file.
    ///
    /// # Errors
    /// It cannot be read, or is damaged.
    pub fn read(path: &Path, keys: Option<&Keyring>) -> Result<ImageFile, Failure> {
        let name = path.display().to_string();
        let file = FileReader::open(path, keys).map_err(|error| unreadable(&name, error))?;
        let (sessions, totals, failure) = Default::default();
        let image = ImageFile { file, name, sessions, totals, edit: Some, failure };
        Image::verify_checksum(image.chunks()).map_err(|error| image.unusable(&error))?;
        let ImageReader { zxid, sessions, .. } =
            ImageReader::open(image.chunks()).map_err(|error| image.unusable(&error))?;
        let totals = Totals::of(zxid, &sessions, image.nodes()?);
        image.check_pass()?;
        Ok(ImageFile { sessions, totals, ..image })
    }

    /// Its edited nodes. They end early if the file cannot be read, so [`check_pass`](ImageFile::check_pass) must follow.
    pub(super) fn nodes(&self) -> Result<impl Iterator<Item = ImageNode>, Failure> {
        let nodes = ImageReader::open(self.chunks()).map_err(|error| self.unusable(&error))?;
        Ok(nodes
            .map_while(|node| node.map_err(|error| self.failure.set(Some(self.unusable(&error)))).ok())
            .fuse()
            .filter_map(self.edit))
    }

    /// Refuses a pass over the nodes that has ended early.
    pub(super) fn check_pass(&self) -> Result<(), Failure> {
        self.failure.take().map_or(Ok(()), Err)
    }

    /// The caller's [`edit`](ImageFile::edit) must leave no ephemeral node.
    pub(super) fn end_sessions(&mut self) {
        self.sessions.clear();
        (self.totals.sessions, self.totals.ephemerals, self.totals.timeout_ms) = (0, 0, 0);
    }

    fn chunks(&self) -> impl Iterator<Item = Vec<u8>> {
        let size = self.file.size();
        (0..size).step_by(CHUNK_BYTES as usize).map_while(move |start| {
            let mut chunk = vec![0; CHUNK_BYTES.min(size - start) as usize];
            let fail = |error: io::Error| self.failure.set(Some(unreadable(&self.name, error)));
            self.file.read_exact_at(&mut chunk, start).map_err(fail).ok().map(|()| chunk)
        })
    }

    /// A read that has failed makes the file look cut short, so its own error comes first.
    fn unusable(&self, error: &ImageError) -> Failure {
        self.failure.take().unwrap_or_else(|| Failure::new(format_args!("cannot use {}: {error}", self.name)))
    }
}
